//! Facts about etcd members: their answers, the processes on their hosts, and the data on disk.

pub(crate) mod corruption;
pub(crate) mod detect_quorum;
pub(crate) mod etcd_service;
pub(crate) mod events;
pub mod host_members;
pub(crate) mod inspect_member_machine;
pub(crate) mod member_host;
pub(crate) mod separate_control_planes;
pub mod status;
pub(crate) mod stored_data;
pub(crate) mod stored_learners;
pub(crate) mod stored_members;
pub(crate) mod upgrade_inputs;
pub(crate) mod v2_data;

use crate::engine::OperationError;
use crate::engine::cluster_site::ClusterSite;
use futures::future::{join_all, try_join_all};
use kopsrun_cluster::RemoteHost;

/// Connects to the hosts. Fails if one of them is unreachable.
pub(crate) async fn connect_all(
    site: &ClusterSite,
    names: &[String],
) -> Result<Vec<RemoteHost>, OperationError> {
    Ok(try_join_all(names.iter().map(|name| site.host(name))).await?)
}

/// Connects to the hosts. Returns the reachable ones, and the others with the reason.
pub(crate) async fn connect_hosts(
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
