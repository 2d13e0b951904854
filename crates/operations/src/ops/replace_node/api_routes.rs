//! The way to the API server while a control-plane node is replaced: clients leave the old one before anything else, and learn of the
//! new one as soon as it serves.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::{PlanPart, RunContext, SharedStep, StepFailure};
use crate::facts::api_route::endpoint_change::LeavingPlane;
use crate::facts::node;
use crate::steps::join;
use crate::steps::route::balancers::UpdateBalancers;
use crate::steps::route::keepalived_peers;
use crate::steps::route::move_endpoint;
use kopsrun_cluster::kube::KubeClient;
use std::collections::BTreeSet;

/// The host that is replaced, and the host that takes its place: the same one, or that of `--with`.
type ReplacedHosts<'a> = (&'a str, &'a str);

pub(super) fn is_plane_host(site: &ClusterSite, host: &str) -> bool {
    groups::control_plane_hosts(site)
        .iter()
        .any(|plane| plane == host)
}

/// Of a control-plane node that keeps its name: the addresses that its new machine doesn't have.
pub(super) async fn former_addresses(
    cx: &RunContext,
    (node, target): ReplacedHosts<'_>,
    kube: &KubeClient,
) -> Result<BTreeSet<String>, StepFailure> {
    if target != node || !is_plane_host(&cx.site, node) {
        return Ok(BTreeSet::new());
    }
    let nodes = kube.nodes().await?;
    let now = node::find(&cx.site, &nodes, node);
    let before = join::state_before_replacement(cx, node, now).await?;
    Ok(before.former_addresses(cx).await)
}

/// The steps before all others, and the one after them. The API server of a node that leaves may end with its member of etcd.
pub(super) async fn build_steps(
    cx: &RunContext,
    (node, target): ReplacedHosts<'_>,
    former: &BTreeSet<String>,
    kube: &KubeClient,
) -> Result<(PlanPart, Option<SharedStep>), StepFailure> {
    if !is_plane_host(&cx.site, node) {
        return Ok(Default::default());
    }
    let leaves = (node != target).then_some(node);
    let moves = node != target || !former.is_empty();
    let leaving = moves.then_some(LeavingPlane { host: node, former });
    let comes = moves.then_some(target);
    let balancers = leaves.map(|node| UpdateBalancers {
        cx: cx.clone(),
        without: Some(node.to_owned()),
        with: None,
        later: Some(target.to_owned()),
        former: BTreeSet::new(),
    });
    let peers = match leaving {
        Some(leaving) => keepalived_peers::step(cx, leaving, comes).await,
        None => None,
    };
    let part = move_endpoint::build_steps(cx, kube, (leaving, comes)).await?;
    Ok((part.ends_with(balancers.map(UpdateBalancers::step)), peers))
}

/// Where a control plane came or moved, the nodes' balancers follow.
pub(super) fn balancers_step(
    cx: &RunContext,
    (node, target): ReplacedHosts<'_>,
    former: &BTreeSet<String>,
) -> Option<SharedStep> {
    let balancers = UpdateBalancers {
        cx: cx.clone(),
        without: (target != node).then(|| node.to_owned()),
        // One that stays under its name is no newcomer, who would go again when this is undone.
        with: (target != node).then(|| target.to_owned()),
        later: None,
        former: former.clone(),
    };
    (is_plane_host(&cx.site, node) || is_plane_host(&cx.site, target)).then(|| balancers.step())
}
