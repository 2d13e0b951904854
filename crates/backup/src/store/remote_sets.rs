//! Lists, checks, downloads and removes the sets in a store.

use super::copy::{CopyProgress, OnDisk, UploadReader, drain, put, upload_signature};
use super::pending_transfer::{self, TransferNote};
use super::{BackupStore, is_plain};
use crate::backup_set::{
    BackupSet, IncompleteSet, MANIFEST, MAX_MANIFEST_BYTES, SetListing, list_as, parse_manifest,
    prepare_private, private_file,
};
use crate::error::BackupError;
use crate::manifest::SetManifest;
use crate::progress::ProgressMeter;
use crate::set_directory::SetDirectory;
use crate::sign::{self, SetSigner};
use crate::verification;
use futures::{StreamExt, TryStreamExt, stream};
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::JoinName;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::AsyncReadExt;

/// The number of manifests and verifications that are downloaded concurrently.
const AT_ONCE: usize = 16;

/// Reads a small file into memory.
pub(super) async fn read_small_file(
    store: &dyn BackupStore,
    set: &str,
    file: &str,
) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    let reader = store.read(set, file).await?;
    reader
        .take(MAX_MANIFEST_BYTES)
        .read_to_end(&mut text)
        .await?;
    Ok(text)
}

/// Lists the sets in a store. Only their manifests and verifications are downloaded, into `scratch`. A set without a trusted signature or
/// with a missing file is listed as damaged.
///
/// # Errors
/// The store fails, or `scratch` can't be written.
pub async fn list_sets(
    store: &dyn BackupStore,
    here: &SetDirectory,
    scratch: &Path,
) -> Result<SetListing, BackupError> {
    let failed = BackupError::store(store);
    let objects = store.list(None).await.map_err(&failed)?;
    let sets: BTreeSet<&str> = objects.iter().map(|object| object.set.as_str()).collect();
    for set in sets.into_iter().filter(|set| is_plain(set)) {
        fs::create_dir(scratch.entry(set)).map_err(BackupError::io(scratch))?;
    }

    let sizes: BTreeMap<(&str, &str), u64> = objects
        .iter()
        .map(|object| ((&*object.set, &*object.file), object.size))
        .collect();

    let mut wanted = objects.clone();
    let small_files = [MANIFEST, verification::FILE]
        .map(|file| [file.to_owned(), sign::signature_file(file)])
        .concat();
    wanted.retain(|object| is_plain(&object.set) && small_files.contains(&object.file));
    stream::iter(wanted)
        .map(|object| async move {
            // The files are not checked yet and may be huge, so they go to disk instead of memory.
            let mut from = store
                .read(&object.set, &object.file)
                .await?
                .take(MAX_MANIFEST_BYTES);
            let mut into =
                tokio::fs::File::create(scratch.entry(&object.set).entry(&object.file)).await?;
            tokio::io::copy(&mut from, &mut into).await.map(drop)
        })
        .buffer_unordered(AT_ONCE)
        .try_collect::<()>()
        .await
        .map_err(&failed)?;

    let origin = Path::new(store.name());
    let mut manifests = here.at(scratch.to_owned());
    manifests.has_only_manifests = true;
    let mut found = list_as(&manifests, origin)?;

    for set in std::mem::take(&mut found.sets) {
        let name = &set.manifest.set;
        let mut files = set.manifest.files().into_iter();
        match files.find(|file| !sizes.contains_key(&(name, &file.name))) {
            None => {
                // A set with a file of the wrong size is not verified. This revokes only the copy
                // of the verification in `scratch`.
                if !set
                    .manifest
                    .has_all_files(&|file| sizes.get(&(name, file)).copied())
                {
                    set.revoke()?;
                }
                found.sets.push(set);
            }
            Some(file) => {
                let path = origin.entry(name).entry(&file.name);
                let reason = "it is missing, but the manifest lists it".to_owned();
                found
                    .damaged
                    .push((name.clone(), BackupError::Damaged { path, reason }));
            }
        }
    }
    Ok(found)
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

/// Reads all files of the set in the store, and returns a message for each missing or damaged one.
///
/// # Errors
/// The store fails for another reason than a missing file.
pub async fn check(store: &dyn BackupStore, set: &BackupSet) -> io::Result<Vec<String>> {
    let name = &set.manifest.set;
    let damaged = find_damaged(store, set).await?.into_iter();
    let messages =
        damaged.map(|(file, why)| format!("{}/{name}/{}: {why}", store.name(), file.name));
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

/// Copies the set's verification to the store, or removes a revoked one. It does nothing if the store lacks the set.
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

    let result = match set.read_verification() {
        _ if !is_stored(MANIFEST) => Ok(()),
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

/// Downloads a set into the directory of sets. It appears there only after every file has matched the manifest.
///
/// # Errors
/// The name is invalid, the store fails, the set is untrusted or damaged, or it can't be written.
pub async fn download(
    store: &dyn BackupStore,
    name: &str,
    here: &SetDirectory,
    sink: &dyn EventSink,
) -> Result<BackupSet, BackupError> {
    let failed = BackupError::store(store);
    if !is_plain(name) {
        return Err(failed(io::Error::other(format!(
            "'{name}' is not a valid backup set name"
        ))));
    }

    let new_set = IncompleteSet::with_name(here, name)?;
    let signer = &here.signer;
    let manifest = download_manifest(store, name, signer, &new_set.part).await?;

    let files = manifest.files();
    let sizes = store.list(Some(name)).await.map_err(&failed)?;
    let meter = ProgressMeter::new(sink, &format!("from {}: ", store.name()));
    let watch = CopyProgress {
        meter: &meter,
        total: sizes.iter().map(|object| object.size).sum(),
    };
    for file in &files {
        let path = new_set.part.entry(&file.name);
        download_file(store, &manifest, file, &path, Some(watch)).await?;
    }
    download_verification(store, name, signer, &new_set.part).await?;

    new_set.publish(manifest)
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
    let limit = file
        .size()
        .map_or(MAX_MANIFEST_BYTES, |size| size.saturating_add(1));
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

/// Turns the error `NotFound` into `None`.
fn if_there(read: io::Result<Vec<u8>>) -> io::Result<Option<Vec<u8>>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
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
