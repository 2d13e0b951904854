//! Compresses and encrypts the files of a new set as they arrive, and reads them back at the end.

use super::backup_set::{BackupSet, IncompleteSet, private_file};
use super::compress;
use super::encryption::{DecryptionKeys, KEY_FILE, SetEncryption};
use super::error::BackupError;
use super::manifest::{SetManifest, SetRecipients, StoredFile};
use super::plain_data::PlainFile;
use super::set_directory::SetDirectory;
use crate::PublicKey;
use kopsrun_safe_types::foreign::{FileName, JoinName};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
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
    pub(crate) fn pack_file(&self, name: &FileName, content: impl Read) -> Result<(), BackupError> {
        let recipients = match &mut self.lock().recipients {
            Some(recipients) => recipients.clone(),
            none => none.insert(self.seal.begin(&self.part)?).clone(),
        };
        let encryption = match self.seal {
            SetEncryption::Open => None,
            SetEncryption::Recipients(_) | SetEncryption::Identities { .. } => {
                Some(SetRecipients::Recipients)
            }
            SetEncryption::Passphrase(_) => Some(SetRecipients::Passphrase),
        };

        let file = self.name_packed(name);
        let path = self.part.entry(&file);
        let written = compress::pack(content, private_file(&path)?, &recipients)
            .map_err(BackupError::io(&path))?;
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
        read_back(&set, &self.seal.decryption_keys())?;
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

/// Checks that each file unpacks to its original content. If only public keys are known, it checks the encrypted bytes on disk instead.
fn read_back(set: &BackupSet, keys: &DecryptionKeys) -> Result<(), BackupError> {
    for (name, sum) in list_files(&set.manifest) {
        let Some(stored) = set.manifest.stored_file(name) else {
            continue;
        };
        if stored.encryption.is_some() && keys.is_empty() {
            set.verify_stored(stored)?;
            continue;
        }

        // Each pass keeps one processor busy. The file is our own, so it may be unpacked before its
        // hash is known.
        let mut verified = Ok(());
        let back = std::thread::scope(|threads| {
            threads.spawn(|| verified = set.verify_stored(stored));
            set.unpack(stored, keys, std::io::sink())
        });
        verified?;
        if back?.sha256 != *sum {
            return Err(BackupError::Damaged {
                path: set.dir.entry(&stored.file),
                reason: "the data read back differs from the data written: the disk may be faulty"
                    .to_owned(),
            });
        }
    }
    Ok(())
}
