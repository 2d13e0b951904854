//! Finds and copies backup sets, in the controller's backup directory and in stores.

use crate::engine::cluster_site::BackupLocations;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{StepFailure, until_stopped};
use crate::facts::cluster_identity;
use crate::tools::backup::snapshot::SnapshotVerdict;
use futures::future::join_all;
use kopsrun_backup::store::{self, BackupStore, CopyOutcome};
use kopsrun_backup::{BackupError, BackupSet, SetListing, UnpackDirectory};
use kopsrun_journal::EventSink;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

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

/// Lists the sets of each location, the controller's first. Also returns the stores' errors.
pub async fn list_locations(
    places: &BackupLocations,
) -> Result<(Vec<LocationListing>, Vec<StepFailure>), StepFailure> {
    let mut listings = vec![LocationListing {
        store: None,
        found: kopsrun_backup::list(&places.here)?,
        _scratch: None,
    }];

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

/// Copies a set to all stores at the same time. A store that fails doesn't stop the others.
pub async fn copy(
    places: &BackupLocations,
    set: &BackupSet,
    allow_plain: bool,
    sink: &dyn EventSink,
    stop: &CancellationToken,
) -> Vec<(String, Result<CopyOutcome, StepFailure>)> {
    if !places.stores.is_empty() && set.manifest.encryption().is_none() {
        let risk = "the backup set is not encrypted: anyone who can read the store gets the cluster's private keys";
        if !allow_plain {
            let refuse = |name: &str| {
                let failure = StepFailure::new(format!("{name}: {risk}"));
                (
                    name.to_owned(),
                    Err(failure.hint("to copy it anyway, add: --plain")),
                )
            };
            return places
                .stores
                .iter()
                .map(|store| refuse(store.name()))
                .collect();
        }
        sink.warn(None, risk.to_owned());
    }

    if !places.stores.is_empty()
        && let Some(key) = places.here.signer.fingerprint_to_announce()
    {
        sink.inform(None, format!(
                "backup sets in stores are signed with the key {key}: write it down, a new controller needs it for `kopsrun backup trust`"
            ));
    }

    join_all(places.stores.iter().map(|store| async move {
        let name = store.name();
        let copied = match until_stopped(stop, store::copy(set, store.as_ref(), sink)).await {
            Some(copied) => copied.map_err(StepFailure::from),
            None => Err(StepFailure::new(format!(
                "{name}: {}",
                StepFailure::stopped_by_operator()
            ))),
        };
        (name.to_owned(), copied)
    }))
    .await
}

/// Returns the set of this name, or `None` if there is none. A set that is not on the controller is
/// downloaded from the first store that has an intact copy.
pub async fn find_set(
    places: &BackupLocations,
    name: &str,
    sink: &dyn EventSink,
) -> Result<Option<BackupSet>, StepFailure> {
    let SetListing { sets, damaged } = kopsrun_backup::list(&places.here)?;
    if let Some((_, error)) = damaged.into_iter().find(|(set, _)| set == name) {
        let failure = StepFailure::new(format!("the backup set {name} can't be used: {error}"));
        return Err(if places.stores.is_empty() {
            failure
        } else {
            failure.hint("a store may have an intact copy: move the damaged set away, then run this command again")
        });
    }
    if let Some(set) = sets.into_iter().find(|set| set.manifest.set == name) {
        return Ok(Some(set));
    }

    let mut failed: Vec<StepFailure> = Vec::new();
    for store in &places.stores {
        let brought = async {
            if store::contains(store.as_ref(), name).await? {
                store::download(store.as_ref(), name, &places.here, sink)
                    .await
                    .map(Some)
            } else {
                Ok(None)
            }
        };
        match brought.await {
            Ok(Some(set)) => return Ok(Some(set)),
            Ok(None) => {}
            Err(why) => failed.push(why.into()),
        }
    }

    if failed.is_empty() {
        return Ok(None);
    }
    let why: Vec<&str> = failed.iter().map(|why| why.message.as_str()).collect();
    let message = format!(
        "no usable copy of the backup set {name} was found: {}",
        why.join("; ")
    );
    let hints = failed.iter().flat_map(|why| why.hints.clone());
    Err(hints.fold(StepFailure::new(message), StepFailure::hint))
}

const SETS_ELSEWHERE: &str = "on a new controller, give the key with --identity, and the place with --store; for a set that you have copied, give the directory above it with --backups-dir";

/// Like [`find_set`], but fails if the set doesn't exist.
pub async fn require_set(
    places: &BackupLocations,
    name: &str,
    sink: &dyn EventSink,
) -> Result<BackupSet, StepFailure> {
    let missing = || {
        StepFailure::new(format!("there is no backup set {name}"))
            .hint("list them: kopsrun backup list")
            .hint(SETS_ELSEWHERE)
    };
    find_set(places, name, sink).await?.ok_or_else(missing)
}

/// Lists the names of the `wanted` sets on the controller and in the stores, the newest first.
/// Warns about a store that fails and about a set that can't be used.
pub(super) async fn list_names(
    places: &BackupLocations,
    wanted: &(dyn Fn(&BackupSet) -> bool + Sync),
    sink: &dyn EventSink,
) -> Result<Vec<String>, StepFailure> {
    let (listings, closed) = list_locations(places).await?;
    let damaged = listings
        .iter()
        .flat_map(|listing| listing.found.damaged.last())
        .map(|(name, why)| format!("{name}: {why}"));
    for why in closed.into_iter().map(|why| why.message).chain(damaged) {
        sink.warn(None, format!("there may be newer backup sets: {why}"));
    }

    let sets = listings
        .iter()
        .flat_map(|listing| &listing.found.sets)
        .filter(|set| wanted(set));
    let sets: BTreeSet<_> = sets
        .map(|set| (set.manifest.taken, &set.manifest.set))
        .collect();
    Ok(sets
        .into_iter()
        .rev()
        .map(|(_, name)| name.clone())
        .collect())
}

/// Returns the name of the newest set with a snapshot. With `site`, only that cluster's sets count.
pub async fn find_latest(
    places: &BackupLocations,
    site: Option<&ClusterSite>,
    sink: &dyn EventSink,
) -> Result<String, StepFailure> {
    let is_ours = match site {
        Some(site) => Some(cluster_identity::sets_of_this_cluster(site).await?),
        None => None,
    };
    let wanted = |set: &BackupSet| {
        set.manifest.snapshot.is_some() && is_ours.as_ref().is_none_or(|is_ours| is_ours(set))
    };

    let name = list_names(places, &wanted, sink).await?.into_iter().next();
    let name = name.ok_or_else(|| {
        StepFailure::new(
            "`latest` means nothing: this cluster has no usable backup set with an etcd snapshot",
        )
        .hint("list all sets: kopsrun backup list")
        .hint(SETS_ELSEWHERE)
    })?;
    sink.inform(None, format!("the latest backup set is {name}"));
    Ok(name)
}

/// Downloads the set that a restore needs: the set `name`, or else the newest with files of `node`.
/// A set that is already on the controller is left as it is, even if it is damaged.
pub async fn fetch(
    site: &ClusterSite,
    name: Option<&str>,
    node: &str,
    sink: &dyn EventSink,
) -> Result<(), StepFailure> {
    let places = &site.places();
    let Some(name) = name else {
        let ours = cluster_identity::sets_of_this_cluster(site).await?;
        let wanted = |set: &BackupSet| set.manifest.node(node).is_some() && ours(set);
        return newest(places, &wanted, sink).await.map(drop);
    };

    let SetListing { sets, damaged } = kopsrun_backup::list(&places.here)?;
    let here = sets.iter().map(|set| &set.manifest.set);
    let mut here = here.chain(damaged.iter().map(|(set, _)| set));
    if here.any(|set| set == name) {
        Ok(())
    } else {
        find_set(places, name, sink).await.map(drop)
    }
}

/// Returns the newest `wanted` set on the controller, or else downloads the newest from a store.
pub async fn newest(
    places: &BackupLocations,
    wanted: &(dyn Fn(&BackupSet) -> bool + Sync),
    sink: &dyn EventSink,
) -> Result<Option<BackupSet>, StepFailure> {
    let here = kopsrun_backup::list(&places.here)?.sets;
    if let Some(set) = here.into_iter().rev().find(|set| wanted(set)) {
        return Ok(Some(set));
    }

    let (listings, closed) = list_locations(places).await?;
    let sets = listings
        .iter()
        .flat_map(|location_listing| &location_listing.found.sets);
    let found = sets
        .filter(|set| wanted(set))
        .max_by_key(|set| set.manifest.taken);
    match found {
        Some(set) => find_set(places, &set.manifest.set, sink).await,
        None => closed.into_iter().next().map_or(Ok(None), Err),
    }
}

/// Writes the set's verification status to all stores that have the set, because the status holds
/// for every copy. A store that fails causes only a warning.
pub async fn sync_verification(places: &BackupLocations, set: &BackupSet, sink: &dyn EventSink) {
    let described = places
        .stores
        .iter()
        .map(|store| store::sync_verification(set, store.as_ref()));
    for why in join_all(described)
        .await
        .into_iter()
        .filter_map(Result::err)
    {
        sink.warn(None, format!(
                "the verification status could not be written to a store: {why}; when the store works again: kopsrun backup copy {}",
                set.manifest.set
            ));
    }
}

/// Reads a store's copy of a set again. A damaged copy loses its verification.
pub async fn verify(
    store: &dyn BackupStore,
    set: &BackupSet,
) -> Result<SnapshotVerdict, StepFailure> {
    let wrong = store::check(store, set).await;
    let wrong = wrong.map_err(|why| StepFailure::new(format!("{}: {why}", store.name())))?;
    if !wrong.is_empty() {
        set.revoke()?;
        store::sync_verification(set, store).await?;
    }
    Ok(SnapshotVerdict {
        wrong,
        locked: false,
    })
}
