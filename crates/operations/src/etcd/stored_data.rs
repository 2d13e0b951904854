//! What lies on the disk of a member, whether or not its etcd answers.

use super::etcd_service::EtcdService;
use super::restore_etcd::member_host::{self, RestoreHost};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::node::copy_binary;
use crate::node::replace::DataDirState;
use kopsrun_backup::UnpackDirectory;
use kopsrun_backup::snapshot::{self, StoredDatabase};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_settings;
use kopsrun_cluster::etcd::wal::WalIdentity;

/// The host, when it has the data of a member.
pub(crate) async fn member_with_data(
    remote: &RemoteHost,
) -> Result<Option<(RestoreHost, WalIdentity)>, StepFailure> {
    let failed = |error: std::io::Error| StepFailure::new(format!("{}: {error}", remote.name));
    let Some(settings) = etcd_settings::settings(remote).await.map_err(failed)? else {
        return Ok(None);
    };
    let service = EtcdService::read(remote, &settings).await?;
    let host = member_host::read_member_host(remote, settings, service, false).await?;
    Ok(match host.data {
        Some(DataDirState::Of(identity)) => Some((host, identity)),
        _ => None,
    })
}
