//! Lists the backup sets on the controller and in the stores, and puts them in one order.

use crate::cluster_identity;
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_backup::manifest::{NodeArchive, SetManifest};
use kopsrun_backup::store::{self, BackupStore};
use kopsrun_backup::{
    BackupError, BackupSet, ClusterFingerprint, DrillVerification, KnownCluster, SetDirectory,
    SetListing, UnpackDirectory,
};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::BackupLocations;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::wording::list_some;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The backup sets in one location.
pub struct LocationListing {
    /// The store, or `None` for the controller's backup directory.
    pub store: Option<Arc<dyn BackupStore>>,
    pub found: SetListing,
    /// The temporary directory that holds the manifests downloaded from the store.
    _scratch: Option<UnpackDirectory>,
}

impl LocationListing {
    /// Returns the name of the store, or `here` for the controller.
    pub fn place(&self) -> &str {
        self.store.as_ref().map_or("here", |store| store.name())
    }
}

fn list_controller(directory: &SetDirectory) -> Result<LocationListing, OperationError> {
    Ok(LocationListing {
        store: None,
        found: kopsrun_backup::list(directory)?,
        _scratch: None,
    })
}

/// Lists the sets of each location, the controller's first. Also returns the stores' errors.
pub async fn list_locations(
    places: &BackupLocations,
) -> Result<(Vec<LocationListing>, Vec<OperationError>), OperationError> {
    let mut listings = vec![list_controller(&places.here)?];

    let looked = join_all(places.stores.iter().map(|store| async move {
        let scratch = UnpackDirectory::new(&places.here)?;
        let found = store::list_sets(store.as_ref(), &places.here, scratch.path()).await?;
        Ok::<_, BackupError>(LocationListing {
            store: Some(Arc::clone(store)),
            found,
            _scratch: Some(scratch),
        })
    }));

    let mut closed = Vec::new();
    for location_listing in looked.await {
        match location_listing {
            Ok(location_listing) => listings.push(location_listing),
            Err(why) => closed.push(why.into()),
        }
    }
    Ok((listings, closed))
}

/// Returns each set of the listings once, the oldest first. This order says which set is the newest,
/// wherever it is kept. Of several copies the first counts, so the controller's comes before a store's,
/// unless it lacks a file.
pub fn merge_listings(listings: &[LocationListing]) -> Vec<&BackupSet> {
    let mut sets = BTreeMap::new();
    for set in listings.iter().flat_map(|listing| &listing.found.sets) {
        let key = (set.manifest.taken, &set.manifest.set);
        let first = sets.entry(key).and_modify(|first: &mut &BackupSet| {
            if !first.is_whole() {
                *first = set;
            }
        });
        first.or_insert(set);
    }
    sets.into_values().collect()
}

/// A summary of the backup sets in some locations. The sets may belong to several clusters.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SetCatalog {
    /// The sets that have a snapshot and lack none of their files, the oldest first.
    sets: Vec<ListedSet>,
    /// The names of the sets on the controller whose manifest is unreadable or not trusted.
    pub damaged: Vec<String>,
    /// True if at least one store was listed.
    pub(crate) has_stores: bool,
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
}

impl SetCatalog {
    /// Lists the sets on the controller, without asking a store.
    pub fn read_controller(directory: &SetDirectory) -> Result<Self, OperationError> {
        Ok(Self::new(&[list_controller(directory)?], Vec::new()))
    }

    /// Lists the sets on the controller and in the stores.
    pub async fn read_all(places: &BackupLocations) -> Result<Self, OperationError> {
        let (listings, store_failures) = list_locations(places).await?;
        Ok(Self::new(&listings, store_failures))
    }

    fn new(listings: &[LocationListing], store_failures: Vec<OperationError>) -> Self {
        let sets = merge_listings(listings).into_iter();
        let on_controller = listings.iter().filter(|listing| listing.store.is_none());
        let damaged = on_controller.flat_map(|listing| &listing.found.damaged);
        let in_stores = listings.iter().filter(|listing| listing.store.is_some());
        let unusable = in_stores.flat_map(|listing| &listing.found.damaged);
        Self {
            sets: sets.filter_map(ListedSet::new).collect(),
            damaged: damaged.map(|(name, _)| name.clone()).collect(),
            has_stores: listings.iter().any(|listing| listing.store.is_some()),
            store_failures,
            unusable_in_stores: unusable.map(|(name, _)| name.clone()).collect(),
        }
    }

    /// Returns the hints about the sets in stores that can't be used, if there are any.
    pub fn describe_unusable_sets(&self) -> Vec<OperatorHint> {
        let mut hints = Vec::new();
        if !self.unusable_in_stores.is_empty() {
            hints.push(OperatorHint::from(format!(
            "these sets in stores are damaged, or signed with a key that this controller doesn't trust: {}",
            list_some(&self.unusable_in_stores)
        )));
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

    /// Returns the sets of `cluster`, the oldest first. `None` stands for a cluster that doesn't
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
    fn new(set: &BackupSet) -> Option<Self> {
        let snapshot = set.manifest.snapshot.as_ref()?;
        if !set.is_whole() {
            return None;
        }

        let verification = set.read_verification();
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
            verification,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_sets(place: &str, sets: &[(&str, i64)]) -> LocationListing {
        let build_set = |(name, second): &(&str, i64)| {
            let taken = Timestamp::from_second(*second).expect("a time");
            let manifest = serde_json::json!({
                "version": 1, "set": name, "taken": taken, "paths": [], "nodes": [],
            });
            BackupSet {
                dir: place.into(),
                manifest: serde_json::from_value(manifest).expect("a manifest"),
                directory: SetDirectory::in_state(place.as_ref()),
            }
        };
        LocationListing {
            store: None,
            found: SetListing {
                sets: sets.iter().map(build_set).collect(),
                damaged: Vec::new(),
            },
            _scratch: None,
        }
    }

    #[test]
    fn the_newest_set_may_be_in_a_store_and_the_first_copy_counts() {
        let listings = [
            list_sets("here", &[("b", 2)]),
            list_sets("store", &[("a", 1), ("b", 2), ("c", 3)]),
        ];

        let merged = merge_listings(&listings).into_iter();
        let merged: Vec<_> = merged
            .map(|set| format!("{}/{}", set.dir.display(), set.manifest.set))
            .collect();

        assert_eq!(merged, ["store/a", "here/b", "store/c"]);
    }
}
