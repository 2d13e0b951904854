//! Finds every copy of the backup sets, on the controller and in the stores, and fetches a set from
//! wherever it is intact.

use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_backup::store::{self, BackupStore, ListingDepth};
use kopsrun_backup::{BackupError, BackupSet, DrillVerification, SetListing, UnpackDirectory};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::BackupLocations;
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
    pub(super) fn on_controller(found: SetListing) -> Self {
        Self {
            store: None,
            found,
            _scratch: None,
        }
    }

    /// Returns the name of the store, or `here` for the controller.
    pub fn place(&self) -> &str {
        self.store.as_ref().map_or("here", |store| store.name())
    }
}

/// Lists the sets of each location, the controller's first. Also returns the stores' errors.
pub async fn list_locations(
    places: &BackupLocations,
    depth: ListingDepth<'_>,
) -> Result<(Vec<LocationListing>, Vec<OperationError>), OperationError> {
    let found = store::list_controller_sets(&places.here, depth).await?;
    let mut listings = vec![LocationListing::on_controller(found)];

    let looked = join_all(places.stores.iter().map(|store| async move {
        let scratch = UnpackDirectory::new(&places.here)?;
        let found = store::list_sets(store.as_ref(), &places.here, scratch.path(), depth).await?;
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

/// All copies of one backup set.
pub struct SetCopies<'a> {
    /// The first copy that lacks no file, or else the last one.
    pub set: &'a BackupSet,
    pub places: Vec<&'a str>,
    /// The result of the last restore drill of any copy, if that drill has succeeded.
    pub verification: Option<DrillVerification>,
    /// The time of the last restore drill of any copy, if that drill has failed.
    pub failed: Option<Timestamp>,
}

impl<'a> SetCopies<'a> {
    fn add(&mut self, set: &'a BackupSet, place: &'a str) {
        if !self.set.is_whole() {
            self.set = set;
        }
        self.places.push(place);

        let verifications = [self.verification.take(), set.read_verification()];
        let verification = verifications.into_iter().flatten().max_by_key(|one| one.at);
        self.failed = self.failed.max(set.read_failure());
        if verification.as_ref().map(|one| one.at) > self.failed {
            self.verification = verification;
            self.failed = None;
        }
    }
}

/// Returns each set of the listings once, the oldest first.
pub fn merge_listings(listings: &[LocationListing]) -> Vec<SetCopies<'_>> {
    let mut sets = BTreeMap::new();
    for listing in listings {
        for set in &listing.found.sets {
            let key = (set.manifest.taken, &set.manifest.set);
            let copies = sets.entry(key).or_insert_with(|| SetCopies {
                set,
                places: Vec::new(),
                verification: None,
                failed: None,
            });
            copies.add(set, listing.place());
        }
    }
    sets.into_values().collect()
}

/// Returns the set of this name, or `None` if there is none. A set that is not on the controller is
/// downloaded from the stores, and so is a damaged file of one that is.
pub async fn find_set(
    places: &BackupLocations,
    name: &str,
    sink: &dyn EventSink,
) -> Result<Option<BackupSet>, OperationError> {
    let listing = store::list_controller_sets(&places.here, ListingDepth::Named(name)).await?;
    let SetListing { mut sets, damaged } = listing;
    if let Some((_, error)) = damaged.first() {
        let repaired = store::repair_manifest(&places.here, name, &places.stores, sink).await;
        let why = format!("the backup set {name} can't be used: {error}");
        sets.push(repaired.ok_or_else(|| OperationError::new(why))?);
    }
    if let Some(set) = sets.pop() {
        if !places.stores.is_empty() {
            store::repair(&set, &places.stores, sink).await?;
        }
        return Ok(Some(set));
    }

    let failed = match store::download(&places.stores, name, &places.here, sink).await {
        Ok(set) => return Ok(set),
        Err(failed) => failed.into_iter().map(OperationError::from),
    };
    let failed: Vec<_> = failed.collect();
    let why: Vec<&str> = failed.iter().map(|why| why.message.as_str()).collect();
    let message = format!(
        "no usable copy of the backup set {name} was found: {}",
        why.join("; ")
    );
    let hints = failed.iter().flat_map(|why| why.hints.clone());
    Err(hints.fold(OperationError::new(message), OperationError::hint))
}

/// Returns why no intact copy of the set can be put together on the controller, or `None` if there is
/// one now.
pub async fn find_damage(
    places: &BackupLocations,
    name: &str,
    sink: &dyn EventSink,
) -> Result<Option<String>, OperationError> {
    let listing = store::list_controller_sets(&places.here, ListingDepth::Named(name)).await?;
    if let Some(set) = listing.sets.first() {
        return Ok(store::repair(set, &places.stores, sink).await?);
    }
    if !listing.damaged.is_empty() {
        return match find_set(places, name, sink).await {
            Ok(Some(set)) => Ok(store::repair(&set, &[], sink).await?),
            found => found.map(|_| None),
        };
    }

    // A full controller or a broken connection says nothing about the set.
    match store::download(&places.stores, name, &places.here, sink).await {
        Ok(_) => Ok(None),
        Err(mut failed) => match failed.pop() {
            Some(damage @ BackupError::Damaged { .. }) => Ok(Some(damage.to_string())),
            other => other.map_or(Ok(None), |why| Err(why.into())),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_backup::SetDirectory;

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
        LocationListing::on_controller(SetListing {
            sets: sets.iter().map(build_set).collect(),
            damaged: Vec::new(),
        })
    }

    #[test]
    fn the_newest_set_may_be_in_a_store_and_the_first_copy_counts() {
        let listings = [
            list_sets("here", &[("b", 2)]),
            list_sets("store", &[("a", 1), ("b", 2), ("c", 3)]),
        ];

        let merged = merge_listings(&listings).into_iter();
        let merged: Vec<_> = merged
            .map(|SetCopies { set, .. }| format!("{}/{}", set.dir.display(), set.manifest.set))
            .collect();

        assert_eq!(merged, ["store/a", "here/b", "store/c"]);
    }
}
