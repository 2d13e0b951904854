//! Checks that the cluster can tolerate a node going out of service now. The checks run before each
//! node, because the previous node may have failed and others may change the cluster too.

use super::{RollingContext, RollingTarget, budget_nodes, names};
use crate::data_gate::{self, AwaitedData};
use crate::{maintenance_cordon, outcome, readiness};
use futures::future::join_all;
use futures::stream::{self, StreamExt, TryStreamExt};
use kopsrun_cluster::kube::{Node, is_ready, pod_is_ready, taints};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::concurrent_maintenance;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::data_copies::ApplicationData;
use kopsrun_facts::leaving_pods::AT_ONCE;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node::disruption_budget::{BudgetNode, describe_exhausted};
use kopsrun_facts::workloads::{has_finished, workload_name};
use kopsrun_facts::{control_plane, node};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::{quote_value, suggest_command};
use kopsrun_step_engine::wording::list_some;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The maximum time that the cluster may take to become healthy after the previous node.
const HEALTHY_LIMIT: Duration = Duration::from_secs(120);
/// The time allowed for a component to restart. A scheduler exits when it loses its Lease.
const RESTART_LIMIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);
const NEXT_STEP: &str = "the cluster to allow the next step";

impl RollingContext {
    /// Returns the names in `waiting` that the budget allows to start beside `running`. If no node
    /// is running and the budget is used up, returns the first name: [`Self::check_before_start`]
    /// then waits for the budget, and reports which nodes use it up.
    pub(super) async fn choose_next(
        &self,
        waiting: &[&str],
        running: &[&str],
    ) -> Result<BTreeSet<String>, OperationError> {
        let mut next = Vec::new();
        if waiting.len() + running.len() > 1 {
            let probe = async || {
                let wave = self.read_next_wave(waiting, running).await;
                Ok(wave.map_err(|why| why.message))
            };
            let wait = self.cx.wait();
            next = wait
                .until(NEXT_STEP, PAUSE, HEALTHY_LIMIT, probe, OperationError::new)
                .await?;
        }

        if next.is_empty() && running.is_empty() {
            next.extend(waiting.first().map(ToString::to_string));
        }
        Ok(next.into_iter().collect())
    }

    /// Returns the names in `waiting` that fit the budget, and share no data with other nodes that
    /// are down at the same time.
    async fn read_next_wave(
        &self,
        waiting: &[&str],
        running: &[&str],
    ) -> Result<Vec<String>, OperationError> {
        let budget = self.options.budget;
        let mut members = self.read_budget(waiting, running).await?;
        let mut next = budget.wave(&members);

        if !next.is_empty() && next.len() + running.len() > 1 {
            let data = ApplicationData::read(&self.cx.site, self.cx.kube().await?).await?;
            // The budget's own choice goes first, because it has the nodes that are out of service.
            let preferred = next.iter().map(String::as_str);
            let candidates: Vec<_> = preferred.chain(waiting.iter().copied()).collect();
            let apart: BTreeSet<_> = data.keep_apart(&candidates, running).into_iter().collect();
            for member in &mut members {
                member.waits &= apart.contains(member.name.as_str());
            }
            next = budget.wave(&members);
        }

        // Nodes that are already out of service cost no budget, but a cordoned one has pods.
        let most = budget.total.count_out_of(members.len());
        next.truncate(most.saturating_sub(running.len()));
        Ok(next)
    }

    /// Reads the nodes that the budget counts. A node in `running` counts as out of service, even
    /// before its cordon and during its soak time.
    ///
    /// # Errors
    /// A finished worker is NotReady. The budget may allow that, but the change may have broken it.
    async fn read_budget(
        &self,
        waiting: &[&str],
        running: &[&str],
    ) -> Result<Vec<BudgetNode>, OperationError> {
        let site = &self.cx.site;
        let all = self.cx.kube().await?.nodes().await?;

        let finished = self.progress.finished.lock().await;
        let unready = all.iter().filter(|node| !is_ready(node)).map(node::name);
        let broken = list_some(unready.filter(|name| finished.contains(*name)));
        if !broken.is_empty() {
            return Err(OperationError::new(format!(
                "no further node is begun, because these are NotReady since their change: {broken}"
            )));
        }

        let mut members = budget_nodes(site, &all, &groups::control_plane_hosts(site), waiting);
        for member in &mut members {
            member.serves &= !running.contains(&member.name.as_str());
        }
        Ok(members)
    }

    /// Checks everything that must be true before the nodes of `wave` start. `running` has the
    /// names of the nodes that this run is working on.
    pub(super) async fn check_before_start(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
    ) -> Result<(), OperationError> {
        self.can_take_down(wave, running).await?;

        let restarts: Vec<_> = wave
            .iter()
            .map(|target| self.change.list_restarts(&target.host))
            .collect();
        if self.progress.probe_worked.get().is_none() {
            let touches_pods = restarts.iter().any(|kinds| {
                kinds
                    .as_ref()
                    .is_none_or(|kinds| kinds.contains(&ComponentKind::Kubelet))
            });
            let probe = self.probe(self.cx.wait()).await?;
            let works = touches_pods && probe.works_on_other_nodes().await;
            self.progress.probe_worked.get_or_init(|| works);
        }

        // Let every check finish, so that each one removes its test pod.
        let results = join_all(wave.iter().map(|target| self.check_node_works(target))).await;
        results.into_iter().collect::<Result<(), _>>()?;

        let kube = self.cx.kube().await?;
        let mut gated = Vec::new();
        if restarts.contains(&None) || wave.iter().any(|target| target.is_node) {
            // The copies come first, because their rebuild may take longer than pods are awaited.
            gated = data_gate::list_gated(&self.cx, &names(wave)).await?;
            data_gate::wait_for_copies(&self.cx, kube, AwaitedData::OnNodes(&gated)).await?;
            self.check_workloads(wave, running).await?;
        }
        let is_in_wave = |host: &str| wave.iter().any(|target| target.host == host);
        self.wait_for_package_managers(is_in_wave).await?;

        // Check again, because the checks above may have taken minutes.
        data_gate::wait_for_copies(&self.cx, kube, AwaitedData::StillOnNodes(&gated)).await?;
        self.can_take_down(wave, running).await
    }

    async fn can_take_down(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
    ) -> Result<(), OperationError> {
        let mut is_begun = true;
        for target in wave {
            is_begun = is_begun && self.is_half_done(&target.name).await?;
        }
        self.can_go_on(wave, running, is_begun).await
    }

    /// Waits until the pods of finished nodes are back, and checks that the pods of `wave` can
    /// start again too. Skips both if an earlier run left a node of `wave` half done: pods may be
    /// waiting for that node, and the change may repair the scheduler.
    async fn check_workloads(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
    ) -> Result<(), OperationError> {
        let kube = self.cx.kube().await?;
        let settings = &self.options.drain;
        let reads = wave
            .iter()
            .filter(|target| target.is_node)
            .map(async |target| {
                let survey = settings.survey(kube, &target.name).await?;
                Ok::<_, OperationError>((
                    &target.name,
                    self.is_half_done(&target.name).await?,
                    survey.evict,
                ))
            });
        let mut surveys = stream::iter(reads).buffered(AT_ONCE);

        let mut leaving = Vec::new();
        let mut samples = BTreeMap::new();
        while let Some((name, is_half_done, pods)) = surveys.try_next().await? {
            if is_half_done {
                return Ok(());
            }
            let workloads: Vec<_> = pods.iter().filter_map(workload_name).collect();
            leaving.push((name, workloads));
            let ready = pods.into_iter().filter(pod_is_ready);
            samples.extend(ready.map(|pod| (workload_name(&pod), pod)));
        }

        let mut moved = self.progress.moved.lock().await;
        let evicted: Vec<_> = samples.into_values().collect();
        for (name, workloads) in leaving {
            moved.entry(name.clone()).or_default().extend(workloads);
        }

        if !settings.allow_downtime {
            let due = moved
                .iter()
                .filter(|(name, _)| !running.contains(&name.as_str()));
            let due: BTreeSet<_> = due.flat_map(|(_, workloads)| workloads).cloned().collect();
            let limit = self.options.ready_timeout.0;
            let otherwise = "no further node is drained";
            outcome::wait_for_workloads(&self.cx, kube, &due, limit, otherwise).await?;
        }
        let unfinished = [running, &names(wave)].concat();
        moved.retain(|name, _| unfinished.contains(&name.as_str()));

        let first = wave.first().map_or("", |target| &target.name);
        settings.check_before_drain(&self.cx, first, &evicted).await
    }

    /// Checks that the node works before it is drained. A node with an older fault, such as a dead
    /// kube-proxy, would fail the check after the change, so it is better left in service. A node
    /// that takes no pods is skipped: it has nothing to lose, and the change may repair it.
    async fn check_node_works(&self, target: &RollingTarget) -> Result<(), OperationError> {
        let name = &target.name;
        let host = &target.host;
        if !target.is_node || self.change.is_rollback() {
            return Ok(());
        }
        let kube = self.cx.kube().await?;
        let node = kube.node(name).await?;
        let Some(node) =
            node.filter(|node| node::takes_pods(node) && !maintenance_cordon::is_held(node))
        else {
            return Ok(());
        };

        let any_version = readiness::ReadinessConditions::default();
        let wait = self.cx.wait();
        let probe = || async {
            let unmet = readiness::unmet_condition(kube, name, &any_version).await;
            Ok(unmet
                .unwrap_or_else(|error| Some(error.message))
                .map_or(Ok(()), Err))
        };
        let mut proof = wait
            .until(name, PAUSE, HEALTHY_LIMIT, probe, OperationError::new)
            .await;

        if proof.is_ok() && target.is_control_plane {
            let remote = self.cx.site.host(host).await?;
            let probe = async || {
                Ok(control_plane::find_stopped(&read_machine(&remote).await?).map_or(Ok(()), Err))
            };
            proof = wait
                .until(name, PAUSE, RESTART_LIMIT, probe, |why| {
                    OperationError::new(format!("{host}: {why}"))
                })
                .await;
        }

        if proof.is_ok()
            && self.progress.probe_worked.get() == Some(&true)
            && self.has_room(&node).await?
        {
            let probe = self.probe(wait).await?;
            proof = probe.verify_node(host, HEALTHY_LIMIT, Some(true)).await;
        }

        proof.map_err(|why| if wait.is_cancelled() { why } else { why
        .hint(groups::advise_limit(&format!("{name} was not drained or changed; repair it, or exclude it"), &self.cx.site, &self.options.hosts, &[host]))
        .hint(format!("if the change is its repair: kubectl cordon {0}; run this with --limit {1} --skip-check=other-operators; kubectl uncordon {0}", quote_value(name), quote_value(host)))
        .hint("if only the test pod can't work there, set `kopsrun_probe_image: none` for that host") })
    }

    /// Returns false if the kubelet would reject the test pod because the node is full or under
    /// pressure. The drain will cure both.
    async fn has_room(&self, node: &Node) -> Result<bool, OperationError> {
        let allocatable = kopsrun_cluster::kube::allocatable(node).use_for_this_node_only();
        let most = allocatable.and_then(|all| all.get("pods")?.0.parse::<usize>().ok());
        let kube = self.cx.kube().await?;
        let pods = kube
            .pods_on(node::name(node), "")
            .await?
            .use_with_cross_check();

        let running = pods.iter().filter(|pod| !has_finished(pod)).count();
        Ok(most.is_none_or(|most| running < most)
            && !taints(node)
                .iter()
                .any(|taint| taint.key.ends_with("-pressure")))
    }

    /// Checks the maintenance window, and waits until the gate and the limits allow `wave` to
    /// start. `wave` is empty for work that is not a node's.
    ///
    /// Work that `is_begun` may finish despite the window and the gate, because a node that is out
    /// of service may be the very reason for an alert.
    pub async fn can_go_on(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
        is_begun: bool,
    ) -> Result<(), OperationError> {
        if !is_begun {
            self.options.wait_for_gate(self.cx.wait()).await?;
        }

        let probe = async || {
            Ok(match self.exceeded_limit(wave, running).await {
                Ok(None) if is_begun => Ok(()),
                // An alert may have begun during this wait.
                Ok(None) => data_gate::ask_prometheus(self.options.drain.gate.as_ref()).await,
                Ok(Some(why)) => Err(why),
                Err(error) => Err(error.message),
            })
        };
        let on_timeout = |why| {
            OperationError::new(why).hint(suggest_command("check the cluster", "kopsrun status"))
        };
        self.cx
            .wait()
            .until(NEXT_STEP, PAUSE, HEALTHY_LIMIT, probe, on_timeout)
            .await
    }

    /// Returns the reason why `wave` can't go out of service now, or `None` if it can.
    async fn exceeded_limit(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
    ) -> Result<Option<String>, OperationError> {
        // kured may have begun since the plan was made.
        let kube = self.cx.kube().await?;
        let others = concurrent_maintenance::find_maintenance(kube, &[]).await?;
        concurrent_maintenance::refuse(&others, self.options.despite_others)?;

        if let Some(server) = wave.iter().find(|target| {
            target.is_control_plane || groups::is_member(&self.cx.site, &target.host)
        }) {
            let why = self.reconfigure(server).find_obstacle().await?;
            if why.is_some() || server.is_control_plane || !server.is_node {
                return Ok(why);
            }
        }

        let members = self.read_budget(&names(wave), running).await?;
        let fits = self.options.budget.wave(&members).len() == wave.len();
        Ok((!fits).then(|| describe_exhausted(&members)))
    }
}
