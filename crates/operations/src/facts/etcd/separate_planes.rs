//! Control-plane nodes that have no member of etcd. They stop and start with it all the same: their caches are of the cluster of before.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_settings::MANIFESTS_ASIDE;
use serde_json::json;

/// Those that can be reached, and the names of the others.
pub(crate) async fn connect(site: &ClusterSite) -> (Vec<RemoteHost>, Vec<String>) {
    let mut names = groups::control_plane_hosts(site);
    names.retain(|name| !crate::engine::groups::is_member(site, name));
    let (remotes, unreached) = super::connect_hosts(site, names).await;
    (
        remotes,
        unreached.into_iter().map(|(name, _)| name).collect(),
    )
}

/// A part of the step file of restores, on all of them at once.
pub(crate) async fn run_part(
    file: StepFileRun<'_>,
    remotes: &[RemoteHost],
    part: &str,
) -> Result<(), StepFailure> {
    let variables = vars([
        ("etcd_is_member", json!(false)),
        ("etcd_manifests_aside", json!(MANIFESTS_ASIDE)),
    ]);
    let all = remotes
        .iter()
        .map(|remote| file.run(&remote.name, part, variables.clone()));
    join_all(all).await.into_iter().collect()
}
