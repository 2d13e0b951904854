//! The facts about backup sets.

use super::{ClusterState, PlanResult};
use kopsrun_backup::snapshot::objects::{ResourceDifference, count_encrypted, diff_revisions};
use kopsrun_backup::store::{self, ListingDepth};
use kopsrun_backup::{ArchivedHost, BackupSet, KnownCluster, PlainFile, ProviderKey, SetListing};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_facts::backup_catalog::{self, SetCatalog};
use kopsrun_facts::encryption::EncryptionFile;
use kopsrun_facts::etcd::etcd_service::EtcdService;
use kopsrun_facts::etcd::{connect_all, status};
use kopsrun_facts::{cluster_identity, recent_backup};
use kopsrun_step_engine::OperationError;
use kopsrun_tools::backup::{backup_locations, read_set_encryption, snapshot};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The time limit for listing the keys of etcd. A restore must not wait long for a mere note.
const KEY_LIST_LIMIT: Duration = Duration::from_secs(15);

impl ClusterState {
    /// Returns the backup sets on the controller.
    pub fn controller_sets(&self) -> PlanResult<&SetCatalog> {
        self.observe(&["backup_sets", "controller"], async |reader| {
            SetCatalog::read_controller(&reader.site.backups)
        })
    }

    /// Returns the backup sets on the controller and in the stores.
    pub fn all_sets(&self) -> PlanResult<&SetCatalog> {
        self.observe(&["backup_sets", "all"], async |reader| {
            SetCatalog::read_all(&reader.site.places()).await
        })
    }

    /// Returns the newest backup sets of this cluster, on the controller and in the stores. That is
    /// enough for a report, but not to choose data.
    pub fn newest_sets(&self) -> PlanResult<&SetCatalog> {
        // A recording has only the whole catalogue.
        if self.is_recorded() {
            return self.all_sets();
        }
        let cluster = self.expected_cluster()?.cloned();
        self.observe_secret(&["backup_sets", "newest"], async move |reader| {
            SetCatalog::read_newest(&reader.site.places(), cluster.as_ref()).await
        })
    }

    /// Returns the LOST notes for a restore of `set`: the cluster's newer sets, and all that can't be read.
    pub fn describe_newer_sets(
        &self,
        set: &BackupSet,
        known: Option<&KnownCluster>,
    ) -> PlanResult<Vec<String>> {
        let catalog = self.all_sets()?;
        let print = cluster_identity::find_fingerprint(set);
        let sets = catalog.list_history(known, print.as_slice());
        Ok(catalog.describe_newer_data(&sets, set.manifest.revision()))
    }

    /// Returns why no intact copy of the set can be had, or `None` if the controller has one now.
    /// A report doesn't read the files of sets, and so finds no damage.
    pub fn set_damage(&self, name: &str) -> PlanResult<Option<&str>> {
        let key = ["set_damage", name];
        if self.is_for_report() && !self.has_fact(&key) {
            return Ok(None);
        }
        let name = name.to_owned();
        self.observe_secret(&key, async move |reader| {
            backup_catalog::find_damage(&reader.site.places(), &name, reader.require_run()?).await
        })
        .map(Option::as_deref)
    }

    /// Returns the name of a verified backup set of this cluster that is not older than `limit`,
    /// or refuses.
    pub fn require_recent_backup(&self, limit: Duration) -> PlanResult<String> {
        let on_controller = self.controller_sets();
        let cluster = self.expected_cluster()?;
        let find_recent = |catalog: &SetCatalog| -> Result<String, OperationError> {
            recent_backup::require_recent(catalog, cluster, limit, self.now())
        };

        // A store that is slow or down must not delay an operation that doesn't need it.
        if let Ok(set) = find_recent(on_controller?) {
            return Ok(set);
        }
        Ok(find_recent(self.newest_sets()?)?)
    }

    /// Returns the backup set of this name, or refuses if there is none. A set that is only in a
    /// store is downloaded to the controller.
    pub fn backup_set(&self, name: &str) -> PlanResult<&BackupSet> {
        let wanted = name.to_owned();
        let set = self.observe_secret(&["backup_set", name], async move |reader| {
            backup_catalog::find_set(&reader.site.places(), &wanted, reader.require_run()?).await
        })?;
        let set = set.as_ref();
        Ok(set.ok_or_else(|| backup_locations::describe_missing_set(name))?)
    }
}

/// The facts that a restore of etcd takes from a set.
impl ClusterState {
    /// Returns the set of this name, or `None` if it is not on the controller. Downloads nothing.
    /// The recorded [`Self::controller_sets`] has only a summary of each set.
    pub fn controller_set(&self, name: &str) -> PlanResult<Option<&BackupSet>> {
        let wanted = name.to_owned();
        self.observe_secret(&["controller_set", name], async move |reader| {
            let depth = ListingDepth::Named(&wanted);
            let SetListing { mut sets, damaged } =
                store::list_controller_sets(&reader.site.backups, depth).await?;
            if let Some((_, error)) = damaged.first() {
                return Err(OperationError::new(format!(
                    "{wanted} can't be restored: {error}"
                )));
            }
            Ok(sets.pop())
        })
        .map(Option::as_ref)
    }

    /// Returns the decrypted snapshot of the set. It can be read only if every file of the set
    /// matches the manifest.
    pub fn verified_snapshot(&self, set: &BackupSet) -> PlanResult<&Arc<PlainFile>> {
        let key = ["verified_snapshot", &set.manifest.set];
        let set = set.clone();
        self.observe_secret(&key, async move |reader| {
            let keys = reader.site.backup_keys.clone();
            let opened =
                tokio::task::spawn_blocking(move || snapshot::verify_and_open(&set, &keys));
            let opened = opened
                .await
                .map_err(|why| OperationError::new(why.to_string()))?;
            Ok(Arc::new(opened?))
        })
    }

    /// Returns the number of objects in the snapshot that are encrypted with each key.
    pub fn snapshot_keys(&self, set: &BackupSet) -> PlanResult<&BTreeMap<ProviderKey, u64>> {
        let file = Arc::clone(self.verified_snapshot(set)?);
        self.observe_secret(&["snapshot_keys", &set.manifest.set], async move |_| {
            count_encrypted(file.path()).map_err(|why| OperationError::new(why.to_string()))
        })
    }

    /// Returns the keys that were written or deleted since the set, by resource. It asks etcd
    /// through the reachable `hosts`, and reads no values.
    pub fn keys_changed_since(
        &self,
        set: &BackupSet,
        hosts: &[String],
    ) -> PlanResult<&BTreeMap<String, ResourceDifference>> {
        let file = Arc::clone(self.verified_snapshot(set)?);
        let key = ["keys_changed_since", &set.manifest.set, &hosts.join(" ")];
        let hosts = hosts.to_vec();
        self.observe_secret(&key, async move |reader| {
            let list_keys = Box::pin(async {
                let remotes = connect_all(&reader.site, &hosts).await?;
                let etcd = status::open_through(&remotes).await?;
                Ok::<_, OperationError>(etcd.list_key_revisions().await?)
            });
            let now = tokio::time::timeout(KEY_LIST_LIMIT, list_keys).await;
            let now =
                now.map_err(|_| OperationError::new("etcd has not listed its keys in time"))??;

            let compare = move || diff_revisions(file.path(), now).map_err(|why| why.to_string());
            let differences = tokio::task::spawn_blocking(compare).await;
            let differences = differences.map_err(|why| OperationError::new(why.to_string()))?;
            differences.map_err(OperationError::new)
        })
    }

    /// Returns the encryption configuration in the set, or `None` if it has no valid one.
    pub fn archived_encryption(&self, set: &BackupSet) -> PlanResult<Option<&EncryptionFile>> {
        let key = ["archived_encryption", &set.manifest.set];
        let set = set.clone();
        self.observe_secret(&key, async move |reader| {
            let text = read_set_encryption(&reader.site, &set).await?;
            Ok(text.and_then(|text| EncryptionFile::parse(text.expose())))
        })
        .map(Option::as_ref)
    }

    /// Returns the text of a file in the host's archive, or `None` if the archive doesn't have it.
    pub fn archived_text(
        &self,
        set: &BackupSet,
        host: &str,
        path: &str,
    ) -> PlanResult<Option<&str>> {
        let key = ["archived_text", &set.manifest.set, host, path];
        let set = set.clone();
        let host = host.to_owned();
        let path = path.to_owned();
        self.observe_secret(&key, async move |reader| {
            let archive = ArchivedHost::open(&set, &host, &reader.site.backup_keys)?;
            let content = archive.read(&path).await;
            let content = content.map_err(|error| OperationError::from_host_io(&host, error))?;
            Ok(content.map(|bytes| String::from_utf8_lossy(bytes.expose()).into_owned()))
        })
        .map(Option::as_deref)
    }

    /// Returns the etcd service that the host had when the set was taken. Returns `None` if the set
    /// doesn't have the host as an etcd member.
    pub fn archived_etcd_service(
        &self,
        set: &BackupSet,
        host: &str,
    ) -> PlanResult<Option<&EtcdService>> {
        if set.manifest.member_archive(host).is_none() {
            return Ok(None);
        }

        let key = ["archived_etcd_service", &set.manifest.set, host];
        let set = set.clone();
        let host = host.to_owned();
        self.observe_secret(&key, async move |reader| {
            let archive = ArchivedHost::open(&set, &host, &reader.site.backup_keys)?;
            EtcdService::read(&archive).await
        })
        .map(Option::as_ref)
    }
}
