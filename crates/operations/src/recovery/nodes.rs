//! Plans the recovery of the control plane and the nodes, once etcd needs no more repair.

use super::{DisasterFacts, RecoveryAction, RecoveryPlan, describe_unreached};
use kopsrun_cluster::kube::{Node, is_ready};
use kopsrun_facts::etcd::separate_control_planes;
use kopsrun_facts::node;
use kopsrun_state::{PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};

impl DisasterFacts<'_> {
    /// Plans to start stopped components and to replace nodes that have a new machine, and checks
    /// that the other nodes are Ready. Runs last, so that no broken node delays the repair of etcd.
    pub(super) fn check_nodes(&self, plan: &mut RecoveryPlan) -> PlanResult<()> {
        if self.has_stopped_components()? {
            plan.actions.push(RecoveryAction::StartEtcd);
            return Ok(());
        }
        if !self.state.has_kubernetes()? {
            plan.problems.extend(self.describe_missing_control_plane()?);
            return Ok(());
        }

        let nodes = self.state.nodes()?;
        let mut hosts = groups::control_planes_and_workers(self.site);
        hosts.retain(|host| !self.fenced.contains(host));

        // Check this before matching nodes: the replacement may already have deleted the node.
        if let Some(host) = hosts.iter().find(|host| self.is_being_replaced(host)) {
            plan.actions.push(RecoveryAction::ReplaceNode(host.clone()));
            return Ok(());
        }

        let workers = groups::workers(self.site);
        let mut known = Vec::new();
        for host in &hosts {
            match self.state.find_node(self.site, nodes, host) {
                Some(found) => known.push((host, found)),
                None if workers.contains(host) => plan.problems.push(
                    suggest_command(
                        format!("{host} is not a Kubernetes node; to add it"),
                        "kopsrun add-node",
                    )
                    .value(&host),
                ),
                None => {}
            }
        }

        let machines = known.iter();
        let machines =
            collect_all(machines.map(|(host, found)| self.has_own_machine(host, found)))?;
        let mut ready = 0;
        for ((host, found), has_own_machine) in known.into_iter().zip(machines) {
            let name = node::name(found).to_owned();
            match has_own_machine {
                Ok(false) => plan.actions.push(RecoveryAction::ReplaceNode(host.clone())),
                Ok(true) if is_ready(found) || self.late_nodes.contains(&name) => ready += 1,
                Ok(true) => {
                    plan.problems.push(suggest_command(
                        format!("{host} is not Ready; see why"),
                        "kopsrun doctor",
                    ));
                    plan.unready_nodes.push(name);
                }
                Err(problem) if plan.problems.contains(&problem) => {}
                Err(problem) => plan.problems.push(problem),
            }
        }

        plan.any_node = nodes.first().map(|first| node::name(first).to_owned());
        plan.notes.push(format!(
            "Kubernetes is available: {ready} of {} nodes are Ready",
            nodes.len()
        ));
        Ok(())
    }

    /// Returns true if a kubelet is stopped, or if a control-plane node without an etcd member is
    /// not serving.
    fn has_stopped_components(&self) -> PlanResult<bool> {
        // A node that can't be read is reported later, as a problem of that node.
        let hosts = groups::control_planes_and_workers(self.site);
        let kubelets = hosts.iter();
        let kubelets = kubelets.map(|host| self.state.host(host).has_stopped_kubelet().attempt());
        let kubelets = collect_all(kubelets);

        let separate = separate_control_planes::list(self.site);
        let (separate, _) = self.state.split_reachable(separate)?;
        let faults = separate.iter();
        let faults = collect_all(faults.map(|host| self.state.host(host).control_plane_fault()))?;
        Ok(kubelets?.contains(&Ok(true)) || faults.iter().any(Option::is_some))
    }

    /// Returns whether the node runs on the host's machine, or the problem if that can't be read.
    fn has_own_machine(&self, name: &str, node: &Node) -> PlanResult<Result<bool, OperatorHint>> {
        let host = self.state.host(name);
        let runs_node = host.runs_node(node).attempt();
        if host.why_unreachable()?.is_some() {
            return Ok(Err(describe_unreached(name)));
        }
        Ok(runs_node?.map_err(|why| why.message.into()))
    }
}
