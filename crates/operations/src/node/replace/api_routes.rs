//! The way to the API server while a control-plane node is replaced: clients leave the old one before anything else, and learn of the
//! new one as soon as it serves.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::PlanPart;
use crate::engine::{OperationStep, StepFailure};
use crate::node;
use crate::node::add;
use crate::node::api_route::balancers::UpdateBalancers;
use crate::node::api_route::keepalived_peers;
use crate::node::api_route::move_endpoint::{self, LeavingPlane};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::RecordedRun;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The host that is replaced, and the host that takes its place: the same one, or that of `--with`.
type ReplacedHosts<'a> = (&'a str, &'a str);

pub(super) fn is_plane_host(site: &ClusterSite, host: &str) -> bool {
    node::planes(site).iter().any(|plane| plane == host)
}

/// Of a control-plane node that keeps its name: the addresses that its new machine doesn't have.
pub(super) async fn former_addresses(
    site: &ClusterSite,
    (node, home): ReplacedHosts<'_>,
    run: &RecordedRun,
    kube: &KubeClient,
) -> Result<BTreeSet<String>, StepFailure> {
    if home != node || !is_plane_host(site, node) {
        return Ok(BTreeSet::new());
    }
    let nodes = kube.nodes().await?;
    let now = node::find(site, &nodes, node);
    let before = add::state_before_replacement(site, run, node, now);
    Ok(before.former_addresses(site, run).await)
}

/// The steps before all others, and the one after them. The API server of a node that leaves may end with its member of etcd.
pub(super) async fn build_steps(
    site: &ClusterSite,
    (node, home): ReplacedHosts<'_>,
    former: &BTreeSet<String>,
    kube: &KubeClient,
    (run, stop): (&Arc<RecordedRun>, &CancellationToken),
) -> Result<(PlanPart, Option<Box<dyn OperationStep>>), StepFailure> {
    if !is_plane_host(site, node) {
        return Ok(Default::default());
    }
    let leaves = (node != home).then_some(node);
    let moves = node != home || !former.is_empty();
    let leaving = moves.then_some(LeavingPlane { host: node, former });
    let comes = moves.then_some(home);
    let balancers = leaves.map(|node| UpdateBalancers {
        site: site.clone(),
        run: Arc::clone(run),
        without: Some(node.to_owned()),
        with: None,
        later: Some(home.to_owned()),
        former: BTreeSet::new(),
    });
    let peers = match leaving {
        Some(leaving) => keepalived_peers::step(site, leaving, comes).await,
        None => None,
    };
    let part = move_endpoint::build_steps(site, kube, (leaving, comes), stop).await?;
    Ok((part.ends_with(balancers.map(UpdateBalancers::step)), peers))
}

/// Where a control plane came or moved, the nodes' balancers follow.
pub(super) fn balancers_step(
    site: &ClusterSite,
    (node, home): ReplacedHosts<'_>,
    run: &Arc<RecordedRun>,
    former: &BTreeSet<String>,
) -> Option<Box<dyn OperationStep>> {
    let balancers = UpdateBalancers {
        site: site.clone(),
        run: Arc::clone(run),
        without: (home != node).then(|| node.to_owned()),
        // One that stays under its name is no newcomer, who would go again when this is undone.
        with: (home != node).then(|| home.to_owned()),
        later: None,
        former: former.clone(),
    };
    (is_plane_host(site, node) || is_plane_host(site, home)).then(|| balancers.step())
}
