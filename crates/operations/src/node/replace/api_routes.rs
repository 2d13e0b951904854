//! The way to the API server while a control-plane node is replaced: clients leave the old one before anything else, and learn of the
//! new one as soon as it serves.

use super::{COMMAND, ReplaceOptions};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::PlanPart;
use crate::engine::hooks::{self, HookFiles, HookMoment};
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

/// `--before-node` runs before all steps. Else it runs when the old node is about to be drained.
pub(super) fn hook_comes_first(site: &ClusterSite, options: &ReplaceOptions) -> bool {
    node::planes(site).contains(&options.node)
}

/// Of a control-plane node that keeps its name: the addresses that its new machine doesn't have.
pub(super) async fn former_addresses(
    site: &ClusterSite,
    options: &ReplaceOptions,
    run: &RecordedRun,
    kube: &KubeClient,
) -> Result<BTreeSet<String>, StepFailure> {
    if options.target_host() != options.node || !node::planes(site).contains(&options.node) {
        return Ok(BTreeSet::new());
    }
    let nodes = kube.nodes().await?;
    let now = node::find(site, &nodes, &options.node);
    let before = add::state_before_replacement(site, run, &options.node, now);
    Ok(before.former_addresses(site, run).await)
}

/// The steps before all others, and the one after them. The API server of a node that leaves may end with its member of etcd.
pub(super) async fn build_steps(
    site: &ClusterSite,
    options: &ReplaceOptions,
    former: &BTreeSet<String>,
    kube: &KubeClient,
    (run, stop): (&Arc<RecordedRun>, &CancellationToken),
) -> Result<(PlanPart, Option<Box<dyn OperationStep>>), StepFailure> {
    let (node, home) = (options.node.as_str(), options.target_host());
    let mut part = PlanPart::default();
    if hook_comes_first(site, options) && options.hooks.before.is_some() {
        let hooks = HookFiles {
            machine_is_off: site.host(node).await.is_err(),
            ..options.hooks.clone()
        };
        part = part.ends_with(hooks::step(
            &hooks,
            HookMoment::Before,
            site,
            run,
            (COMMAND, node),
        )?);
    }
    if !node::planes(site).contains(&options.node) {
        return Ok((part, None));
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
    let part = part
        .followed_by(move_endpoint::build_steps(site, kube, (leaving, comes), stop).await?)
        .ends_with(balancers.map(UpdateBalancers::step));
    Ok((part, peers))
}

/// Where a control plane came or moved, the nodes' balancers follow.
pub(super) fn balancers_step(
    site: &ClusterSite,
    options: &ReplaceOptions,
    run: &Arc<RecordedRun>,
    former: &BTreeSet<String>,
) -> Option<Box<dyn OperationStep>> {
    let home = options.target_host();
    let is_plane = |host: &String| *host == options.node || host == home;
    let balancers = UpdateBalancers {
        site: site.clone(),
        run: Arc::clone(run),
        without: options.with.as_ref().map(|_| options.node.clone()),
        // One that stays under its name is no newcomer, who would go again when this is undone.
        with: options.with.clone(),
        later: None,
        former: former.clone(),
    };
    node::planes(site)
        .iter()
        .any(is_plane)
        .then(|| balancers.step())
}
