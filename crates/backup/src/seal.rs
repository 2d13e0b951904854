//! Compresses and encrypts the files of a new set as they arrive, and reads them back at the end.

use super::backup_set::{BackupSet, IncompleteSet, private_file};
use super::compress;
use super::encryption::{DecryptionKeys, KEY_FILE, SetEncryption};
use super::error::BackupError;
use super::growing_file::GrowingFile;
use super::manifest::{SetManifest, SetRecipients, StoredFile};
use super::plain_data::PlainFile;
use super::set_directory::SetDirectory;
use crate::PublicKey;
use kopsrun_safe_types::foreign::{FileName, JoinName};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Stores the files of one new set. Its clones work on the same set.
#[derive(Clone)]
pub(crate) struct SetPacker {
    part: PathBuf,
    directory: SetDirectory,
    seal: SetEncryption,
    /// True if the files are compressed. Otherwise they stay unchanged, so other programs can read
    /// them.
    is_compressed: bool,
    packed: Arc<Mutex<PackedFiles>>,
}

#[derive(Default)]
struct PackedFiles {
    /// The public keys to encrypt for, or `None` until the first file is packed. With a passphrase,
    /// the set's own key is created at that time.
    recipients: Option<Vec<PublicKey>>,
    stored: BTreeMap<FileName, StoredFile>,
    /// The SHA-256 of the content of each file that was already unpacked again.
    unpacked: BTreeMap<FileName, String>,
}

/// Runs `work` on a blocking thread. If the thread fails, the error names `path`.
pub(crate) async fn run_blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BackupError> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended
        .map_err(std::io::Error::other)
        .map_err(BackupError::io(path))
}

impl SetPacker {
    /// Creates a packer that compresses the files only if it also encrypts them.
    pub(crate) fn new(new_set: &IncompleteSet, seal: &SetEncryption) -> Self {
        Self {
            part: new_set.part.clone(),
            directory: new_set.directory.clone(),
            seal: seal.clone(),
            is_compressed: !seal.is_plain(),
            packed: Arc::default(),
        }
    }

    pub(crate) fn always_compressed(self) -> Self {
        Self {
            is_compressed: true,
            ..self
        }
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// Returns the path of the set's file `name`, for messages.
    pub(crate) fn locate_file(&self, name: &FileName) -> PathBuf {
        self.part.entry(name)
    }

    /// Creates the file that receives the content of `name`. It is a named file in the set only if
    /// the set is neither compressed nor encrypted.
    pub(crate) fn create_file(&self, name: &FileName) -> Result<(PlainFile, File), BackupError> {
        if self.is_compressed {
            return PlainFile::create(&self.directory);
        }
        let path = self.locate_file(name);
        let writer = private_file(&path)?;
        Ok((PlainFile::in_set(path), writer))
    }

    /// Removes the partly received data of a file that will not be in the set.
    pub(crate) fn discard_file(&self, name: &FileName) {
        for name in [name.to_string(), self.name_packed(name)] {
            let _may_not_exist = fs::remove_file(self.part.entry(name));
        }
    }

    /// Packs a completely written file from [`Self::create_file`] into the set, or syncs it to
    /// disk.
    pub(crate) fn store_file(&self, name: &FileName, plain: &PlainFile) -> Result<(), BackupError> {
        let path = self.locate_file(name);
        let content = File::open(plain.path()).map_err(BackupError::io(&path))?;
        if self.is_compressed {
            self.pack_file(name, content)
        } else {
            content.sync_all().map_err(BackupError::io(&path))
        }
    }

    /// Writes the packed form of the set's file `name`.
    fn pack_file(&self, name: &FileName, content: impl Read) -> Result<(), BackupError> {
        let path = self.part.entry(self.name_packed(name));
        self.write_packed(name, content, private_file(&path)?)
    }

    /// Like [`Self::pack_file`], and unpacks the file again while it is written. So only its hash
    /// on disk remains to be checked at the end.
    pub(crate) fn pack_large_file(
        &self,
        name: &FileName,
        content: impl Read,
    ) -> Result<(), BackupError> {
        let keys = self.seal.decryption_keys();
        if keys.is_empty() {
            return self.pack_file(name, content);
        }

        // With a passphrase, this writes the key file that the reader needs.
        self.list_recipients()?;
        let path = self.part.entry(self.name_packed(name));
        let file = private_file(&path)?;
        let growing = GrowingFile::default();
        let follower = growing.open_follower(&path);
        let unpack = || {
            let identities = keys.identities_for_set(&self.part)?;
            compress::unpack(follower?, Some(&identities), std::io::sink())
        };

        // The closure owns `growing`, so a failed write drops it, which ends the reader.
        let back = std::thread::scope(move |threads| {
            let reader = threads.spawn(unpack);
            self.write_packed(name, content, file)?;
            growing.mark_complete();
            Ok::<_, BackupError>(reader.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })?;
        let back = back.map_err(BackupError::io(&path))?;
        self.lock().unpacked.insert(name.clone(), back.sha256);
        Ok(())
    }

    fn list_recipients(&self) -> Result<Vec<PublicKey>, BackupError> {
        Ok(match &mut self.lock().recipients {
            Some(recipients) => recipients.clone(),
            none => none.insert(self.seal.begin(&self.part)?).clone(),
        })
    }

    fn write_packed(
        &self,
        name: &FileName,
        content: impl Read,
        into: File,
    ) -> Result<(), BackupError> {
        let recipients = self.list_recipients()?;
        let encryption = match self.seal {
            SetEncryption::Open => None,
            SetEncryption::Recipients(_) | SetEncryption::Identities { .. } => {
                Some(SetRecipients::Recipients)
            }
            SetEncryption::Passphrase(_) => Some(SetRecipients::Passphrase),
        };

        let file = self.name_packed(name);
        let path = self.part.entry(&file);
        let written = compress::pack(content, into, &recipients).map_err(BackupError::io(&path))?;
        let stored = StoredFile {
            of: name.clone(),
            file: FileName::made_of(&file),
            size: written.size,
            sha256: written.sha256,
            encryption,
        };
        self.lock().stored.insert(name.clone(), stored);
        Ok(())
    }

    /// Publishes a second set with the files of `manifest`, which are already packed. They are hard
    /// links, so they take no space.
    pub(crate) async fn publish_linked(
        &self,
        new_set: IncompleteSet,
        manifest: SetManifest,
    ) -> Result<BackupSet, BackupError> {
        let key = matches!(self.seal, SetEncryption::Passphrase(_)).then_some(KEY_FILE);
        let stored = self.list_stored(&manifest);
        for name in stored.iter().map(|packed| &*packed.file).chain(key) {
            let link = new_set.part.entry(name);
            fs::hard_link(self.part.entry(name), &link).map_err(BackupError::io(&link))?;
        }
        self.publish(new_set, manifest).await
    }

    /// Runs [`Self::complete_manifest`] on a blocking thread, and publishes the set.
    pub(crate) async fn publish(
        &self,
        new_set: IncompleteSet,
        manifest: SetManifest,
    ) -> Result<BackupSet, BackupError> {
        let packer = self.clone();
        let part = new_set.part.clone();
        // Publish the set here and not on the blocking thread, which keeps running if this future
        // is cancelled.
        let checked =
            run_blocking(&self.part, move || packer.complete_manifest(part, manifest)).await??;
        new_set.finish(checked)
    }

    /// Adds the packed files to the manifest, and reads them back from the directory `part`.
    pub(crate) fn complete_manifest(
        &self,
        part: PathBuf,
        mut manifest: SetManifest,
    ) -> Result<SetManifest, BackupError> {
        manifest.stored = self.list_stored(&manifest);
        let set = BackupSet {
            dir: part,
            manifest,
            directory: self.directory.clone(),
        };
        let unpacked = self.lock().unpacked.clone();
        read_back(&set, &self.seal.decryption_keys(), &unpacked)?;
        Ok(set.manifest)
    }

    fn list_stored(&self, manifest: &SetManifest) -> Vec<StoredFile> {
        let packed = self.lock();
        list_files(manifest)
            .filter_map(|(name, _)| packed.stored.get(name).cloned())
            .collect()
    }

    fn name_packed(&self, name: &FileName) -> String {
        if self.seal.is_plain() {
            format!("{name}.zst")
        } else {
            format!("{name}.zst.age")
        }
    }

    fn lock(&self) -> MutexGuard<'_, PackedFiles> {
        self.packed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the name and SHA-256 of each file of the set, before it was packed.
fn list_files(manifest: &SetManifest) -> impl Iterator<Item = (&FileName, &String)> {
    let snapshot = manifest.snapshot.iter().map(|s| (&s.file, &s.sha256));
    snapshot.chain(manifest.nodes.iter().map(|n| (&n.archive, &n.sha256)))
}

/// Checks the bytes of each file on disk, and that they unpack to the original content unless only
/// public keys are known. `unpacked` has the hashes of the files that need not be unpacked again.
fn read_back(
    set: &BackupSet,
    keys: &DecryptionKeys,
    unpacked: &BTreeMap<FileName, String>,
) -> Result<(), BackupError> {
    for (name, sum) in list_files(&set.manifest) {
        let Some(stored) = set.manifest.stored_file(name) else {
            continue;
        };
        set.verify_stored(stored)?;
        if stored.encryption.is_some() && keys.is_empty() {
            continue;
        }

        let back = match unpacked.get(name) {
            Some(back) => back.clone(),
            None => set.unpack(stored, keys, std::io::sink())?.sha256,
        };
        if back != *sum {
            return Err(BackupError::Damaged {
                path: set.dir.entry(&stored.file),
                reason: "the data read back differs from the data written: the disk may be faulty"
                    .to_owned(),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::generate_identity;
    use sha2::{Digest, Sha256};

    #[test]
    fn a_large_file_is_unpacked_while_it_is_written() {
        let state = tempfile::tempdir().expect("a directory");
        let sets = SetDirectory::in_state(state.path());
        let new_set = IncompleteSet::new(&sets, "etcd", jiff::Timestamp::now()).expect("a set");
        let seal = SetEncryption::for_identities(vec![generate_identity()], Vec::new());
        let packer = SetPacker::new(&new_set, &seal);
        let content = vec![7; 1 << 20];

        let whole = FileName::made_of("whole");
        packer.pack_large_file(&whole, &*content).expect("packed");
        assert_eq!(
            packer.lock().unpacked[&whole],
            hex::encode(Sha256::digest(&content))
        );

        // A directory can be opened, but not read. The reader must not wait for the rest for ever.
        let broken = content.chain(File::open(state.path()).expect("opened"));
        assert!(
            packer
                .pack_large_file(&FileName::made_of("broken"), broken)
                .is_err()
        );
    }
}
