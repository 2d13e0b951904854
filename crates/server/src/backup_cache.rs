//! Backup sets as people compare them: how old, proven or not, and where they lie.

use jiff::Timestamp;
use kopsrun_backup::{BackupSet, DrillVerification};
use kopsrun_facts::backup_catalog;
use kopsrun_step_engine::cluster_site::ClusterSite;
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
    fn new(set: &BackupSet, place: &str) -> Self {
        let manifest = &set.manifest;
        let snapshot = manifest.snapshot.as_ref();
        let archives = manifest.nodes.iter();
        let archives = archives.map(|one| (one.node.clone(), one.files.len(), one.size));
        let verified = set.read_verification();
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
            places: vec![place.to_owned()],
            missing: manifest
                .missing
                .iter()
                .map(|node| node.node.clone())
                .collect(),
        }
    }
}

#[derive(Default)]
pub struct BackupCache(Mutex<Option<(SystemTime, Arc<Vec<BackupSummary>>)>>);

impl BackupCache {
    /// The latest first, each once.
    pub async fn list(&self, site: &ClusterSite) -> Result<Arc<Vec<BackupSummary>>, String> {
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
        let (listings, closed) = backup_catalog::list_locations(places)
            .await
            .map_err(|why| why.message)?;
        for why in closed {
            tracing::warn!("cannot list a backup store: {}", why.message);
        }
        let mut found: Vec<BackupSummary> = Vec::new();
        for backup_cache in &listings {
            for set in &backup_cache.found.sets {
                let backup = BackupSummary::new(set, backup_cache.place());
                let same = |other: &&mut BackupSummary| {
                    (&other.set, other.taken) == (&backup.set, backup.taken)
                };
                match found.iter_mut().find(same) {
                    Some(known) => {
                        known.places.extend(backup.places);
                        if known.verified.is_none() {
                            known.verified = backup.verified;
                            known.etcd_only = backup.etcd_only;
                        }
                    }
                    None => found.push(backup),
                }
            }
        }
        found.sort_by_key(|backup| std::cmp::Reverse(backup.taken));
        let found = Arc::new(found);
        *last = Some((began, Arc::clone(&found)));
        Ok(found)
    }
}
