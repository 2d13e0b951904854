//! `backup create`: collects everything that is needed to rebuild a cluster in one backup set.

pub mod backup_locations;
pub mod drill;
mod drill_api_server;
mod drill_host;
pub mod fetch;
pub mod inspect_backup;
mod kubelet_files;
pub mod prune;
pub mod record;
pub mod safety_set;
pub mod schedule;
pub mod snapshot;
pub mod store_copies;
pub mod stored_objects;
pub mod unpacked_set;

pub use drill_api_server::read_set_encryption;
pub use drill_api_server::trial_start;

use futures::future::join_all;
use kopsrun_backup::{
    BackupSet, CLUSTER_KIND, FullBackup, NodeSources, SetEncryption, SnapshotSource,
};
use kopsrun_cluster::RemoteHostError;
use kopsrun_cluster::machine::layout::{
    CONTROL_PLANE_SETTINGS, KUBESPRAY_SETTINGS, MACHINE_SETTINGS, NODE_SETTINGS,
};
use kopsrun_facts::backup_catalog::HistoryCheck;
use kopsrun_facts::certs::etcd_files::{self, EtcdFileScope};
use kopsrun_facts::cluster_identity;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::list_texts;

/// Options of `backup create`.
#[derive(Debug, Clone)]
pub struct CreateBackupOptions {
    pub hosts: Vec<String>,
    /// Files and directories to back up in addition to the usual ones.
    pub more: Vec<String>,
    pub seal: SetEncryption,
}

/// Takes a complete backup set. If nodes fail, the set names them and is partial.
pub async fn create(
    site: &ClusterSite,
    what: &CreateBackupOptions,
    check: HistoryCheck,
    sink: &dyn EventSink,
) -> Result<BackupSet, OperationError> {
    create_of_kind(site, what, CLUSTER_KIND, check, sink).await
}

/// Does the work of [`create`]. The name of the set begins with `kind`.
async fn create_of_kind(
    site: &ClusterSite,
    what: &CreateBackupOptions,
    kind: &str,
    check: HistoryCheck,
    sink: &dyn EventSink,
) -> Result<BackupSet, OperationError> {
    let (etcd, source) = snapshot::choose(site, check, sink).await?;
    let origin = SnapshotSource::Member {
        etcd: &etcd,
        source: &source,
    };
    let set = take_set_of_kind(site, what, kind, origin, sink).await?;
    cluster_identity::note_seen(site, &source, sink);
    Ok(set)
}

/// Takes a backup set with the snapshot from `origin` and the files of the hosts.
pub async fn take_set(
    site: &ClusterSite,
    what: &CreateBackupOptions,
    origin: SnapshotSource<'_>,
    sink: &dyn EventSink,
) -> Result<BackupSet, OperationError> {
    take_set_of_kind(site, what, CLUSTER_KIND, origin, sink).await
}

async fn take_set_of_kind(
    site: &ClusterSite,
    what: &CreateBackupOptions,
    kind: &str,
    origin: SnapshotSource<'_>,
    sink: &dyn EventSink,
) -> Result<BackupSet, OperationError> {
    let roles = site.roles();
    let (workers, servers): (Vec<&String>, Vec<&String>) =
        what.hosts.iter().partition(|host| roles(host).is_worker());
    let is_serving = matches!(origin, SnapshotSource::Member { .. });

    let usual = kopsrun_backup::PATHS
        .iter()
        .chain(NODE_SETTINGS)
        .chain(MACHINE_SETTINGS);
    let worker_paths: Vec<String> = usual
        .map(|&path| path.to_owned())
        .chain(what.more.iter().cloned())
        .collect();
    let mut paths = worker_paths.clone();
    paths.extend(CONTROL_PLANE_SETTINGS.iter().map(ToString::to_string));
    paths.extend(KUBESPRAY_SETTINGS.iter().map(ToString::to_string));

    let complete = FullBackup {
        kind,
        origin,
        paths: &paths,
        worker_paths: &worker_paths,
        roles: &roles,
        servers: read_sources(site, &servers, is_serving, sink).await,
        workers: Box::pin(read_sources(site, &workers, is_serving, sink)),
        seal: &what.seal,
    };
    let set = kopsrun_backup::take_complete(&site.backups, complete, sink).await?;
    store_copies::note_new_set(&site.places(), &set)?;
    Ok(set)
}

async fn read_sources(
    site: &ClusterSite,
    hosts: &[&String],
    is_serving: bool,
    sink: &dyn EventSink,
) -> NodeSources {
    let connected = join_all(hosts.iter().map(|host| site.host(host))).await;
    let remotes: Vec<_> = connected.iter().flatten().collect();
    let added = record::collect_files(site, &remotes, is_serving, sink).await;
    let scope = EtcdFileScope::CertificatesAndConfiguration;
    let etcd_files = etcd_files::list_for_backup(site, &remotes, scope).await;

    let connected = connected.into_iter().map(|result| {
        result.map_err(|why| {
            let OperationError { message, hints } = why.into();
            RemoteHostError {
                message,
                hints: list_texts(&hints),
            }
        })
    });
    NodeSources {
        nodes: hosts.iter().copied().cloned().zip(connected).collect(),
        etcd_files,
        added,
    }
}
