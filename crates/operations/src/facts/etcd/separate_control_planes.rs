//! Control-plane nodes that have no etcd member. A restore stops and starts them too, because their
//! caches hold the cluster's state from before the restore.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_settings::MANIFESTS_ASIDE;
use serde_json::json;

/// Connects to the control-plane nodes that have no etcd member. Returns the reachable ones, and
/// the names of the others.
pub(crate) async fn connect(site: &ClusterSite) -> (Vec<RemoteHost>, Vec<String>) {
    let mut names = groups::control_plane_hosts(site);
    names.retain(|name| !crate::engine::groups::is_member(site, name));
    let (remotes, unreached) = super::connect_hosts(site, names).await;
    (
        remotes,
        unreached.into_iter().map(|(name, _)| name).collect(),
    )
}

/// Runs one part of the restore's step file on all `remotes` concurrently.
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
