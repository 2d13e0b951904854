//! Replaces the damaged files of a set on the controller by intact ones from the stores, and the
//! other way round.

use super::copy::{OnDisk, copy};
use super::remote_sets::{
    check, download_file, download_manifest, download_verification, find_damaged, manifest,
};
use super::{BackupStore, DirectoryStore};
use crate::backup_set::{BackupSet, MANIFEST, UnpackDirectory, load};
use crate::error::BackupError;
use crate::set_directory::SetDirectory;
use crate::{sign, verification};
use futures::future::join_all;
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::JoinName;
use std::sync::Arc;

/// Reads the set, and takes each damaged file from the first store that has it intact. A file that
/// no store can supply stays as it is. `sink` is warned of both. Returns the damage that is left, or
/// `None` if the set is intact.
///
/// # Errors
/// The controller's directory of sets can't be read.
pub async fn repair(
    set: &BackupSet,
    stores: &[Arc<dyn BackupStore>],
    sink: &dyn EventSink,
) -> Result<Option<String>, BackupError> {
    let name = &set.manifest.set;
    let damaged = find_damaged_here(set).await?;
    let mut left = None;
    for (file, why) in &damaged {
        let what = format!("{name}/{} is damaged on the controller ({why})", file.name);
        if !try_stores(stores, &what, sink, |store| replace_file(set, file, store)).await {
            left = Some(what);
        }
    }

    // The verification may be damaged itself, or revoked because of the damage.
    let was_verified = !damaged.is_empty() || set.dir.entry(verification::FILE).exists();
    if left.is_some() || !was_verified {
        return Ok(left);
    }

    for store in stores {
        if set.read_verification().is_none() {
            let signer = &set.directory.signer;
            let _stays_unverified =
                download_verification(store.as_ref(), name, signer, &set.dir).await;
        }
    }
    Ok(None)
}

/// Replaces the unusable manifest of the controller's set `name` by a trusted one from a store.
/// Returns `None` if no store has one.
pub async fn repair_manifest(
    here: &SetDirectory,
    name: &str,
    stores: &[Arc<dyn BackupStore>],
    sink: &dyn EventSink,
) -> Option<BackupSet> {
    let dir = &here.path.entry(name);
    let what = format!("{name}/{MANIFEST} can't be used on the controller");
    let download = |store| async move {
        download_manifest(store, name, &here.signer, dir)
            .await
            .map(drop)
    };
    let is_repaired = try_stores(stores, &what, sink, download).await;
    is_repaired.then(|| load(here, name).ok())?
}

/// Reads the copy of the set in each store that has one, and replaces its damaged files. `sink` is
/// warned of that, and of a store that can't be read. Returns the damage that is left.
pub async fn repair_copies(
    set: &BackupSet,
    stores: &[Arc<dyn BackupStore>],
    sink: &dyn EventSink,
) -> Vec<String> {
    let repairs = stores.iter().map(|store| async move {
        let damage = describe_damage(set, store.as_ref())
            .await
            .unwrap_or_else(|why| {
                sink.warn(None, format!("a store's copy was not checked: {why}"));
                None
            })?;
        let what = format!("the copy in {} is DAMAGED ({damage})", store.name());
        if let Err(why) = copy(set, store.as_ref(), sink).await {
            return Some(format!("{what}, and can't be repaired: {why}"));
        }
        sink.warn(None, format!("{what}, and was repaired"));
        None
    });
    join_all(repairs).await.into_iter().flatten().collect()
}

/// Returns `None` if the store's copy of the set is intact, or if the store has none.
async fn describe_damage(
    set: &BackupSet,
    store: &dyn BackupStore,
) -> Result<Option<String>, BackupError> {
    let name = &set.manifest.set;
    let files = store.list(Some(name)).await;
    let files = files.map_err(BackupError::store(store))?;
    if files.is_empty() {
        return Ok(None);
    }
    for file in [MANIFEST.to_owned(), sign::signature_file(MANIFEST)] {
        if files.iter().all(|object| object.file != file) {
            return Ok(Some(format!("{file} is missing")));
        }
    }

    let path = set.dir.join(MANIFEST);
    if manifest(store, name).await? != std::fs::read(&path).map_err(BackupError::io(&path))? {
        return Ok(Some(format!("{MANIFEST} differs")));
    }
    let damaged = check(store, set).await.map_err(BackupError::store(store))?;
    Ok(damaged
        .into_values()
        .reduce(|all, one| format!("{all}; {one}")))
}

pub(super) async fn find_damaged_here(
    set: &BackupSet,
) -> Result<Vec<(OnDisk, String)>, BackupError> {
    let here = DirectoryStore::new(set.directory.path.clone());
    let damaged = find_damaged(&here, set).await;
    damaged.map_err(BackupError::io(&set.dir))
}

/// Tries to repair `what` from one store after the other. Returns true if that has worked.
async fn try_stores<'a, F: Future<Output = Result<(), BackupError>>>(
    stores: &'a [Arc<dyn BackupStore>],
    what: &str,
    sink: &dyn EventSink,
    attempt: impl Fn(&'a dyn BackupStore) -> F,
) -> bool {
    for store in stores {
        match attempt(store.as_ref()).await {
            Ok(()) => {
                sink.warn(
                    None,
                    format!("{what}, and was repaired from {}", store.name()),
                );
                return true;
            }
            Err(error) => sink.warn(
                None,
                format!("{what}, and this store can't repair it: {error}"),
            ),
        }
    }
    false
}

async fn replace_file(
    set: &BackupSet,
    file: &OnDisk,
    store: &dyn BackupStore,
) -> Result<(), BackupError> {
    let scratch = UnpackDirectory::create_in(&set.directory.path, ".open-")?;
    let new = scratch.path().entry(&file.name);
    download_file(store, &set.manifest, file, &new, None).await?;
    let path = set.dir.entry(&file.name);
    std::fs::rename(&new, &path).map_err(BackupError::io(&path))
}
