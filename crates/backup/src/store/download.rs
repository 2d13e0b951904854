//! Downloads a set. Each file comes from the first store that has it intact.

use super::copy::CopyProgress;
use super::remote_sets::{download_file, download_manifest, download_verification};
use super::{BackupStore, is_plain};
use crate::backup_set::{BackupSet, IncompleteSet, MANIFEST};
use crate::error::BackupError;
use crate::manifest::SetManifest;
use crate::progress::ProgressMeter;
use crate::set_directory::SetDirectory;
use futures::future::join_all;
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::JoinName;
use std::path::Path;
use std::sync::Arc;

/// Downloads a set into the directory of sets. It appears there only after every file has matched
/// the manifest. Returns `None` if no store has the set.
///
/// # Errors
/// No store has a trusted manifest or an intact copy of some file. The last error is the decisive one.
pub async fn download(
    stores: &[Arc<dyn BackupStore>],
    name: &str,
    here: &SetDirectory,
    sink: &dyn EventSink,
) -> Result<Option<BackupSet>, Vec<BackupError>> {
    if !is_plain(name) {
        return Ok(None);
    }

    let mut failures = Vec::new();
    let mut holders = Vec::new();
    let mut is_there = false;
    let listings = join_all(stores.iter().map(|store| store.list(Some(name)))).await;
    for (store, files) in stores.iter().zip(listings) {
        match files {
            Ok(files) if files.is_empty() => {}
            Ok(files) => {
                // Files without a manifest are no set, but may make up for another store's damage.
                is_there |= files.iter().any(|object| object.file == MANIFEST);
                holders.push(store.as_ref());
            }
            Err(error) => failures.push(BackupError::store(store.as_ref())(error)),
        }
    }
    if !is_there {
        return if failures.is_empty() {
            Ok(None)
        } else {
            Err(failures)
        };
    }

    let mut download = SetDownload {
        stores: holders,
        failures,
    };
    let set = download.put_together(name, here, sink).await;
    set.map(Some).ok_or(download.failures)
}

struct SetDownload<'a> {
    /// The stores that have any file of the set.
    stores: Vec<&'a dyn BackupStore>,
    failures: Vec<BackupError>,
}

impl SetDownload<'_> {
    /// Returns the new set on the controller, or `None` after a failure that no store makes up for.
    async fn put_together(
        &mut self,
        name: &str,
        here: &SetDirectory,
        sink: &dyn EventSink,
    ) -> Option<BackupSet> {
        let new_set = self.note_failure(IncompleteSet::with_name(here, name))?;
        let dir = &new_set.part;
        let mut manifest = None;
        for store in self.stores.clone() {
            if manifest.is_none() {
                let downloaded = download_manifest(store, name, &here.signer, dir).await;
                manifest = self.note_failure(downloaded);
            }
        }
        let manifest = manifest?;

        self.download_files(&manifest, dir, sink).await?;
        for store in &self.stores {
            let _stays_unverified = download_verification(*store, name, &here.signer, dir).await;
        }
        let set = self.note_failure(new_set.publish(manifest))?;

        for why in &self.failures {
            sink.warn(None, format!("another store was used: {why}"));
        }
        Some(set)
    }

    async fn download_files(
        &mut self,
        manifest: &SetManifest,
        dir: &Path,
        sink: &dyn EventSink,
    ) -> Option<()> {
        let files = manifest.files();
        let meter = ProgressMeter::new(sink, &format!("from {}: ", self.stores[0].name()));
        let watch = CopyProgress {
            meter: &meter,
            total: files.iter().filter_map(|file| file.size()).sum(),
        };

        'files: for file in &files {
            let path = dir.entry(&file.name);
            for store in self.stores.clone() {
                let downloaded = download_file(store, manifest, file, &path, Some(watch)).await;
                if self.note_failure(downloaded).is_some() {
                    continue 'files;
                }
                let _may_not_exist = std::fs::remove_file(&path);
            }
            return None;
        }
        Some(())
    }

    fn note_failure<T>(&mut self, result: Result<T, BackupError>) -> Option<T> {
        result.map_err(|why| self.failures.push(why)).ok()
    }
}
