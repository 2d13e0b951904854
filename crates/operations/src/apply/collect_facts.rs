//! Selects the facts that `apply` compares from the state of the cluster. No I/O.

use super::facts::{
    ComparedNode, DeclaredHost, DriftFacts, MachineFinding, MemberStanding, NodeHolder,
};
use super::node_marks::{self, MarkChanges};
use super::{ApplyOptions, declared_settings, leaving_hosts};
use crate::renew_certs::{self, RenewOptions};
use crate::{configure, upgrade};
use kopsrun_cluster::kube::{Node, is_ready, machine_id, taints};
use kopsrun_cluster::{ClusterView, ObservedMember};
use kopsrun_facts::etcd::host_members;
use kopsrun_facts::node;
use kopsrun_facts::node::applied_marks::AppliedMarks;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_journal::RunSummary;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::{list_texts, suggest_command};
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_steps::labels_taints::{NodeMarks, is_control_plane_taint};
use kopsrun_steps::{join, maintenance_cordon};
use std::collections::{BTreeMap, BTreeSet};

/// The part of the cluster's state that all hosts are compared with.
pub(super) struct LiveCluster<'a> {
    pub(super) site: &'a ClusterSite,
    pub(super) state: &'a ClusterState,
    pub(super) nodes: &'a [Node],
    pub(super) view: Option<&'a ClusterView>,
    /// The hosts in the cluster's groups of the inventory.
    pub(super) declared: Vec<String>,
    /// The node names of the `declared` hosts.
    pub(super) declared_nodes: BTreeSet<String>,
    pub(super) runs: &'a [RunSummary],
    applied: &'a BTreeMap<String, AppliedMarks>,
    /// The addresses of the running API servers.
    api_servers: &'a [String],
}

/// Returns the facts about the selected hosts and the cluster. An interrupted renewal of
/// certificates is found only with `cx`.
pub(super) fn describe_cluster(
    site: &ClusterSite,
    spec: &ClusterSpec,
    options: &ApplyOptions,
    cx: Option<&RunContext>,
    state: &ClusterState,
) -> PlanResult<DriftFacts> {
    let live = LiveCluster::new(site, spec, state)?;
    let mut hosts = state.compute_once(&["apply_hosts"], || live.describe_hosts(spec, options))?;

    let settings = state.compute_once(&["apply_settings"], || {
        declared_settings::compare_settings(&live, spec, options, &hosts)
    });
    let surplus = state.compute_once(&["apply_surplus"], || leaving_hosts::find_surplus(&live));
    let expiring =
        renew_certs::find_due_certificates(site, &renew_options(&hosts, options), cx, state);
    PlanChecks::default()
        .and(&settings)
        .and(&surplus)
        .and(&expiring)
        .finish()?;

    let mut settings = settings?;
    let expiring = expiring?;
    let hints = site.hint_completer.complete_hints(&expiring.hints);
    settings.notes.extend(list_texts(&hints));
    for host in &mut hosts {
        host.has_expiring_certificates = expiring.hosts.contains(&host.name);
    }
    Ok(DriftFacts {
        version: spec.version,
        settings,
        hosts,
        surplus: surplus?,
        voters: live.view.map(ClusterView::voters),
    })
}

/// Returns the options for renewing certificates. The comparison and the renewal use the same ones,
/// because an interrupted renewal is recognized by its options.
pub(super) fn renew_options(hosts: &[DeclaredHost], options: &ApplyOptions) -> RenewOptions {
    let is_reachable = |host: &&DeclaredHost| host.machine == MachineFinding::Reachable;
    let reachable = hosts.iter().filter(is_reachable);
    RenewOptions {
        hosts: reachable.map(|host| host.name.clone()).collect(),
        within: Some(options.renew_within),
        is_best_effort: true,
        ..RenewOptions::default()
    }
}

pub(super) fn member_standing(seen: &ObservedMember) -> MemberStanding {
    match (seen.member.learner, seen.healthy()) {
        (true, _) => MemberStanding::Learner,
        (false, true) => MemberStanding::Healthy,
        (false, false) => MemberStanding::Dead,
    }
}

/// Returns the etcd members. Refuses if they have no quorum.
fn require_quorum(state: &ClusterState) -> PlanResult<&ClusterView> {
    let view = state.etcd()?;
    if view.stale || !view.voters().has_quorum() {
        return Err(OperationError::new("etcd has lost its quorum")
            .hint(suggest_command(
                "recover it with the least data loss",
                "kopsrun recover",
            ))
            .into());
    }
    Ok(view)
}

impl<'a> LiveCluster<'a> {
    fn new(site: &'a ClusterSite, spec: &ClusterSpec, state: &'a ClusterState) -> PlanResult<Self> {
        let etcd_hosts = groups::require_etcd_hosts(site).unwrap_or_default();
        let view = if etcd_hosts.is_empty() {
            Ok(None)
        } else {
            require_quorum(state).map(Some)
        };
        // Without a quorum, each request to Kubernetes would wait for its time limit.
        PlanChecks::default()
            .and(&state.require_kubernetes())
            .and(&view)
            .finish()?;

        let applied = state.applied_marks();
        let api_servers = state.api_server_addresses();
        let runs = state.cluster_runs();
        let nodes = state.nodes()?;

        let mut declared = spec.hosts();
        for host in etcd_hosts {
            if !declared.contains(&host) {
                declared.push(host);
            }
        }
        let declared_nodes: BTreeSet<String> = declared
            .iter()
            .filter_map(|host| Some(node::name(state.find_node(site, nodes, host)?).to_owned()))
            .collect();
        if declared_nodes.is_empty() && !nodes.is_empty() {
            return Err(
                OperationError::new("no host of the inventory is a node of this cluster")
                    .hint("check --inventory and --kubeconfig")
                    .hint("if the nodes have other names than their hosts, set `ip` for each host")
                    .into(),
            );
        }

        Ok(Self {
            applied: applied?,
            api_servers: api_servers?,
            runs: runs?,
            view: view?,
            site,
            state,
            nodes,
            declared,
            declared_nodes,
        })
    }

    /// Returns true if the node has the control-plane role or runs an API server. Not every
    /// installer labels its control-plane nodes.
    pub(super) fn is_control_plane(&self, found: &Node) -> bool {
        node::is_control_plane(found)
            || node::addresses(found)
                .use_for_this_node_only()
                .any(|own| self.api_servers.iter().any(|server| server == own))
    }

    pub(super) fn member_of(&self, host: &str) -> Option<&ObservedMember> {
        host_members::find_member(self.site, self.view?, host)
    }

    /// Describes the hosts that `--limit` selects.
    fn describe_hosts(
        &self,
        spec: &ClusterSpec,
        options: &ApplyOptions,
    ) -> PlanResult<Vec<DeclaredHost>> {
        let mut hosts = Vec::new();
        for host in self.declared.iter().filter(|host| options.selects(host)) {
            // Check these also for a host that is not a node yet, to find mistakes before the first
            // change. Many hosts share a mistake in a group variable, so the first is enough.
            let marks = node_marks::read_declared(self.site, host)?;
            hosts.push(self.describe_host(host, &marks, spec));
        }
        collect_all(hosts)
    }

    fn describe_host(
        &self,
        host: &str,
        marks: &NodeMarks,
        spec: &ClusterSpec,
    ) -> PlanResult<DeclaredHost> {
        let site = self.site;
        let found = self.state.find_node(site, self.nodes, host);
        let wants_control_plane = spec.is_control_plane(host);
        let is_worker = spec.workers.iter().any(|worker| worker == host);
        // An unreachable host is a finding: the other hosts are still compared.
        let machine = self.identify_machine(host, found).attempt();

        let mut live = None;
        if let Some(found) = found {
            let name = node::name(found);
            let applied = self.applied.get(name).cloned().unwrap_or_default();
            live = Some(ComparedNode {
                kubelet: node::parse_kubelet_version(found)?,
                is_ready: is_ready(found),
                is_control_plane: self.is_control_plane(found)
                    || wants_control_plane && self.state.host(host).is_api_server_ready()?,
                refuses_pods: is_worker
                    && taints(found).iter().any(is_control_plane_taint)
                    && !marks.taints.iter().any(is_control_plane_taint),
                holder: self.find_holder(found),
                marks: MarkChanges::find(marks, &applied, found),
            });
        }

        Ok(DeclaredHost {
            name: host.to_owned(),
            machine: machine?.unwrap_or_else(|why| MachineFinding::Unreachable(why.message)),
            wants_control_plane,
            wants_member: groups::is_member(site, host),
            wants_node: is_worker || join::is_meant_as_node(site, self.nodes, host),
            node: live,
            member: self.member_of(host).map(member_standing),
            has_open_join: leaving_hosts::find_open_run(self.runs, join::COMMAND, host).is_some(),
            has_expiring_certificates: false,
        })
    }

    /// Compares the host's machine with its node `found`, or with the undeclared nodes if it has
    /// none.
    fn identify_machine(&self, host: &str, found: Option<&Node>) -> PlanResult<MachineFinding> {
        let machine = self.state.host(host);
        if let Some(found) = found {
            return Ok(if machine.runs_node(found)? {
                MachineFinding::Reachable
            } else {
                MachineFinding::Replaced
            });
        }

        // If the machine already runs an undeclared node, it would be joined under one name and
        // removed under the other.
        let id = machine.machine_id()?;
        let is_same = |other: &&Node| {
            machine_id(other).use_to_refuse_or_wait() == Some(id)
                && !self.declared_nodes.contains(node::name(other))
        };
        Ok(match self.nodes.iter().find(is_same) {
            Some(other) => MachineFinding::RunsNode(node::name(other).to_owned()),
            None => MachineFinding::Reachable,
        })
    }

    /// Returns the run that keeps the node cordoned, or `None` if no run does.
    fn find_holder(&self, node: &Node) -> Option<NodeHolder> {
        if !maintenance_cordon::is_held(node) {
            return None;
        }
        let id = maintenance_cordon::holder(node).unwrap_or_default();
        let run = self.runs.iter().find(|run| run.meta.id == id);
        Some(match run.map(|run| run.meta.command.as_str()) {
            Some(configure::COMMAND) => NodeHolder::Configure,
            Some(join::COMMAND) => NodeHolder::Join,
            Some(upgrade::COMMAND) => NodeHolder::Upgrade,
            Some(_) => NodeHolder::Other(id),
            None => NodeHolder::Unknown,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::{TestCluster, view_of};
    use serde_json::json;

    #[test]
    fn nothing_is_compared_without_a_quorum() {
        let cluster = TestCluster::new();
        let plant_etcd = |health: &str| {
            let mut state = PlantedState::new(&cluster.cx);
            let etcd = json!({ "view": view_of(health), "configured_on": {} });
            state.plant_json(&["etcd"], etcd);
            state
        };

        plant_etcd("++-").result(|state| require_quorum(state).map(drop));
        let text = plant_etcd("+--").refusal(|state| require_quorum(state).map(drop));
        assert!(text.contains("etcd has lost its quorum"), "{text}");
    }
}
