//! Lists the sets in one location. Names tell the time, so a reader that needs only the newest sets
//! reads no others, however many there are.

use super::{BackupStore, StoredObject, is_plain};
use crate::backup_set::{
    BackupSet, CLUSTER_KIND, MANIFEST, MAX_MANIFEST_BYTES, SNAPSHOT_KINDS, SetListing, list_folders,
};
use crate::error::{BackupError, if_there};
use crate::set_directory::SetDirectory;
use crate::{sign, verification};
use futures::{StreamExt, TryStreamExt, stream};
use kopsrun_safe_types::foreign::JoinName;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;
use tokio::io::AsyncReadExt;

/// The number of concurrent requests to a store.
const AT_ONCE: usize = 32;
/// The number of sets that are read first. Each further batch is twice as large.
const FIRST_BATCH: usize = 4;
/// The number of older sets of one kind among which a verified one is searched.
const MAX_UNVERIFIED: usize = 1000;

/// The sets that a listing must have.
#[derive(Clone, Copy)]
pub enum ListingDepth<'a> {
    All,
    Named(&'a str),
    /// Of each kind with a snapshot, the newest set that the function accepts, and the newest
    /// verified one. The listing may have more.
    Newest(&'a (dyn Fn(&BackupSet) -> bool + Sync)),
}

/// Lists the sets in the controller's directory. A damaged set is in [`SetListing::damaged`].
///
/// # Errors
/// The directory can't be read.
pub async fn list_controller_sets(
    directory: &SetDirectory,
    depth: ListingDepth<'_>,
) -> Result<SetListing, BackupError> {
    let location = SetLocation {
        store: None,
        directory,
    };
    location.list(depth).await
}

/// Lists the sets in a store. Only their manifests and drill results are downloaded, into `scratch`.
/// A set without a trusted signature or with a missing file is listed as damaged.
///
/// # Errors
/// The store fails, or `scratch` can't be written.
pub async fn list_sets(
    store: &dyn BackupStore,
    here: &SetDirectory,
    scratch: &Path,
    depth: ListingDepth<'_>,
) -> Result<SetListing, BackupError> {
    let mut manifests = here.at(scratch.to_owned());
    manifests.has_only_manifests = true;
    let location = SetLocation {
        store: Some(store),
        directory: &manifests,
    };
    location.list(depth).await
}

struct SetLocation<'a> {
    store: Option<&'a dyn BackupStore>,
    /// The sets themselves, or the place for the manifests of `store`.
    directory: &'a SetDirectory,
}

impl SetLocation<'_> {
    async fn list(&self, depth: ListingDepth<'_>) -> Result<SetListing, BackupError> {
        let mut listing = SetListing::default();
        match (depth, self.store) {
            (ListingDepth::All, None) => return crate::list(self.directory),
            (ListingDepth::All, Some(store)) => {
                let objects = store.list(None).await.map_err(BackupError::store(store))?;
                self.download_sets(store, &objects, &mut listing).await?;
            }
            (ListingDepth::Named(name), _) => {
                let mut names = self.list_names().await?;
                names.retain(|other| other == name);
                self.read_sets(&names, &mut listing).await?;
            }
            (ListingDepth::Newest(is_wanted), _) => {
                let names = self.list_names().await?;
                for kind in SNAPSHOT_KINDS {
                    self.read_newest(kind, &names, is_wanted, &mut listing)
                        .await?;
                }
            }
        }
        listing.sort();
        Ok(listing)
    }

    async fn list_names(&self) -> Result<Vec<String>, BackupError> {
        match self.store {
            Some(store) => store
                .list_folders()
                .await
                .map_err(BackupError::store(store)),
            None => list_folders(&self.directory.path),
        }
    }

    /// Reads the sets of `kind` from the newest on, until one is wanted. Then reads only verified ones,
    /// until one of those is wanted.
    async fn read_newest(
        &self,
        kind: &str,
        names: &[String],
        is_wanted: &(dyn Fn(&BackupSet) -> bool + Sync),
        listing: &mut SetListing,
    ) -> Result<(), BackupError> {
        let prefix = format!("{kind}-");
        let mut names = names.to_vec();
        names.retain(|name| name.starts_with(&prefix) && is_plain(name));
        names.sort_unstable_by(|one, other| other.cmp(one));

        let mut rest = names.as_slice();
        let mut size = FIRST_BATCH;
        let mut has_newest = false;
        while !rest.is_empty() {
            let batch;
            (batch, rest) = rest.split_at(size.min(rest.len()));
            size *= 2;

            let known = listing.sets.len();
            if has_newest {
                let verified = self.select_verified(batch).await?;
                self.read_sets(&verified, listing).await?;
            } else {
                self.read_sets(batch, listing).await?;
            }

            for set in &listing.sets[known..] {
                if !is_wanted(set) || kind == CLUSTER_KIND && !set.manifest.is_complete() {
                    continue;
                }
                if set.read_verification().is_some() {
                    return Ok(());
                }
                if set.is_whole() {
                    has_newest = true;
                    rest = &rest[..MAX_UNVERIFIED.min(rest.len())];
                }
            }
        }
        Ok(())
    }

    /// Returns the sets that have the file of a verification. Its content is not checked.
    async fn select_verified(&self, names: &[String]) -> Result<Vec<String>, BackupError> {
        let Some(store) = self.store else {
            let root = &self.directory.path;
            let mut names = names.to_vec();
            names.retain(|name| root.entry(name).entry(verification::FILE).exists());
            return Ok(names);
        };

        let probes = names.iter().cloned().map(|name| async move {
            let found = if_there(store.read(&name, verification::FILE).await)?;
            Ok(found.map(|_| name))
        });
        let found: Vec<_> = collect_at_once(store, probes).await?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn read_sets(&self, names: &[String], into: &mut SetListing) -> Result<(), BackupError> {
        let Some(store) = self.store else {
            for name in names {
                into.add(self.directory, name, &self.directory.path);
            }
            return Ok(());
        };

        let folders = names.iter().cloned();
        let folders = folders.map(|name| async move { store.list(Some(&name)).await });
        let objects = collect_at_once(store, folders).await?.concat();
        self.download_sets(store, &objects, into).await
    }

    /// Downloads the small files among `objects`, and adds their sets to the listing.
    async fn download_sets(
        &self,
        store: &dyn BackupStore,
        objects: &[StoredObject],
        into: &mut SetListing,
    ) -> Result<(), BackupError> {
        let scratch = &self.directory.path;
        let mut names: BTreeSet<&str> = objects.iter().map(|object| &*object.set).collect();
        names.retain(|name| is_plain(name));
        for name in &names {
            fs::create_dir(scratch.entry(name)).map_err(BackupError::io(scratch))?;
        }

        let signed = [MANIFEST, verification::FILE];
        let signatures = signed.map(sign::signature_file);
        let mut small_files = objects.to_vec();
        small_files.retain(|StoredObject { set, file, .. }| {
            let is_small = signed.contains(&&**file)
                || signatures.contains(file)
                || file == verification::FAILURE_FILE;
            is_small && is_plain(set)
        });
        let downloads = small_files.into_iter();
        let downloads = downloads.map(|object| download_small_file(store, object, scratch));
        collect_at_once(store, downloads).await?;

        let origin = Path::new(store.name());
        let mut found = SetListing::default();
        for name in names {
            found.add(self.directory, name, origin);
        }
        into.damaged.append(&mut found.damaged);

        let sizes: BTreeMap<(&str, &str), u64> = objects
            .iter()
            .map(|object| ((&*object.set, &*object.file), object.size))
            .collect();
        for set in found.sets {
            let name = &set.manifest.set;
            let size_of = |file: &str| sizes.get(&(name, file)).copied();
            let mut files = set.manifest.files().into_iter();
            if let Some(file) = files.find(|file| size_of(&file.name).is_none()) {
                let path = origin.entry(name).entry(&file.name);
                let reason = "it is missing, but the manifest lists it".to_owned();
                into.damaged
                    .push((name.clone(), BackupError::Damaged { path, reason }));
                continue;
            }

            // This revokes only the copy of the verification in `scratch`.
            if !set.manifest.has_all_files(&size_of) {
                set.revoke()?;
            }
            into.sets.push(set);
        }
        Ok(())
    }
}

pub(super) async fn collect_at_once<T, F: Future<Output = io::Result<T>>>(
    store: &dyn BackupStore,
    requests: impl Iterator<Item = F>,
) -> Result<Vec<T>, BackupError> {
    let requests: Vec<F> = requests.collect();
    let answers = stream::iter(requests).buffered(AT_ONCE).try_collect();
    answers.await.map_err(BackupError::store(store))
}

/// Downloads a file that is not checked yet and may be huge, so it goes to disk instead of memory.
async fn download_small_file(
    store: &dyn BackupStore,
    object: StoredObject,
    scratch: &Path,
) -> io::Result<()> {
    // Another controller may have pruned the set since it was listed.
    let Some(from) = if_there(store.read(&object.set, &object.file).await)? else {
        return Ok(());
    };
    let path = scratch.entry(&object.set).entry(&object.file);
    let mut into = tokio::fs::File::create(path).await?;
    // One byte more, so that the reader refuses this set alone.
    tokio::io::copy(&mut from.take(MAX_MANIFEST_BYTES + 1), &mut into).await?;
    Ok(())
}
