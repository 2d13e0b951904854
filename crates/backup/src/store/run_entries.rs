//! Keeps the signed entries of the shared history in a store. An entry is never changed: a later
//! state of its run is another file, so a store may forbid replacing and deleting.

use super::listing::collect_at_once;
use super::{BackupStore, StoredObject};
use crate::backup_set::private_dir;
use crate::error::{BackupError, if_there};
use crate::set_directory::SetDirectory;
use crate::sign::SignedKind;
use crate::trusted_signers::TrustedSigners;
use jiff::Timestamp;
use kopsrun_safe_types::foreign::JoinName;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::{fs, io};
use tokio::io::AsyncReadExt;

/// The largest size of an entry, in bytes.
const MAX_ENTRY_BYTES: u64 = 256 << 10;

/// The two parts of the history. Backups are many, so a reader of changes doesn't list them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryPart {
    Changes,
    Backups,
}

impl HistoryPart {
    /// Returns the folder of a run, whose id begins with its month.
    fn name_folder(self, id: &str) -> String {
        let month = id.get(..6).unwrap_or(id);
        match self {
            Self::Changes => format!("runs-{month}"),
            Self::Backups => format!("runs-backups-{month}"),
        }
    }
}

/// An entry as a store has it: a line of JSON, and its signature.
#[derive(Debug, Clone)]
pub struct SignedEntry {
    folder: String,
    file: String,
    text: Vec<u8>,
}

impl SignedEntry {
    /// Signs `line`, which describes the run `id` after `events` events.
    ///
    /// # Errors
    /// The signing key can't be read or created.
    pub fn new(
        here: &SetDirectory,
        part: HistoryPart,
        id: &str,
        events: u64,
        line: &str,
    ) -> Result<Self, BackupError> {
        let signature = here.signer.sign(SignedKind::RunEntry, line.as_bytes())?;
        Ok(Self {
            folder: part.name_folder(id),
            file: format!("{id}.{events}.txt"),
            text: format!("{line}\n{signature}").into_bytes(),
        })
    }

    /// Keeps the entry on the controller until [`Self::send`] has brought it to `store`.
    pub fn queue(&self, here: &SetDirectory, store: &dyn BackupStore) {
        let queue = locate_queue(here, store);
        // A controller with a full disk still sends the entry.
        let _unqueued = private_dir(&queue);
        let _unqueued = fs::write(queue.entry(self.name_queued()), &self.text);
    }

    fn name_queued(&self) -> String {
        format!("{}@{}", self.folder, self.file)
    }

    /// Writes the entry, and then those that the store has missed.
    ///
    /// # Errors
    /// The store fails for this entry.
    pub async fn send(
        &self,
        here: &SetDirectory,
        store: &dyn BackupStore,
    ) -> Result<(), BackupError> {
        let queue = locate_queue(here, store);
        let write = async |entry: &Self| {
            let size = entry.text.len() as u64;
            let mut text = entry.text.as_slice();
            let written = store.write(&entry.folder, &entry.file, &mut text, size, &|_| Ok(()));
            written.await?;
            let _sent_again = fs::remove_file(queue.entry(entry.name_queued()));
            io::Result::Ok(())
        };
        write(self).await.map_err(BackupError::store(store))?;

        for name in crate::backup_set::list_folders(&queue).unwrap_or_default() {
            if let Some((folder, file)) = name.split_once('@')
                && let Ok(text) = fs::read(queue.entry(&name))
            {
                let missed = Self {
                    folder: folder.to_owned(),
                    file: file.to_owned(),
                    text,
                };
                let _stays_queued = write(&missed).await;
            }
        }
        Ok(())
    }
}

fn locate_queue(here: &SetDirectory, store: &dyn BackupStore) -> PathBuf {
    let name = super::uncopied::name_store(here, store.name());
    here.private().join(".unshared").entry(name)
}

/// The latest state of one run in a store.
pub struct StoredEntry {
    /// The id of the run, as the file's name has it.
    pub id: String,
    pub line: Vec<u8>,
    pub is_trusted: bool,
}

/// Reads the latest entry of each run that began within `period`. An entry that isn't trusted never
/// hides one that is.
///
/// # Errors
/// The store fails, or the controller's trust list can't be read.
pub async fn read_entries(
    here: &SetDirectory,
    store: &dyn BackupStore,
    part: HistoryPart,
    period: &Range<Timestamp>,
) -> Result<Vec<StoredEntry>, BackupError> {
    let [first, last] = [period.start, period.end].map(kopsrun_journal::new_id);
    let months = part.name_folder(&first)..=part.name_folder(&last);
    let folders = store.list_folders().await;
    let mut folders = folders.map_err(BackupError::store(store))?;
    folders.retain(|name| months.contains(name) && name.len() == months.start().len());
    let listings = folders.into_iter();
    let listings = listings.map(|name| async move { store.list(Some(&name)).await });

    let mut runs = BTreeMap::<String, BTreeMap<u64, StoredObject>>::new();
    for object in collect_at_once(store, listings).await?.concat() {
        let name = object.file.strip_suffix(".txt");
        if let Some((id, events)) = name.and_then(|name| name.split_once('.'))
            && let Ok(events) = events.parse()
            && (first.as_str()..last.as_str()).contains(&id)
        {
            let states = runs.entry(id.to_owned()).or_default();
            states.insert(events, object);
        }
    }

    let trusted = &here.signer.read_trust()?;
    let reads = runs.into_iter();
    let reads = reads.map(|(id, states)| read_latest(store, trusted, id, states));
    let entries = collect_at_once(store, reads).await?;
    Ok(entries.into_iter().flatten().collect())
}

/// The fields of an entry that its file's name repeats.
#[derive(serde::Deserialize)]
struct EntryPosition {
    id: String,
    events: u64,
}

async fn read_latest(
    store: &dyn BackupStore,
    trusted: &TrustedSigners,
    id: String,
    states: BTreeMap<u64, StoredObject>,
) -> io::Result<Option<StoredEntry>> {
    let mut untrusted = None;
    for (events, object) in states.into_iter().rev() {
        let Some(reader) = if_there(store.read(&object.set, &object.file).await)? else {
            continue;
        };
        let mut text = Vec::new();
        reader.take(MAX_ENTRY_BYTES).read_to_end(&mut text).await?;

        let mut parts = text.splitn(2, |byte| *byte == b'\n');
        let line = parts.next().unwrap_or_default();
        let name = format!("run-{id}");
        let doubt = trusted.find_doubt(SignedKind::RunEntry, &name, line, parts.next());
        // A signature doesn't cover the file's name, so a copy could pose as a later state.
        let position = serde_json::from_slice::<EntryPosition>(line);
        let is_in_place = position.is_ok_and(|own| own.id == id && own.events == events);
        let entry = StoredEntry {
            id: id.clone(),
            line: line.to_vec(),
            is_trusted: doubt.is_none() && is_in_place,
        };
        if entry.is_trusted {
            return Ok(Some(entry));
        }
        untrusted.get_or_insert(entry);
    }
    Ok(untrusted)
}
