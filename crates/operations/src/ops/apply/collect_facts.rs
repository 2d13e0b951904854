//! Reads the nodes, the etcd members and the machines of the inventory. Changes nothing.

use super::facts::{
    ComparedNode, DeclaredHost, DriftFacts, MachineFinding, MemberStanding, NodeHolder,
};
use super::node_marks::{self, AppliedMarks, MarkChanges};
use super::{ApplyOptions, leaving_hosts};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::run_identity::RunIdentity;
use crate::engine::{RunContext, StepFailure};
use crate::facts::addresses;
use crate::facts::cluster_identity;
use crate::facts::etcd::host_members;
use crate::facts::etcd::status;
use crate::facts::host::read_machine_id;
use crate::facts::node::{self, api};
use crate::facts::spec::ClusterSpec;
use crate::ops::renew_certs::{self, RenewOptions};
use crate::ops::{configure, upgrade};
use crate::steps::labels_taints::is_control_plane_taint;
use crate::steps::{join, maintenance_cordon};
use futures::future::join_all;
use kopsrun_cluster::kube::{KubeClient, Node, is_ready, machine_id, taints};
use kopsrun_cluster::{ClusterView, ObservedMember};
use kopsrun_journal::RunSummary;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// The EndpointSlice with the addresses of the running API servers.
const API_SERVERS: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";

/// The state of the cluster, read once for all hosts.
pub(super) struct LiveCluster<'a> {
    pub(super) site: &'a ClusterSite,
    pub(super) nodes: Vec<Node>,
    pub(super) view: Option<ClusterView>,
    /// The hosts in the cluster's groups of the inventory.
    pub(super) declared: Vec<String>,
    /// The node names of the `declared` hosts.
    pub(super) declared_nodes: BTreeSet<String>,
    pub(super) runs: Vec<RunSummary>,
    applied: BTreeMap<String, AppliedMarks>,
    api_servers: Json,
}

pub(super) async fn read_cluster(
    site: &ClusterSite,
    kube: &KubeClient,
    spec: &ClusterSpec,
    options: &ApplyOptions,
    cx: Option<&RunContext>,
) -> Result<DriftFacts, StepFailure> {
    let live = LiveCluster::read(site, kube, spec).await?;
    let selected: Vec<&String> = live
        .declared
        .iter()
        .filter(|host| options.selects(host))
        .collect();
    let mut reads = Vec::new();
    for host in selected {
        reads.push(live.read_host(host, spec));
    }
    let hosts: Result<Vec<_>, _> = join_all(reads).await.into_iter().collect();
    let hosts = hosts?;

    let mut facts = DriftFacts {
        version: spec.version,
        settings: super::declared_settings::read_settings(&live, kube, spec, options, &hosts)
            .await?,
        hosts,
        surplus: leaving_hosts::find_surplus(&live),
        voters: live.view.as_ref().map(ClusterView::voters),
    };

    let expiring =
        renew_certs::find_due_certificates(site, &renew_options(&facts, options), cx).await?;
    facts.settings.notes.extend(expiring.hints);
    for host in &mut facts.hosts {
        host.has_expiring_certificates = expiring.hosts.contains(&host.name);
    }
    Ok(facts)
}

/// Returns the options for renewing certificates. The comparison and the renewal use the same ones,
/// because an interrupted renewal is recognized by its options.
pub(super) fn renew_options(facts: &DriftFacts, options: &ApplyOptions) -> RenewOptions {
    let is_reachable = |host: &&DeclaredHost| host.machine == MachineFinding::Reachable;
    let reachable = facts.hosts.iter().filter(is_reachable);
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

async fn read_members(site: &ClusterSite) -> Result<ClusterView, StepFailure> {
    let view = status::etcd(site).await?.view;
    if view.stale || !view.voters().has_quorum() {
        return Err(StepFailure::new("etcd has lost its quorum")
            .hint("recover it with the least data loss: kopsrun recover"));
    }
    Ok(view)
}

impl<'a> LiveCluster<'a> {
    async fn read(
        site: &'a ClusterSite,
        kube: &KubeClient,
        spec: &ClusterSpec,
    ) -> Result<Self, StepFailure> {
        let etcd_hosts = groups::require_etcd_hosts(site).unwrap_or_default();
        let view = if etcd_hosts.is_empty() {
            None
        } else {
            Some(read_members(site).await?)
        };
        let mut declared = spec.hosts();
        for host in etcd_hosts {
            if !declared.contains(&host) {
                declared.push(host);
            }
        }

        let nodes = addresses::list_nodes(site, kube).await?;
        let declared_nodes: BTreeSet<String> = declared
            .iter()
            .filter_map(|host| Some(node::name(node::find(site, &nodes, host)?).to_owned()))
            .collect();
        if declared_nodes.is_empty() && !nodes.is_empty() {
            return Err(
                StepFailure::new("no host of the inventory is a node of this cluster")
                    .hint("check --inventory and --kubeconfig")
                    .hint("if the nodes have other names than their hosts, set `ip` for each host"),
            );
        }

        let identity = RunIdentity::read_from_hosts(site).await;
        Ok(Self {
            applied: node_marks::read_applied(kube).await?,
            api_servers: kube.object(API_SERVERS).await?.unwrap_or_default(),
            runs: cluster_identity::cluster_runs(site, None, &identity),
            site,
            nodes,
            view,
            declared,
            declared_nodes,
        })
    }

    /// Returns true if the node has the control-plane role or runs an API server. Not every
    /// installer labels its control-plane nodes.
    pub(super) fn is_control_plane(&self, found: &Node) -> bool {
        let mut servers = self.api_servers["endpoints"]
            .as_array()
            .into_iter()
            .flatten();
        node::is_control_plane(found)
            || servers.any(|server| {
                node::addresses(found)
                    .take_for_own_node()
                    .any(|own| server["addresses"][0] == own)
            })
    }

    pub(super) fn member_of(&self, host: &str) -> Option<&ObservedMember> {
        host_members::find_member(self.site, self.view.as_ref()?, host)
    }

    async fn read_host(&self, host: &str, spec: &ClusterSpec) -> Result<DeclaredHost, StepFailure> {
        let site = self.site;
        let found = node::find(site, &self.nodes, host);
        // Read these also for a host that is not a node yet, to find mistakes before the first
        // change.
        let marks = node_marks::read_declared(site, host)?;
        let machine = self.read_machine(host, found).await;
        let wants_plane = spec.is_control_plane(host);
        let is_worker = spec.workers.iter().any(|worker| worker == host);

        let mut live = None;
        if let Some(found) = found {
            let name = node::name(found);
            let applied = self.applied.get(name).cloned().unwrap_or_default();
            live = Some(ComparedNode {
                kubelet: node::parse_kubelet_version(found)?,
                is_ready: is_ready(found),
                is_plane: self.is_control_plane(found)
                    || wants_plane && api::answers(site, host).await,
                refuses_pods: is_worker
                    && taints(found).iter().any(is_control_plane_taint)
                    && !marks.taints.iter().any(is_control_plane_taint),
                holder: self.find_holder(found),
                marks: MarkChanges::find(&marks, &applied, found),
            });
        }

        Ok(DeclaredHost {
            name: host.to_owned(),
            wants_plane,
            wants_member: groups::is_member(site, host),
            wants_node: is_worker || join::is_meant_as_node(site, &self.nodes, host),
            machine: machine.unwrap_or_else(|why| MachineFinding::Unreachable(why.message)),
            node: live,
            member: self.member_of(host).map(member_standing),
            has_open_join: leaving_hosts::find_open_run(&self.runs, join::COMMAND, host).is_some(),
            has_expiring_certificates: false,
        })
    }

    async fn read_machine(
        &self,
        host: &str,
        found: Option<&Node>,
    ) -> Result<MachineFinding, StepFailure> {
        let remote = self.site.host(host).await?;
        if let Some(found) = found {
            return Ok(if node::runs_on_machine(found, &remote).await? {
                MachineFinding::Reachable
            } else {
                MachineFinding::Replaced
            });
        }

        // If the machine already runs an undeclared node, it would be joined under one name and
        // removed under the other.
        let id = read_machine_id(&remote).await?;
        let is_same = |other: &&Node| {
            machine_id(other).take_to_hold_up() == Some(&id)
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
