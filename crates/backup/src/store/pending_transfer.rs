//! Records each change to a store in a note file before the change starts. If the process is
//! killed, the next process uses the note to clean up.

use super::BackupStore;
use crate::backup_set::MANIFEST;
use crate::error::BackupError;
use kopsrun_journal::is_disk_full;
use kopsrun_safe_types::foreign::JoinName;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// The prefix of a note's file name, in the directory of sets.
const NOTE: &str = ".half-";

/// One line of a note file, stored as JSON.
#[derive(Debug, Serialize, Deserialize)]
enum TransferNoteLine {
    /// The first line, which names the store and the set that are changed.
    Set { store: String, set: String },
    /// An upload has started. If it is interrupted, it leaves invisible parts in the store.
    Begun { file: String, transfer: String },
}

/// The note file of one unfinished change. The process that makes the change holds a lock on it.
pub(super) struct TransferNote {
    set: String,
    /// The path and the open file, or `None` if the controller's disk is full.
    file: Option<(PathBuf, Mutex<File>)>,
}

/// Creates and locks an empty note in `root`.
fn create_locked(root: &Path) -> io::Result<(PathBuf, Mutex<File>)> {
    for count in 0u32.. {
        let path = root.entry(format!("{NOTE}{}-{count}", std::process::id()));
        let mut options = OpenOptions::new();
        match options
            .append(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
        {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
            Ok(file) => {
                file.lock()?;
                // Before the note was locked, another process may have removed it as
                // abandoned. In that case, try the next name.
                if path.exists() {
                    return Ok((path, Mutex::new(file)));
                }
            }
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// Turns the error of a full disk into `None`. A note only serves to tidy up after a kill, so its
/// lack must not stop a copy or a removal.
fn unless_full<T>(written: io::Result<T>) -> io::Result<Option<T>> {
    match written {
        Err(error) if is_disk_full(&error) => Ok(None),
        written => written.map(Some),
    }
}

impl TransferNote {
    /// Creates and locks a new note in `root` for a change to `set` in `store`.
    pub(super) fn begin(
        root: &Path,
        store: &dyn BackupStore,
        set: &str,
    ) -> Result<Self, BackupError> {
        let note = Self {
            set: set.to_owned(),
            file: unless_full(create_locked(root)).map_err(BackupError::io(root))?,
        };
        note.write(&TransferNoteLine::Set {
            store: store.name().to_owned(),
            set: set.to_owned(),
        })
        .map_err(BackupError::io(root))?;
        Ok(note)
    }

    /// Records the id of an upload of `file`, so that it can be aborted after a kill.
    pub(super) fn note_upload(&self, file: &str, transfer: &str) -> io::Result<()> {
        self.write(&TransferNoteLine::Begun {
            file: file.to_owned(),
            transfer: transfer.to_owned(),
        })
    }

    fn write(&self, line: &TransferNoteLine) -> io::Result<()> {
        let Some((_, file)) = &self.file else {
            return Ok(());
        };
        let mut file = file.lock().unwrap_or_else(PoisonError::into_inner);
        let text = format!("{}\n", serde_json::to_string(line)?);
        let written = file.write_all(text.as_bytes());
        unless_full(written.and_then(|()| file.sync_all())).map(drop)
    }

    /// Removes the note after the change has succeeded.
    pub(super) fn remove_note(self) -> Result<(), BackupError> {
        match &self.file {
            Some((path, _)) => fs::remove_file(path).map_err(BackupError::io(path)),
            None => Ok(()),
        }
    }

    /// Removes the files of a failed change. If that fails too, the note stays for the next process.
    pub(super) async fn undo(self, store: &dyn BackupStore) {
        if clean(store, &self.set).await.is_ok() {
            let _swept_later = self.remove_note();
        }
    }
}

/// Cleans up after processes that were killed while they changed this store.
pub(super) async fn clean_up_killed(
    root: &Path,
    store: &dyn BackupStore,
) -> Result<(), BackupError> {
    for entry in fs::read_dir(root).map_err(BackupError::io(root))? {
        let path = entry.map_err(BackupError::io(root))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !name.starts_with(NOTE) {
            continue;
        }

        // Skip a note that is gone, or whose process is alive.
        let Some(_lock) = File::open(&path)
            .ok()
            .filter(|note| note.try_lock().is_ok())
        else {
            continue;
        };

        let text = fs::read_to_string(&path).map_err(BackupError::io(&path))?;
        let mut lines = text
            .lines()
            .map_while(|line| serde_json::from_str(line).ok());
        let Some(TransferNoteLine::Set {
            store: store_name,
            set,
        }) = lines.next()
        else {
            // The process was killed before it changed anything.
            fs::remove_file(&path).map_err(BackupError::io(&path))?;
            continue;
        };
        if store_name != store.name() {
            continue;
        }

        let cleanup = async {
            for line in lines {
                if let TransferNoteLine::Begun { file, transfer } = line {
                    store.give_up(&set, &file, &transfer).await?;
                }
            }
            clean(store, &set).await
        };
        // A failed cleanup must not block the store. The note stays, and the next process tries again.
        if cleanup.await.is_ok() {
            fs::remove_file(&path).map_err(BackupError::io(&path))?;
        }
    }
    Ok(())
}

/// Removes a set's files unless it has a manifest. A set with a manifest is complete.
async fn clean(store: &dyn BackupStore, set: &str) -> io::Result<()> {
    let files = store.list(Some(set)).await?;
    if files.iter().any(|object| object.file == MANIFEST) {
        return Ok(());
    }
    for object in &files {
        store.remove(set, &object.file).await?;
    }
    store.remove_folder(set).await
}
