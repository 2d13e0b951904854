//! Kubernetes objects out of a backup set. The drill's API server decodes and decrypts them, and reads etcd's history for what was deleted.

pub mod deleted;
pub(crate) mod manifest;
mod read;
pub(crate) mod select;

pub use select::ObjectSelection;

use super::drill::{DrillPrograms, place};
use super::drill_api_server::ApiServerDrill;
use super::drill_host::RestoredEtcd;
use super::inspect_backup;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{StepFailure, WaitControl};
use crate::facts::api_resources::ServedResource;
use kopsrun_backup::manifest::SnapshotManifest;
use kopsrun_backup::snapshot::history::{ObjectHistory, ObjectKey, read_history};
use kopsrun_backup::{BackupSet, PlainFile};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_journal::EventSink;
use read::SnapshotObjectReader;
use select::HistorySelector;
use serde_json::Value as Json;
use tokio_util::sync::CancellationToken;

pub(crate) const RECREATED: &str = "their controllers make them again";

/// Why an object was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ObjectRole {
    Named,
    /// It is in a namespace, of a definition, or has an owner that was asked for.
    Content,
    /// The namespace, the definition or the volume of another one. It is created if it is missing, and never overwritten.
    Required,
}

/// It has no `Debug`, because it may be a Secret.
pub(crate) struct SnapshotObject {
    pub(crate) key: ObjectKey,
    pub(crate) resource: ServedResource,
    pub(crate) revision: i64,
    pub(crate) role: ObjectRole,
    pub(crate) body: Json,
}

#[derive(Default)]
pub(crate) struct SelectedObjects {
    /// In the order of creation.
    pub(crate) objects: Vec<SnapshotObject>,
    /// Selected, but not read: [`RECREATED`].
    pub(crate) recreated: Vec<ObjectKey>,
    /// With the API server's reason.
    pub(crate) unreadable: Vec<(ObjectKey, String)>,
    /// Deleted in the same minutes, and not selected.
    pub(crate) other_deletions: Vec<ObjectKey>,
    /// The history also has an older object of the same name.
    pub(crate) deleted_twice: Vec<ObjectKey>,
}

struct OpenSnapshot {
    manifest: SnapshotManifest,
    file: PlainFile,
    history: ObjectHistory,
}

impl OpenSnapshot {
    async fn read(site: &ClusterSite, set: &BackupSet) -> Result<Self, StepFailure> {
        let (set, keys) = (set.clone(), site.backup_keys.clone());
        let read = move || {
            let file = inspect_backup::open(&set, &keys)?;
            let history =
                read_history(file.path()).map_err(|why| StepFailure::new(why.to_string()))?;
            Ok(Self {
                manifest: inspect_backup::require_snapshot(&set)?.clone(),
                file,
                history,
            })
        };
        tokio::task::spawn_blocking(read)
            .await
            .map_err(|why| StepFailure::new(why.to_string()))?
    }

    fn key_selector(&self) -> HistorySelector<'_> {
        HistorySelector {
            history: &self.history,
            end: self.manifest.summary.revision,
        }
    }
}

/// The objects of a set that could be restored, each with whether the live etcd lacks it. No value is read from there.
pub async fn list_objects(
    site: &ClusterSite,
    set: &BackupSet,
) -> Result<Vec<(ObjectKey, bool)>, StepFailure> {
    let live = crate::facts::etcd::status::open(site)
        .await?
        .0
        .list_key_revisions()
        .await?;
    let live =
        std::collections::BTreeSet::from_iter(live.keys().filter_map(|key| ObjectKey::parse(key)));
    let mut history = OpenSnapshot::read(site, set).await?.history;
    history.retain(|key, lifetimes| {
        lifetimes
            .iter()
            .any(|one| one.deleted.is_none() && !select::is_recreated(key, one))
    });
    Ok(history
        .keys()
        .map(|key| (key.clone(), !live.contains(key)))
        .collect())
}

/// A backup set, and what it takes to read its objects.
pub struct SetObjectSource<'a> {
    pub site: &'a ClusterSite,
    pub set: &'a BackupSet,
    pub programs: &'a DrillPrograms,
    pub sink: &'a dyn EventSink,
    pub stop: &'a CancellationToken,
}

impl SetObjectSource<'_> {
    pub(crate) async fn read_objects(
        &self,
        selection: &ObjectSelection,
    ) -> Result<SelectedObjects, StepFailure> {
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
            StepFailure::new(format!(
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
            .sort_by_cached_key(|one| (one.creation_stage(), one.key.clone()));
        Ok(found)
    }

    /// What `kubectl apply` takes, in the order of creation. Secrets are not masked.
    ///
    /// # Errors
    /// The set lacks a named object, no temporary API server can be started, or it can't read a selected object.
    pub async fn read_manifests(
        &self,
        selection: &ObjectSelection,
    ) -> Result<Vec<Json>, StepFailure> {
        let found = self.read_objects(selection).await?;
        if let Some((key, why)) = found.unreadable.first() {
            return Err(StepFailure::new(format!("{key} can't be read: {why}")));
        }
        let is_wanted = |one: &&SnapshotObject| {
            one.role == ObjectRole::Named
                || one.role == ObjectRole::Content && one.find_skip_reason().is_none()
        };
        Ok(found
            .objects
            .iter()
            .filter(is_wanted)
            .map(SnapshotObject::to_manifest)
            .collect())
    }
}
