//! Control-plane nodes that have no etcd member. A restore stops and starts them too, because their
//! caches hold the cluster's state from before the restore.

use futures::future::join_all;
use kopsrun_cluster::etcd::etcd_settings::MANIFESTS_ASIDE;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::tagged_playbook::{StepFileRun, vars};
use serde_json::json;

/// Returns the control-plane hosts that have no etcd member.
pub fn list(site: &ClusterSite) -> Vec<String> {
    let mut names = groups::control_plane_hosts(site);
    names.retain(|name| !groups::is_member(site, name));
    names
}

/// Runs one part of the restore's step file on all `hosts` concurrently.
pub async fn run_part(
    file: StepFileRun<'_>,
    hosts: &[String],
    part: &str,
) -> Result<(), OperationError> {
    let variables = vars([
        ("etcd_is_member", json!(false)),
        ("etcd_manifests_aside", json!(MANIFESTS_ASIDE)),
    ]);
    let all = hosts
        .iter()
        .map(|host| file.run(host, part, variables.clone()));
    join_all(all).await.into_iter().collect()
}
