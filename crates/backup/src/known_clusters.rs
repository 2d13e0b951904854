//! The last known state of each cluster, kept in the state directory. After a disaster, a backup
//! can be compared only with this record.

use super::backup_set::private_dir;
use super::error::BackupError;
use super::fingerprint::ClusterFingerprint;
use super::set_directory::SetDirectory;
use jiff::Timestamp;
use kopsrun_cluster::etcd::data_witness::DataWitness;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;

const FILE: &str = ".seen.json";

/// The last known state of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct KnownCluster {
    pub at: Timestamp,
    pub fingerprint: ClusterFingerprint,
    /// The etcd cluster ids that the cluster had before restores.
    #[serde(default)]
    pub earlier: BTreeSet<String>,
    pub revision: i64,
    pub raft_index: u64,
    /// The version of etcd, or empty if it is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub etcd_version: String,
    /// Tells the cluster's data from that of an etcd which has started empty with the same id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<DataWitness>,
    /// True if the data may be that of an emptied or replaced etcd: a store was not asked, and may
    /// have a set that shows it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unchecked: bool,
}

impl From<ClusterFingerprint> for KnownCluster {
    /// Returns a cluster of which nothing but its fingerprint is known.
    fn from(fingerprint: ClusterFingerprint) -> Self {
        Self {
            fingerprint,
            ..Self::default()
        }
    }
}

impl KnownCluster {
    pub fn matches_fingerprint(&self, print: &ClusterFingerprint) -> bool {
        print.compare(&self.fingerprint, &self.earlier) == crate::FingerprintMatch::Same
    }

    /// Returns whether the cluster's etcd has this id now, or had it before a restore.
    pub fn had_cluster_id(&self, id: u64) -> bool {
        let id = format!("{id:x}");
        self.fingerprint.etcd_cluster_id == id || self.earlier.contains(&id)
    }
}

/// Maps each inventory on this controller to the last known state of its cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct KnownClusters(pub BTreeMap<String, KnownCluster>);

impl KnownClusters {
    /// Reads the records from the state directory. Returns no records if the file doesn't exist.
    ///
    /// # Errors
    /// The file exists, but can't be read or parsed.
    pub fn read(directory: &SetDirectory) -> Result<Self, BackupError> {
        let path = directory.private().join(FILE);
        match fs::read(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(e) => Err(BackupError::io(&path)(e)),
            Ok(text) => serde_json::from_slice(&text).map_err(|e| BackupError::Damaged {
                path,
                reason: e.to_string(),
            }),
        }
    }

    /// Merges `now` with the earlier records of the same cluster, from any inventory.
    pub fn with_history(&self, mut now: KnownCluster) -> KnownCluster {
        for before in self.0.values() {
            // Skip other clusters. A cluster that was restored elsewhere from a backup is not part
            // of the history of the original cluster.
            if !before.matches_fingerprint(&now.fingerprint)
                || before.earlier.contains(&now.fingerprint.etcd_cluster_id)
            {
                continue;
            }
            now.is_unchecked &= before.is_unchecked;
            now.earlier.extend(before.earlier.iter().cloned());
            if before.fingerprint.etcd_cluster_id == now.fingerprint.etcd_cluster_id {
                now.revision = now.revision.max(before.revision);
                now.raft_index = now.raft_index.max(before.raft_index);
                now.witness = now.witness.or_else(|| before.witness.clone());
            } else {
                now.earlier
                    .insert(before.fingerprint.etcd_cluster_id.clone());
            }
        }
        now
    }

    /// Records the current state of this inventory's cluster.
    pub fn note(&mut self, inventory: &str, mut now: KnownCluster) {
        // A UID that can't be read now, for example without quorum, stays known.
        if now.fingerprint.kube_system_uid.is_none() {
            let records = self.0.values();
            let same = records.filter(|before| before.matches_fingerprint(&now.fingerprint));
            let newest = same.max_by_key(|before| before.at);
            let uid = newest.and_then(|before| before.fingerprint.kube_system_uid.clone());
            now.fingerprint.kube_system_uid = uid;
        }
        self.0.insert(inventory.to_owned(), self.with_history(now));
    }

    /// Writes the records to the state directory.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn write(&self, directory: &SetDirectory) -> Result<(), BackupError> {
        let root = directory.private();
        private_dir(root)?;
        let text = serde_json::to_vec_pretty(self).unwrap_or_default();
        let path = root.join(FILE);
        host::files::put(&path, &text, 0o600).map_err(BackupError::io(&path))
    }
}
