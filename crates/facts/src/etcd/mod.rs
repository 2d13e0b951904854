//! Facts about etcd members: their answers, the processes on their hosts, and the data on disk.

pub mod corruption;
pub mod detect_quorum;
pub mod etcd_service;
pub mod events;
pub mod host_members;
pub mod inspect_member_machine;
pub mod member_host;
pub mod separate_control_planes;
pub mod status;
pub mod stored_data;
pub mod stored_learners;
pub mod stored_members;
pub mod upgrade_inputs;
pub mod v2_data;

use futures::future::{join_all, try_join_all};
use kopsrun_cluster::RemoteHost;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;

/// Returns the path of the database in a member's data directory.
pub fn locate_database(data_dir: &str) -> String {
    format!("{data_dir}/member/snap/db")
}

/// Connects to the hosts. Fails if one of them is unreachable.
pub async fn connect_all(
    site: &ClusterSite,
    names: &[String],
) -> Result<Vec<RemoteHost>, OperationError> {
    Ok(try_join_all(names.iter().map(|name| site.host(name))).await?)
}

/// Connects to the hosts. Returns the reachable ones, and the others with the reason.
pub async fn connect_hosts(
    site: &ClusterSite,
    names: Vec<String>,
) -> (Vec<RemoteHost>, Vec<(String, OperationError)>) {
    let connected = join_all(names.iter().map(|name| site.host(name))).await;
    let mut remotes = Vec::new();
    let mut unreachable = Vec::new();
    for (name, result) in names.into_iter().zip(connected) {
        match result {
            Ok(remote) => remotes.push(remote),
            Err(why) => unreachable.push((name, why.into())),
        }
    }
    (remotes, unreachable)
}
