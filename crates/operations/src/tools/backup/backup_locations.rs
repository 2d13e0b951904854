//! Backup sets wherever they lie: in the directory of backups here, and in stores.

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

/// The sets of one place.
pub struct LocationListing {
    /// None: here.
    pub store: Option<Arc<dyn BackupStore>>,
    pub found: SetListing,
    /// Manifests of a store.
    _scratch: Option<UnpackDirectory>,
}

impl LocationListing {
    /// The store, or `here`.
    pub fn place(&self) -> &str {
        self.store.as_ref().map_or("here", |store| store.name())
    }
}

/// The shelves, the one here first; and the stores that couldn't be looked into.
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

/// Copy a set into all stores at the same time; one that fails doesn't stop the others.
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

/// The set of this name, if there is one. One that isn't here is brought from the first store that has it whole.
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

/// [`find_set`] for a set that must exist.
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

/// The `wanted` sets here and in the stores, the newest first. A store that fails and a set that can't be used get a warning.
pub(super) async fn list_names(
    places: &BackupLocations,
    wanted: &(dyn Fn(&BackupSet) -> bool + Sync),
    sink: &dyn EventSink,
) -> Result<Vec<String>, StepFailure> {
    let (listings, closed) = list_locations(places).await?;
    let damaged = listings
        .iter()
        .flat_map(|one| one.found.damaged.last())
        .map(|(name, why)| format!("{name}: {why}"));
    for why in closed.into_iter().map(|why| why.message).chain(damaged) {
        sink.warn(None, format!("there may be newer backup sets: {why}"));
    }
    let sets = listings
        .iter()
        .flat_map(|one| &one.found.sets)
        .filter(|set| wanted(set));
    let sets = BTreeSet::from_iter(sets.map(|set| (set.manifest.taken, &set.manifest.set)));
    Ok(sets
        .into_iter()
        .rev()
        .map(|(_, name)| name.clone())
        .collect())
}

/// The name of the newest set with a snapshot; with `site`, of that cluster.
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

/// Make sure that a restore finds the set, or any of this node, here. What is here already is left to it, in whatever state.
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

/// The newest set that is `wanted`: here, else in a store.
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

/// Tell all stores that have the set whether it is proven. It is so wherever copies lie: a store that fails is reported, and stops
/// nothing.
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

/// Read a copy of a set in a store again. One that is damaged loses its proof.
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
