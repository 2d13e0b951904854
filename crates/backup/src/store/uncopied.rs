//! Remembers which stores a set has yet to reach, so that a later run can copy it.

use crate::backup_set::private_dir;
use crate::error::BackupError;
use crate::set_directory::SetDirectory;
use kopsrun_safe_types::foreign::JoinName;
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

/// The notes of one store: an empty file for each set that it lacks. They are in the state
/// directory, because a note lets a plain set leave the controller.
pub struct UncopiedSets(PathBuf);

/// The note of one set. While it is held, no other process of the controller copies the set.
pub struct UncopiedSet {
    path: PathBuf,
    _lock: File,
}

/// Returns the name of the folder for the controller's notes about a store.
pub(super) fn name_store(here: &SetDirectory, store: &str) -> String {
    let both = Sha256::new()
        .chain_update(here.path.as_os_str().as_encoded_bytes())
        .chain_update([0])
        .chain_update(store);
    hex::encode(&both.finalize()[..16])
}

impl UncopiedSets {
    pub fn new(here: &SetDirectory, store: &str) -> Self {
        let notes = here.private().join(".uncopied");
        Self(notes.entry(name_store(here, store)))
    }

    /// Notes that the store lacks the set.
    ///
    /// # Errors
    /// The note can't be written.
    pub fn add(&self, set: &str) -> Result<(), BackupError> {
        private_dir(&self.0)?;
        let path = self.0.entry(set);
        let created = File::options().append(true).create(true).open(&path);
        created.map(drop).map_err(BackupError::io(&path))
    }

    /// Returns the names of the sets that the store lacks, in no order.
    ///
    /// # Errors
    /// The notes can't be read.
    pub fn list(&self) -> Result<Vec<String>, BackupError> {
        let read_names = || {
            let entries = crate::error::if_there(fs::read_dir(&self.0))?;
            let entries = entries.into_iter().flatten();
            let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
            names.collect::<io::Result<_>>()
        };
        read_names().map_err(BackupError::io(&self.0))
    }

    /// Returns the note of the set, or `None` if there is none, or if another process holds it.
    pub fn hold(&self, set: &str) -> Option<UncopiedSet> {
        let path = self.0.entry(set);
        let lock = File::open(&path).ok()?;
        lock.try_lock().ok()?;
        path.exists().then_some(UncopiedSet { path, _lock: lock })
    }
}

impl UncopiedSet {
    /// Removes the note. One that stays only makes the next run compare the copy again.
    pub fn remove(self) {
        let _compared_again = fs::remove_file(&self.path);
    }
}
