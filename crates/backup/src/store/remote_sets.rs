//! Checks and removes the sets in a store, and downloads single files of them.

use super::copy::{CopyProgress, OnDisk, UploadReader, drain, put, upload_signature};
use super::pending_transfer::{self, TransferNote};
use super::{BackupStore, is_plain};
use crate::backup_set::{
    BackupSet, MANIFEST, MAX_MANIFEST_BYTES, parse_manifest, prepare_private, private_file,
    require_small,
};
use crate::error::{BackupError, if_there};
use crate::manifest::SetManifest;
use crate::set_directory::SetDirectory;
use crate::sign::{self, SetSigner};
use crate::verification;
use futures::{StreamExt, TryStreamExt, stream};
use kopsrun_safe_types::foreign::JoinName;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::AsyncReadExt;

/// Reads a small file into memory.
pub(super) async fn read_small_file(
    store: &dyn BackupStore,
    set: &str,
    file: &str,
) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    let reader = store.read(set, file).await?;
    reader
        .take(MAX_MANIFEST_BYTES + 1)
        .read_to_end(&mut text)
        .await?;
    require_small(text.len() as u64)?;
    Ok(text)
}

/// Returns a set's manifest without checking its signature, so that the operator can decide whether to trust it.
///
/// # Errors
/// The name is invalid, or the store can't deliver the manifest.
pub async fn manifest(store: &dyn BackupStore, set: &str) -> Result<Vec<u8>, BackupError> {
    let failed = BackupError::store(store);
    if is_plain(set) {
        read_small_file(store, set, MANIFEST).await.map_err(failed)
    } else {
        Err(failed(io::Error::other(format!(
            "'{set}' is not a valid backup set name"
        ))))
    }
}

/// Returns true if the store has a set with this name.
///
/// # Errors
/// The store can't be listed.
pub async fn contains(store: &dyn BackupStore, set: &str) -> Result<bool, BackupError> {
    let files = store
        .list(Some(set))
        .await
        .map_err(BackupError::store(store))?;
    Ok(files.iter().any(|object| object.file == MANIFEST))
}

/// Reads all files of the set in the store, and returns a message for each missing or damaged one, by
/// its name.
///
/// # Errors
/// The store fails for another reason than a missing file.
pub async fn check(
    store: &dyn BackupStore,
    set: &BackupSet,
) -> io::Result<BTreeMap<String, String>> {
    let name = &set.manifest.set;
    let damaged = find_damaged(store, set).await?.into_iter();
    let messages = damaged.map(|(file, why)| {
        let message = format!("{}/{name}/{}: {why}", store.name(), file.name);
        (file.name, message)
    });
    Ok(messages.collect())
}

/// Reads all files of the set in the store, and returns each missing or damaged one with the reason.
pub(super) async fn find_damaged(
    store: &dyn BackupStore,
    set: &BackupSet,
) -> io::Result<Vec<(OnDisk, String)>> {
    let name = &set.manifest.set;
    let wrong: Vec<_> = stream::iter(set.manifest.files())
        .map(|file| async move {
            let why = match store.read(name, &file.name).await {
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    Some("it is missing, but the manifest lists it".to_owned())
                }
                Err(error) => return Err(error),
                Ok(reader) => file.describe_mismatch(&drain(reader, None).await?, &set.manifest),
            };
            Ok(why.map(|why| (file, why)))
        })
        .buffered(4)
        .try_collect()
        .await?;
    Ok(wrong.into_iter().flatten().collect())
}

/// Copies the result of the set's last drill to the store, and removes a revoked verification. It does nothing if the store lacks the set.
///
/// # Errors
/// The store fails, or the verification can't be signed.
pub async fn sync_verification(
    set: &BackupSet,
    store: &dyn BackupStore,
) -> Result<(), BackupError> {
    let name = &set.manifest.set;
    let failed = BackupError::store(store);
    let signer = &set.directory.signer;
    let files = store.list(Some(name)).await.map_err(&failed)?;
    let is_stored = |name: &str| files.iter().any(|object| object.file == name);

    if !is_stored(MANIFEST) {
        return Ok(());
    }
    if let Some(time) = set.read_failure()
        && set.read_verification().is_none()
    {
        let text = time.to_string();
        let sent = put(store, name, verification::FAILURE_FILE, text.as_bytes()).await;
        sent.map_err(&failed)?;
    }

    let result = match set.read_verification() {
        // A result that nobody else trusts must not replace one that all do.
        Some(_) if signer.is_unlisted() && is_stored(verification::FILE) => Ok(()),
        Some(verification) => {
            upload_signature(
                store,
                name,
                verification::FILE,
                &verification.text(),
                signer,
            )
            .await?;
            put(store, name, verification::FILE, &verification.text()).await
        }
        // Remove the file only if it exists, because the credentials may allow writing but not
        // removal.
        None if is_stored(verification::FILE) => store.remove(name, verification::FILE).await,
        None => Ok(()),
    };
    result.map_err(failed)
}

/// Copies the store's manifest of a set into `dir`. Fails unless it has a trusted signature.
pub(super) async fn download_manifest(
    store: &dyn BackupStore,
    name: &str,
    signer: &SetSigner,
    dir: &Path,
) -> Result<SetManifest, BackupError> {
    let failed = BackupError::store(store);
    let text = read_small_file(store, name, MANIFEST)
        .await
        .map_err(&failed)?;
    let signature = if_there(read_small_file(store, name, &sign::signature_file(MANIFEST)).await)
        .map_err(&failed)?;
    if let Some(doubt) = signer.check_signature(name, &text, signature.as_deref())? {
        return Err(doubt.error(name, store.name()));
    }

    let manifest = parse_manifest(&text, name, Path::new(store.name()))?;
    signer.write_signed(dir, MANIFEST, &text)?;
    Ok(manifest)
}

/// Downloads one file of a set to the new file `path`, and fails if it differs from the manifest.
pub(super) async fn download_file(
    store: &dyn BackupStore,
    manifest: &SetManifest,
    file: &OnDisk,
    path: &Path,
    watch: Option<CopyProgress<'_>>,
) -> Result<(), BackupError> {
    let failed = BackupError::store(store);
    let name = &manifest.set;
    let from = store.read(name, &file.name).await.map_err(&failed)?;
    let mut from = UploadReader::new(from, watch);
    let mut into = tokio::fs::File::from_std(private_file(path)?);

    // Read one byte more than expected, to detect a file that is too long.
    let limit = file.size().unwrap_or(MAX_MANIFEST_BYTES).saturating_add(1);
    tokio::io::copy(&mut (&mut from).take(limit), &mut into)
        .await
        .map_err(&failed)?;
    into.sync_all().await.map_err(BackupError::io(path))?;

    if let Some(reason) = file.describe_mismatch(&from.finish(), manifest) {
        let path = PathBuf::from(store.name()).entry(name).entry(&file.name);
        return Err(BackupError::Damaged { path, reason });
    }
    Ok(())
}

/// Copies the store's verification of a set into `dir`, if it has one with a trusted signature.
pub(super) async fn download_verification(
    store: &dyn BackupStore,
    name: &str,
    signer: &SetSigner,
    dir: &Path,
) -> Result<(), BackupError> {
    let failed = BackupError::store(store);
    let verification_text =
        if_there(read_small_file(store, name, verification::FILE).await).map_err(&failed)?;
    let signature =
        if_there(read_small_file(store, name, &sign::signature_file(verification::FILE)).await)
            .map_err(&failed)?;
    if let Some(text) = verification_text
        && signer
            .check_signature(name, &text, signature.as_deref())?
            .is_none()
    {
        signer.write_signed(dir, verification::FILE, &text)?;
    }
    Ok(())
}

/// Removes a set from a store. The manifest is removed first, so a half-removed set is never
/// listed.
///
/// # Errors
/// The store fails or refuses, or the note of the removal can't be written.
pub async fn remove(
    store: &dyn BackupStore,
    name: &str,
    here: &SetDirectory,
) -> Result<(), BackupError> {
    let root = prepare_private(here)?;
    let failed = BackupError::store(store);
    pending_transfer::clean_up_killed(root, store).await?;
    let files = store.list(Some(name)).await.map_err(&failed)?;

    let transfer_note = TransferNote::begin(root, store, name)?;
    // A store with object lock refuses the first removal, and the set stays complete.
    if let Err(error) = store.remove(name, MANIFEST).await {
        transfer_note.remove_note()?;
        return Err(failed(error));
    }

    for file in files.iter().filter(|file| file.file != MANIFEST) {
        store.remove(name, &file.file).await.map_err(&failed)?;
    }
    store.remove_folder(name).await.map_err(&failed)?;
    transfer_note.remove_note()
}
