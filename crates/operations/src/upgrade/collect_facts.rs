//! Describes the cluster as an upgrade sees it: versions, zones, the etcd leader, and the installer
//! of each selected node. No I/O.

use super::kubernetes_change::UpgradeTarget;
use super::plan::{ObservedNode, UpgradeFacts, UpgradePlan};
use super::provisioner::choose_provisioner;
use super::version_skew::KUBEADM_FOLLOWS_POLICY;
use super::{UpgradeOptions, kubespray};
use kopsrun_cluster::kube::{Node, is_ready};
use kopsrun_cluster::{ClusterView, ReleaseVersion};
use kopsrun_facts::etcd::host_members::find_member_host;
use kopsrun_facts::{concurrent_maintenance, node};
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, groups};
use kopsrun_steps::kubespray::KubesprayCheckout;
use kopsrun_steps::provisioner::NodeProvisioner;
use kopsrun_steps::rolling::{RollingOptions, RollingTarget};
use kopsrun_steps::{maintenance_cordon, readiness};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn describe_cluster(
    site: &ClusterSite,
    options: &UpgradeOptions,
    state: &ClusterState,
) -> PlanResult<UpgradeFacts> {
    // Without etcd, the plan can't check its version, and doesn't know which node to take last.
    let etcd = state.etcd().attempt();
    let all = state.nodes()?;

    let tools = state.maintenance_tools();
    let nodes = describe_nodes(site, options, all, state);
    let is_begun = maintenance_cordon::is_rollout_begun(all, state);
    PlanChecks::default().and(&nodes).and(&tools).finish()?;

    let nodes = nodes?;
    let mut facts = UpgradeFacts {
        has_old_kubeadm: has_old_kubeadm(site, &nodes, state)?,
        nodes,
        etcd: None,
        first_host: None,
        is_begun: is_begun?,
        others_at_work: concurrent_maintenance::list_maintenance(tools?, all, ""),
    };
    if let Ok(view) = etcd? {
        facts.etcd = find_oldest_version(view);
        let leader = view.leader.and_then(|id| find_member_host(site, view, id));
        for node in &mut facts.nodes {
            node.leads = leader.as_ref() == Some(&node.host);
        }
    }
    Ok(facts)
}

fn has_old_kubeadm(
    site: &ClusterSite,
    nodes: &[ObservedNode],
    state: &ClusterState,
) -> PlanResult<bool> {
    let old = nodes.iter().filter(|node| {
        node.chosen && node.is_control_plane && node.kubelet.minor < KUBEADM_FOLLOWS_POLICY
    });
    // A node whose provisioner is unknown is refused later, if the plan changes it.
    let provisioners = old.map(|node| choose_provisioner(site, &node.host, state).attempt());
    let provisioners = collect_all(provisioners)?;
    Ok(provisioners
        .iter()
        .any(|one| matches!(one, Ok(NodeProvisioner::Kubeadm))))
}

/// Returns the oldest version among the etcd members, or `None` if none reports one.
fn find_oldest_version(view: &ClusterView) -> Option<ReleaseVersion> {
    let statuses = view.members.iter().filter_map(|seen| seen.status.as_ref());
    statuses
        .filter_map(|status| ReleaseVersion::parse(&status.version))
        .min()
}

/// Returns the nodes. None of them is marked as the etcd leader's yet.
fn describe_nodes(
    site: &ClusterSite,
    options: &UpgradeOptions,
    nodes: &[Node],
    state: &ClusterState,
) -> PlanResult<Vec<ObservedNode>> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let selected: BTreeSet<_> = options.rolling.hosts.iter().collect();
    let mut hosts_by_node = BTreeMap::new();
    for host in site.inventory.hosts() {
        let host = host.to_string();
        if let Some(node) = state.find_node(site, nodes, &host) {
            hosts_by_node.entry(node::name(node)).or_insert(host);
        }
    }

    collect_all(nodes.iter().map(|node| {
        let host = hosts_by_node
            .get(node::name(node))
            .cloned()
            .unwrap_or_default();
        let is_half_done = kubespray::is_unfinished(node)
            && !host.is_empty()
            && KubesprayCheckout::find(site, &host, state)?.is_some();
        let mut seen = ObservedNode {
            name: node::name(node).to_owned(),
            kubelet: node::parse_kubelet_version(node)?,
            zone: node::zone(node),
            serves: node::takes_pods(node),
            chosen: selected.contains(&host),
            fit: is_ready(node) && !maintenance_cordon::is_held(node) && !is_half_done,
            is_control_plane: control_plane_hosts.contains(&host),
            host,
            ..ObservedNode::default()
        };
        if seen.chosen {
            node::check_inventory_groups(site, node, &seen.host)?;
        }

        if seen.is_control_plane {
            // If the API server can't be asked, assume the version of the kubelet, which is never
            // newer than its API server.
            let answer = state.host(&seen.host).api_server_version().attempt()?;
            let server = answer.unwrap_or_default();
            seen.fit &= server.is_some();
            seen.is_server_assumed = server.is_none();
            seen.server = server.or(Some(seen.kubelet));
        }
        Ok(seen)
    }))
}

/// Returns the nodes to upgrade, by name, each with its readiness conditions after the upgrade.
pub(super) fn find_targets(
    site: &ClusterSite,
    plan: &UpgradePlan,
    options: &RollingOptions,
    state: &ClusterState,
) -> PlanResult<BTreeMap<String, UpgradeTarget>> {
    let nodes = plan.nodes();
    let hosts: Vec<_> = nodes.iter().map(|node| node.host.as_str()).collect();
    options.check_hosts(site, &hosts, |host| {
        let reachable = state.host(host).require_reachable();
        reachable.map_refusals(|why| OperationError {
            message: format!("{host} is unreachable: {}", why.message),
            hints: why.hints,
        })
    })?;

    let targets = collect_all(nodes.iter().map(|node| describe_target(site, node, state)))?;
    let by_name = targets
        .into_iter()
        .map(|target| (target.node.name.clone(), target));
    Ok(by_name.collect())
}

pub(super) fn describe_target(
    site: &ClusterSite,
    node: &ObservedNode,
    state: &ClusterState,
) -> PlanResult<UpgradeTarget> {
    let drivers = state.csi_drivers(&node.name);
    Ok(UpgradeTarget {
        provisioner: choose_provisioner(site, &node.host, state)?,
        before: node.kubelet,
        next_containerd: None,
        node: RollingTarget {
            name: node.name.clone(),
            host: node.host.clone(),
            is_node: true,
            is_control_plane: node.is_control_plane,
            ready: readiness::ReadinessConditions {
                version: String::new(),
                drivers: drivers?.to_vec(),
                heartbeat: None,
            },
        },
    })
}
