//! Brings every new set into the stores, whoever has taken it. A copy that fails is caught up with
//! the next set.

use futures::future::join_all;
use kopsrun_backup::store::{self, BackupStore, CopyOutcome, UncopiedSets};
use kopsrun_backup::{BackupError, BackupSet};
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::cluster_site::BackupLocations;
use kopsrun_step_engine::hint::suggest_options;
use kopsrun_step_engine::{OperationError, RunContext, until_stopped};
use tokio_util::sync::CancellationToken;

/// Notes that the stores lack a new set. Nothing is copied yet, so no repair waits for a store.
pub fn note_new_set(places: &BackupLocations, set: &BackupSet) -> Result<(), OperationError> {
    for store in &places.stores {
        UncopiedSets::new(&places.here, store.name()).add(&set.manifest.set)?;
    }
    Ok(())
}

/// Copies a set to all stores at the same time, and then the sets that they have missed. A store
/// that fails doesn't stop the others.
pub async fn copy(
    places: &BackupLocations,
    set: &BackupSet,
    allow_plain: bool,
    sink: &dyn EventSink,
    stop: &CancellationToken,
) -> Vec<(String, Result<CopyOutcome, OperationError>)> {
    if !places.stores.is_empty() && set.manifest.encryption().is_none() {
        let risk = "the backup set is not encrypted: anyone who can read the store gets the cluster's private keys";
        if !allow_plain {
            let refuse = |name: &str| {
                let failure = OperationError::new(format!("{name}: {risk}"));
                (
                    name.to_owned(),
                    Err(failure.hint(suggest_options("to copy it anyway, add", "--plain"))),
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
    announce_signer(places, sink);

    join_all(places.stores.iter().map(|store| async move {
        let name = store.name();
        let notes = UncopiedSets::new(&places.here, name);
        // The copy matters more than its note, which a full disk may refuse.
        let _unnoted = notes.add(&set.manifest.set);
        let note = notes.hold(&set.manifest.set);

        let copied = match until_stopped(stop, store::copy(set, store.as_ref(), sink)).await {
            Some(copied) => copied.map_err(OperationError::from),
            None => Err(OperationError::new(format!(
                "{name}: {}",
                OperationError::stopped_by_operator()
            ))),
        };
        if copied.is_ok() {
            if let Some(note) = note {
                note.remove();
            }
            until_stopped(stop, catch_up_store(places, store.as_ref(), sink)).await;
        }
        (name.to_owned(), copied)
    }))
    .await
}

/// Copies the sets that the stores lack, if this run has taken one of them. A failure is only a
/// warning.
pub async fn catch_up(cx: &RunContext) {
    let places = &cx.site.places();
    let stores = places.stores.iter().filter(|store| {
        let sets = list_uncopied(places, store.as_ref()).unwrap_or_default();
        let mut sets = sets.iter();
        sets.any(|set| set.manifest.taken >= cx.run.meta().started)
    });
    let copies = stores.map(|store| async move {
        announce_signer(places, cx);
        catch_up_store(places, store.as_ref(), cx).await;
    });
    until_stopped(&cx.stop, join_all(copies.collect::<Vec<_>>())).await;
}

/// Copies the sets that the stores have missed. A failure is only a warning.
pub async fn catch_up_all(
    places: &BackupLocations,
    sink: &dyn EventSink,
    stop: &CancellationToken,
) {
    let stores = places.stores.iter();
    let copies = stores.map(|store| catch_up_store(places, store.as_ref(), sink));
    until_stopped(stop, join_all(copies)).await;
}

async fn catch_up_store(places: &BackupLocations, store: &dyn BackupStore, sink: &dyn EventSink) {
    let notes = UncopiedSets::new(&places.here, store.name());
    let copy_all = async {
        for set in list_uncopied(places, store)? {
            let name = &set.manifest.set;
            let Some(note) = notes.hold(name) else {
                continue;
            };
            match store::copy(&set, store, sink).await {
                Ok(_) => sink.inform(None, format!("{name} was copied to {}", store.name())),
                Err(why @ BackupError::Store { .. }) => return Err(why),
                // No later try would succeed, and this set must not block the others.
                Err(why) => sink.warn(None, format!("{name} was NOT COPIED: {why}")),
            }
            note.remove();
        }
        Ok(())
    };
    if let Err(why) = copy_all.await {
        let text = format!("a backup set was NOT COPIED, and the next backup tries again: {why}");
        sink.warn(None, text);
    }
}

/// Returns the sets that the store lacks, the newest first. Forgets those that were removed since.
fn list_uncopied(
    places: &BackupLocations,
    store: &dyn BackupStore,
) -> Result<Vec<BackupSet>, BackupError> {
    let notes = UncopiedSets::new(&places.here, store.name());
    let mut sets = Vec::new();
    for name in notes.list()? {
        if places.here.path.entry(&name).exists() {
            sets.extend(kopsrun_backup::load(&places.here, &name));
        } else if let Some(note) = notes.hold(&name) {
            note.remove();
        }
    }
    sets.sort_by_key(|set| std::cmp::Reverse(set.manifest.taken));
    Ok(sets)
}

fn announce_signer(places: &BackupLocations, sink: &dyn EventSink) {
    if !places.stores.is_empty()
        && let Some(key) = places.here.signer.fingerprint_to_announce()
    {
        sink.inform(None, format!(
            "backup sets in stores are signed with the key {key}: write it down, a new controller needs it for `kopsrun backup trust`"
        ));
    }
}
