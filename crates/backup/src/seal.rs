//! The files of a new set are compressed, encrypted and read back.

use super::backup_set::{BackupSet, IncompleteSet, private_file};
use super::compress;
use super::encryption::{DecryptionKeys, KEY_FILE, SetEncryption};
use super::error::BackupError;
use super::manifest::{SetManifest, SetRecipients, StoredFile};
use super::set_directory::SetDirectory;
use crate::PublicKey;
use kopsrun_safe_types::foreign::{FileName, JoinName};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

/// Packs the files of one new set.
pub(crate) struct SetPacker {
    part: PathBuf,
    directory: SetDirectory,
    seal: SetEncryption,
    /// Known from the first file on: for a passphrase, the set gets a key of its own then.
    recipients: Option<Vec<PublicKey>>,
    stored: Vec<StoredFile>,
}

/// Runs `work` on a blocking thread. `path` is named if the thread fails.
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
    pub(crate) fn new(made: &IncompleteSet, seal: &SetEncryption) -> Self {
        Self {
            part: made.part.clone(),
            directory: made.directory.clone(),
            seal: seal.clone(),
            recipients: None,
            stored: Vec::new(),
        }
    }

    /// Writes the packed form of the set's file `name`. The plain file stays until [`Self::pack_all`].
    pub(crate) fn pack_file(
        &mut self,
        name: &FileName,
        content: impl Read,
    ) -> Result<(), BackupError> {
        let recipients = match &mut self.recipients {
            Some(recipients) => recipients,
            none => none.insert(self.seal.begin(&self.part)?),
        };
        let encryption = match self.seal {
            SetEncryption::Open => None,
            SetEncryption::Recipients(_) | SetEncryption::Identities { .. } => {
                Some(SetRecipients::Recipients)
            }
            SetEncryption::Passphrase(_) => Some(SetRecipients::Passphrase),
        };
        let file = match encryption {
            None => format!("{name}.zst"),
            Some(_) => format!("{name}.zst.age"),
        };
        let path = self.part.entry(&file);
        let written = compress::pack(content, private_file(&path)?, recipients)
            .map_err(BackupError::io(&path))?;
        self.stored.push(StoredFile {
            of: name.clone(),
            file: FileName::made_of(&file),
            size: written.size,
            sha256: written.sha256,
            encryption,
        });
        Ok(())
    }

    /// A second set with the files that are packed so far. They are hard links, so they take no space.
    pub(crate) async fn publish_packed(
        &self,
        made: IncompleteSet,
        mut manifest: SetManifest,
    ) -> Result<BackupSet, BackupError> {
        let key = matches!(self.seal, SetEncryption::Passphrase(_)).then_some(KEY_FILE);
        for name in self.stored.iter().map(|one| &*one.file).chain(key) {
            let link = made.part.entry(name);
            fs::hard_link(self.part.entry(name), &link).map_err(BackupError::io(&link))?;
        }
        manifest.stored.clone_from(&self.stored);
        let keys = self.seal.decryption_keys();
        let publish = move || {
            let set = BackupSet {
                dir: made.part.clone(),
                directory: made.directory.clone(),
                manifest,
            };
            read_back(&set, &keys)?;
            made.finish(set.manifest)
        };
        run_blocking(&self.part, publish).await?
    }

    /// Runs [`Self::pack_all`] on a blocking thread.
    pub(crate) async fn pack_set(self, manifest: SetManifest) -> Result<SetManifest, BackupError> {
        run_blocking(&self.part.clone(), move || self.pack_all(manifest)).await?
    }

    /// Packs the files that are left, removes the plain ones, and reads all back.
    pub(crate) fn pack_all(
        mut self,
        mut manifest: SetManifest,
    ) -> Result<SetManifest, BackupError> {
        let packed = Vec::from_iter(self.stored.iter().map(|one| one.of.clone()));
        for (name, _) in list_files(&manifest) {
            let plain = self.part.entry(name);
            if !packed.contains(name) {
                self.pack_file(name, File::open(&plain).map_err(BackupError::io(&plain))?)?;
            }
            fs::remove_file(&plain).map_err(BackupError::io(&plain))?;
        }
        manifest.stored = self.stored;
        let set = BackupSet {
            dir: self.part,
            manifest,
            directory: self.directory,
        };
        read_back(&set, &self.seal.decryption_keys())?;
        Ok(set.manifest)
    }
}

/// The name and SHA-256 of each plain file.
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
        set.verify_stored(stored)?;
        if stored.encryption.is_some() && keys.is_empty() {
            continue;
        }
        let back = set.unpack(stored, keys, std::io::sink())?;
        if back.sha256 != *sum {
            return Err(BackupError::Damaged {
                path: set.dir.entry(&stored.file),
                reason: "the data read back differs from the data written: the disk may be faulty"
                    .to_owned(),
            });
        }
    }
    Ok(())
}
