//! The catalogue of backup sets: the one answer to which sets exist, where, and in which state.
//! A location or a set that can't be read is part of that answer.

mod known_data;
mod last_seen;
mod locations;
mod newer_data;

pub use known_data::{HistoryCheck, check_known_data, describe_lost_data};
pub use last_seen::find_last_seen;
pub use locations::{
    LocationListing, SetCopies, find_damage, find_set, list_locations, merge_listings,
};

use crate::cluster_identity;
use jiff::Timestamp;
use kopsrun_backup::manifest::{NodeArchive, SetManifest};
use kopsrun_backup::store::ListingDepth;
use kopsrun_backup::{
    BackupSet, ClusterFingerprint, DrillVerification, KnownCluster, SetDirectory, find_stamp,
};
use kopsrun_cluster::etcd::data_witness::DataWitness;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::BackupLocations;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::wording::list_some;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A summary of the backup sets in some locations. The sets may belong to several clusters.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SetCatalog {
    /// The sets that have a snapshot and lack none of their files, the oldest first.
    sets: Vec<ListedSet>,
    /// The names of the sets on the controller that lack a file, or whose manifest is unreadable or
    /// not trusted.
    pub damaged: Vec<String>,
    /// True if at least one store was listed.
    pub has_stores: bool,
    /// The failures of the stores that could not be listed. They are not recorded, because they may
    /// quote a login.
    #[serde(skip)]
    pub store_failures: Vec<OperationError>,
    /// The names of the sets in stores that are damaged or not trusted. They are not recorded.
    #[serde(skip)]
    pub unusable_in_stores: Vec<String>,
}

/// A backup set in a [`SetCatalog`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ListedSet {
    pub name: String,
    pub taken: Timestamp,
    pub cluster: ClusterFingerprint,
    /// The etcd cluster ID of the snapshot, in hexadecimal.
    pub cluster_id: String,
    /// The revision of the snapshot.
    pub revision: i64,
    /// The result of the restore drill, or `None` if the set is not verified.
    pub verification: Option<DrillVerification>,
    /// True if the last restore drill has failed.
    #[serde(default)]
    pub has_failed: bool,
    /// True if the backup was meant to have the control plane's files and keys, and lacks them.
    #[serde(default)]
    pub lacks_essentials: bool,
    /// True if the set is verified, but no API server has read its Kubernetes objects.
    pub lacks_api_check: bool,
    /// True if the set has Kubernetes objects, but not the files of a control-plane node.
    #[serde(default)]
    pub lacks_control_plane: bool,
    /// True if the set has all that a new control plane with stacked etcd needs.
    #[serde(default)]
    pub has_stacked_control_plane: bool,
    /// True if the set has all files of a control plane in static pods, and etcd is none of them.
    #[serde(default)]
    pub has_external_etcd: bool,
    /// True if a control-plane node has its keys where kubespray puts them.
    #[serde(default)]
    pub is_of_kubespray: bool,
    /// The hosts whose files could not be saved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_hosts: Vec<String>,
    /// The version of the API servers, or `None` if the set doesn't record it.
    #[serde(default)]
    pub kubernetes_version: Option<String>,
    /// True if the set has no files of any host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_only_snapshot: bool,
    /// True if the data was not compared with the earlier sets in all stores.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unchecked: bool,
    /// Tells the set's data from that of an emptied etcd. It is not recorded.
    #[serde(skip)]
    pub witness: Option<DataWitness>,
}

impl SetCatalog {
    /// Lists the sets on the controller, without asking a store.
    pub fn read_controller(directory: &SetDirectory) -> Result<Self, OperationError> {
        let listing = LocationListing::on_controller(kopsrun_backup::list(directory)?);
        Ok(Self::new(&[listing], Vec::new()))
    }

    /// Lists the sets on the controller and in the stores.
    pub async fn read_all(places: &BackupLocations) -> Result<Self, OperationError> {
        let (listings, store_failures) = list_locations(places, ListingDepth::All).await?;
        Ok(Self::new(&listings, store_failures))
    }

    /// Lists the newest sets and the newest verified sets of `cluster`, on the controller and in the
    /// stores. Its cost doesn't grow with the number of sets.
    pub async fn read_newest(
        places: &BackupLocations,
        cluster: Option<&KnownCluster>,
    ) -> Result<Self, OperationError> {
        let is_wanted = |set: &BackupSet| {
            cluster.is_none_or(|cluster| cluster_identity::check_same_cluster(set, cluster).is_ok())
        };
        let depth = ListingDepth::Newest(&is_wanted);
        let (listings, store_failures) = list_locations(places, depth).await?;
        Ok(Self::new(&listings, store_failures))
    }

    pub fn new(listings: &[LocationListing], store_failures: Vec<OperationError>) -> Self {
        let mut catalog = Self {
            sets: (merge_listings(listings).into_iter())
                .filter_map(ListedSet::new)
                .collect(),
            store_failures,
            ..Self::default()
        };

        for listing in listings {
            let damaged = listing.found.damaged.iter().map(|(name, _)| name.clone());
            if listing.store.is_some() {
                catalog.has_stores = true;
                catalog.unusable_in_stores.extend(damaged);
            } else {
                let broken = listing.found.sets.iter().filter(|set| !set.is_whole());
                let broken = broken.map(|set| set.manifest.set.clone());
                catalog.damaged.extend(damaged.chain(broken));
            }
        }
        catalog
    }

    /// Returns the names of the sets of which every copy is damaged or not trusted, the newest first.
    /// Their cluster is unknown.
    pub fn list_unusable_sets(&self) -> Vec<&String> {
        let usable: BTreeSet<_> = self.sets.iter().map(|set| &set.name).collect();
        let all: BTreeSet<_> = (self.damaged.iter().chain(&self.unusable_in_stores)).collect();
        let mut names: Vec<_> = all.difference(&usable).copied().collect();
        names.sort_by_key(|name| std::cmp::Reverse(find_stamp(name)));
        names
    }

    /// Returns a sentence for each store that can't be listed, and one for the sets in stores that
    /// can't be used. All may hide newer backups.
    pub fn describe_unread_stores(&self) -> Vec<String> {
        let failures = self.store_failures.iter();
        let mut sentences: Vec<_> = failures
            .map(|why| format!("a store can't be listed: {}", why.message))
            .collect();

        let mut names = self.list_unusable_sets();
        names.retain(|name| self.unusable_in_stores.contains(name));
        if !names.is_empty() {
            sentences.push(format!(
                "these sets in stores are damaged, or signed with a key that this controller doesn't trust: {}",
                list_some(names)
            ));
        }
        sentences
    }

    /// Returns the sentences of [`Self::describe_unread_stores`], and how to trust another controller.
    pub fn advise_on_stores(&self) -> Vec<OperatorHint> {
        let sentences = self.describe_unread_stores().into_iter();
        let mut hints: Vec<_> = sentences.map(OperatorHint::from).collect();
        if hints.len() > self.store_failures.len() {
            hints.push(suggest_command(
                "trust the old controller's key, with the fingerprint from your own notes",
                "kopsrun backup trust KEY",
            ));
        }
        hints
    }

    /// Returns true if the set of this name has passed a restore drill.
    pub fn is_verified(&self, name: &str) -> bool {
        let mut sets = self.sets.iter();
        sets.any(|set| set.name == name && set.verification.is_some())
    }

    /// Returns the sets of all clusters that were taken after `time`, the oldest first.
    pub fn list_later_sets(&self, time: Timestamp) -> Vec<&ListedSet> {
        self.sets.iter().filter(|set| set.taken > time).collect()
    }

    /// Returns the sets that can be restored on `cluster` as it is, the oldest first. To compare data,
    /// use [`Self::list_history`]. `None` stands for a cluster that doesn't
    /// answer and that this controller has never seen. It has no sets.
    pub fn list_sets_of(&self, cluster: Option<&KnownCluster>) -> Vec<&ListedSet> {
        let Some(cluster) = cluster else {
            return Vec::new();
        };
        let sets = self.sets.iter();
        sets.filter(|set| cluster.matches_fingerprint(&set.cluster))
            .collect()
    }
}

/// Returns true if the node ran the API server as a static pod, but not etcd.
pub fn uses_external_etcd(node: &NodeArchive) -> bool {
    node.has_static_pod("kube-apiserver") && !node.has_static_pod("etcd")
}

fn has_external_etcd(manifest: &SetManifest) -> bool {
    let archives = manifest.control_planes(&[]);
    archives.iter().any(|node| uses_external_etcd(node))
        && !manifest.has_stacked_control_plane()
        && manifest.has_kubernetes()
        && manifest.is_complete()
}

impl ListedSet {
    /// Returns `None` if the set has no snapshot, or lacks one of its files.
    fn new(copies: SetCopies<'_>) -> Option<Self> {
        let SetCopies {
            set, verification, ..
        } = copies;
        let snapshot = set.manifest.snapshot.as_ref()?;
        if !set.is_whole() {
            return None;
        }

        let archives = set.manifest.control_planes(&[]);
        let missing = set.manifest.missing.iter();
        Some(Self {
            name: set.manifest.set.clone(),
            taken: set.manifest.taken,
            cluster: cluster_identity::find_fingerprint(set)?,
            cluster_id: snapshot.cluster_id.clone(),
            revision: snapshot.summary.revision,
            has_stacked_control_plane: set.manifest.has_stacked_control_plane(),
            is_of_kubespray: archives.iter().any(|node| node.is_of_kubespray()),
            missing_hosts: missing.map(|missing| missing.node.clone()).collect(),
            has_external_etcd: has_external_etcd(&set.manifest),
            kubernetes_version: set.manifest.kubernetes_version.clone(),
            lacks_api_check: verification
                .as_ref()
                .is_some_and(|verification| set.lacks_api_check(verification)),
            lacks_control_plane: set.manifest.lacks_control_plane(),
            lacks_essentials: set.manifest.lacks_essentials(),
            has_only_snapshot: set.manifest.nodes.is_empty(),
            is_unchecked: snapshot.is_unchecked,
            witness: snapshot.witness.clone(),
            has_failed: copies.failed.is_some(),
            verification,
        })
    }
}
