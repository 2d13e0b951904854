//! Reads Kubernetes objects from a backup set. The temporary API server of the restore drill
//! decodes and decrypts them, and reads deleted objects from etcd's history.

pub mod deleted;
pub mod manifest;
mod read;
pub mod select;

pub use select::ObjectSelection;

use super::drill::{DrillPrograms, place};
use super::drill_api_server::ApiServerDrill;
use super::drill_host::RestoredEtcd;
use super::inspect_backup;
use kopsrun_backup::manifest::SnapshotManifest;
use kopsrun_backup::snapshot::history::{ObjectHistory, ObjectKey, read_history};
use kopsrun_backup::{BackupSet, PlainFile};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::api_resources::ServedResource;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, WaitControl};
use read::SnapshotObjectReader;
use select::HistorySelector;
use serde_json::Value as Json;
use std::collections::BTreeSet;
use tokio_util::sync::CancellationToken;

pub const RECREATED: &str = "their controllers make them again";

/// The reason why an object was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectRole {
    Named,
    /// The object belongs to a selected namespace, CustomResourceDefinition or owner.
    Content,
    /// The namespace, CustomResourceDefinition or volume of another object. It is created if it is
    /// missing, and never overwritten.
    Required,
}

/// An object that was read from a snapshot. The type has no `Debug`, because it may be a Secret.
#[derive(Clone)]
pub struct SnapshotObject {
    pub key: ObjectKey,
    pub resource: ServedResource,
    pub revision: i64,
    pub role: ObjectRole,
    pub body: Json,
}

#[derive(Default)]
pub struct SelectedObjects {
    /// The objects that were read, in the order in which they must be created.
    pub objects: Vec<SnapshotObject>,
    /// Objects that were selected but not read, because their controllers create them again.
    pub recreated: Vec<ObjectKey>,
    /// Objects that could not be read, each with the API server's reason.
    pub unreadable: Vec<(ObjectKey, String)>,
    /// Objects that were deleted in the same minutes, but were not selected.
    pub other_deletions: Vec<ObjectKey>,
    /// Objects that were selected because they were deleted right before their namespace.
    pub deleted_earlier: Vec<ObjectKey>,
    /// Objects for which the history also has an older object of the same name.
    pub deleted_twice: Vec<ObjectKey>,
}

struct OpenSnapshot {
    manifest: SnapshotManifest,
    file: PlainFile,
    history: ObjectHistory,
}

impl OpenSnapshot {
    async fn read(site: &ClusterSite, set: &BackupSet) -> Result<Self, OperationError> {
        let set = set.clone();
        let keys = site.backup_keys.clone();
        let read = move || {
            let file = inspect_backup::open(&set, &keys)?;
            let history =
                read_history(file.path()).map_err(|why| OperationError::new(why.to_string()))?;
            Ok(Self {
                manifest: inspect_backup::require_snapshot(&set)?.clone(),
                file,
                history,
            })
        };
        tokio::task::spawn_blocking(read)
            .await
            .map_err(|why| OperationError::new(why.to_string()))?
    }

    fn key_selector(&self) -> HistorySelector<'_> {
        HistorySelector {
            history: &self.history,
            end: self.manifest.summary.revision,
        }
    }
}

/// Lists the objects of a backup set that could be restored, each with true if the live etcd lacks
/// it. Reads only keys from the live etcd, no values.
pub async fn list_objects(
    site: &ClusterSite,
    set: &BackupSet,
) -> Result<Vec<(ObjectKey, bool)>, OperationError> {
    let live = kopsrun_facts::etcd::status::open(site)
        .await?
        .0
        .list_key_revisions()
        .await?;
    let live: BTreeSet<_> = live
        .keys()
        .filter_map(|key| ObjectKey::parse(key))
        .collect();

    let mut history = OpenSnapshot::read(site, set).await?.history;
    history.retain(|key, lifetimes| {
        lifetimes
            .iter()
            .any(|lifetime| lifetime.deleted.is_none() && !select::is_recreated(key, lifetime))
    });
    Ok(history
        .keys()
        .map(|key| (key.clone(), !live.contains(key)))
        .collect())
}

/// A backup set, and everything that is needed to read its objects.
pub struct SetObjectSource<'a> {
    pub site: &'a ClusterSite,
    pub set: &'a BackupSet,
    pub programs: &'a DrillPrograms,
    pub sink: &'a dyn EventSink,
    pub stop: &'a CancellationToken,
}

impl SetObjectSource<'_> {
    pub async fn read_objects(
        &self,
        selection: &ObjectSelection,
    ) -> Result<SelectedObjects, OperationError> {
        let Self {
            site,
            set,
            programs,
            sink,
            stop,
        } = *self;

        let snapshot = OpenSnapshot::read(site, set).await?;
        let version = ReleaseVersion::parse(&snapshot.manifest.etcd_version).unwrap_or_default();
        let place = place(site, version, programs, None, sink).await?;
        let etcd = RestoredEtcd::start(site, place, snapshot.file.path(), sink).await;
        let etcd = etcd.map_err(|why| {
            OperationError::new(format!(
                "no temporary etcd starts from the backup set: {why}"
            ))
        })?;

        let server = ApiServerDrill {
            site,
            set,
            snapshot: &snapshot.manifest,
            file: snapshot.file.path(),
            programs,
            sink,
            stop,
        };
        let selector = &snapshot.key_selector();
        let read = |kube, _| async move {
            let reader = SnapshotObjectReader::open(
                kube,
                selector,
                WaitControl {
                    sink,
                    stop: Some(stop),
                },
            )
            .await?;
            Box::pin(reader.read_selection(selection)).await
        };
        let found = Box::pin(server.read_with(&etcd, &read)).await;
        etcd.stop().await;

        let mut found = found?;
        found
            .objects
            .sort_by_cached_key(|object| (object.creation_stage(), object.key.clone()));
        Ok(found)
    }

    /// Returns the manifests for `kubectl apply`, in the order of creation. Secrets are not masked.
    ///
    /// # Errors
    /// The set lacks a named object, or the temporary API server can't be started or can't read a
    /// selected object.
    pub async fn read_manifests(
        &self,
        selection: &ObjectSelection,
    ) -> Result<Vec<Json>, OperationError> {
        let found = self.read_objects(selection).await?;
        if let Some((key, why)) = found.unreadable.first() {
            return Err(OperationError::new(format!("{key} can't be read: {why}")));
        }

        let is_wanted = |object: &&SnapshotObject| {
            object.role == ObjectRole::Named
                || object.role == ObjectRole::Content && object.find_skip_reason().is_none()
        };
        Ok(found
            .objects
            .iter()
            .filter(is_wanted)
            .map(SnapshotObject::to_manifest)
            .collect())
    }
}
