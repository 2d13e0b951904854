//! Backup sets as people compare them: how old, proven or not, and where they lie.

use jiff::Timestamp;
use kopsrun_backup::DrillVerification;
use kopsrun_backup::store::ListingDepth;
use kopsrun_facts::backup_catalog::{self, SetCatalog, SetCopies};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::wording::list_some;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::Mutex;

/// Stores are asked over the network, so what they said is good for a while.
const FRESH: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct BackupSummary {
    pub set: String,
    pub taken: Timestamp,
    pub nodes: usize,
    /// Of etcd; none in sets of certificates alone.
    pub revision: Option<i64>,
    pub keys: Option<u64>,
    /// Bytes of the snapshot.
    pub size: Option<u64>,
    /// Bytes of the whole set, as it is stored.
    pub stored_size: u64,
    pub encrypted: bool,
    /// The proof of a drill.
    pub verified: Option<DrillVerification>,
    /// True if it is verified, but no API server has read its Kubernetes objects.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub etcd_only: bool,
    /// True if its last restore drill has failed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
    /// `here`, and stores.
    pub places: Vec<String>,
    /// Nodes that are missing from it.
    pub missing: Vec<String>,
    /// True if it has Kubernetes objects, but not the files of a control-plane node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_control_plane: bool,
    #[serde(skip)]
    pub contents: BackupContents,
}

/// What the page of one set shows in addition.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct BackupContents {
    kubernetes_version: Option<String>,
    etcd_version: Option<String>,
    /// The etcd member that the snapshot is from.
    member: Option<String>,
    without_quorum: bool,
    /// Number of keys by resource.
    resources: BTreeMap<String, u64>,
    /// Node, files, bytes.
    archives: Vec<(String, usize, u64)>,
}

impl BackupSummary {
    fn new(copies: SetCopies<'_>) -> Self {
        let set = copies.set;
        let manifest = &set.manifest;
        let snapshot = manifest.snapshot.as_ref();
        let archives = manifest.nodes.iter();
        let archives = archives.map(|one| (one.node.clone(), one.files.len(), one.size));
        let verified = copies.verification;
        Self {
            contents: BackupContents {
                kubernetes_version: manifest.kubernetes_version.clone(),
                etcd_version: snapshot.map(|s| s.etcd_version.clone()),
                member: snapshot.map(|s| s.member.clone()),
                without_quorum: snapshot.is_some_and(|s| s.without_majority),
                resources: snapshot
                    .map(|s| s.summary.resources.clone())
                    .unwrap_or_default(),
                archives: archives.collect(),
            },
            set: manifest.set.clone(),
            taken: manifest.taken,
            nodes: manifest.nodes.len(),
            revision: snapshot.map(|s| s.summary.revision),
            keys: snapshot.map(|s| s.summary.keys),
            size: snapshot.map(|s| s.size),
            stored_size: manifest.stored.iter().map(|file| file.size).sum(),
            encrypted: manifest.encryption().is_some(),
            etcd_only: verified
                .as_ref()
                .is_some_and(|drill| set.lacks_api_check(drill)),
            verified,
            lacks_control_plane: manifest.lacks_control_plane(),
            has_failed: copies.failed.is_some(),
            places: copies.places.into_iter().map(str::to_owned).collect(),
            missing: manifest
                .missing
                .iter()
                .map(|node| node.node.clone())
                .collect(),
        }
    }
}

#[derive(Default)]
pub struct BackupList {
    /// The latest first, each once.
    pub sets: Vec<BackupSummary>,
    /// A sentence for each store that can't be listed, and for the sets that can't be used.
    pub unread: Vec<String>,
}

#[derive(Default)]
pub struct BackupCache(Mutex<Option<(SystemTime, Arc<BackupList>)>>);

impl BackupCache {
    pub async fn list(&self, site: &ClusterSite) -> Result<Arc<BackupList>, String> {
        let mut last = self.0.lock().await;
        let (places, began) = (&site.places(), SystemTime::now());
        // A set that was just taken is shown at once.
        let changed = site
            .backups
            .path
            .metadata()
            .and_then(|dir| dir.modified())
            .ok();
        if let Some((at, found)) = &*last
            && !places.stores.is_empty()
            && at.elapsed().is_ok_and(|age| age < FRESH)
            && changed < Some(*at)
        {
            return Ok(Arc::clone(found));
        }
        let (listings, closed) = backup_catalog::list_locations(places, ListingDepth::All)
            .await
            .map_err(|why| why.message)?;
        let catalog = SetCatalog::new(&listings, closed);
        let mut unread = catalog.describe_unread_stores();
        if !catalog.damaged.is_empty() {
            let names = list_some(&catalog.damaged);
            unread.push(format!(
                "these sets on the controller are damaged or not trusted: {names}"
            ));
        }

        let sets = backup_catalog::merge_listings(&listings).into_iter().rev();
        let sets = sets.map(BackupSummary::new).collect();
        let found = Arc::new(BackupList { sets, unread });
        *last = Some((began, Arc::clone(&found)));
        Ok(found)
    }
}
