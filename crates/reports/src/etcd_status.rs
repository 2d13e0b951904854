//! `etcd status`: shows the members of etcd, their health and the holder of the cluster lock.

use kopsrun_facts::etcd::status::EtcdStatus;
use kopsrun_state::{ClusterState, StateReader};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;

/// Reads the status through all hosts of the group `etcd`. Changes nothing and needs no lock.
///
/// # Errors
/// etcd can't be read through any host.
pub async fn read_etcd_status(site: &ClusterSite) -> Result<EtcdStatus, OperationError> {
    // This reader opens etcd only once, also if that fails.
    let mut reader = StateReader::for_overview(site);
    Ok(Box::pin(reader.decide(ClusterState::etcd_status)).await?)
}
