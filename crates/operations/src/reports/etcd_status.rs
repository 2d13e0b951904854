//! `etcd status`: shows the members of etcd, their health and the holder of the cluster lock.

use crate::engine::OperationError;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::etcd::status::EtcdStatus;
use crate::state::{ClusterState, StateReader};

/// Reads the status through all hosts of the group `etcd`. Changes nothing and needs no lock.
///
/// # Errors
/// etcd can't be read through any host.
pub async fn read_etcd_status(site: &ClusterSite) -> Result<EtcdStatus, OperationError> {
    // This reader opens etcd only once, also if that fails.
    let mut reader = StateReader::for_overview(site);
    Ok(Box::pin(reader.decide(ClusterState::etcd_status)).await?)
}
