//! The files of a new set are compressed, encrypted and read back.

use super::backup_set::{BackupSet, IncompleteSet, private_file};
use super::compress;
use super::encryption::{DecryptionKeys, SetEncryption};
use super::error::BackupError;
use super::manifest::{SetManifest, SetRecipients, StoredFile};
use super::set_directory::SetDirectory;
use kopsrun_safe_types::foreign::{FileName, JoinName};
use std::fs::{self, File};
use std::path::Path;

/// Runs [`pack_all`] on a blocking thread.
pub(super) async fn pack_set(
    IncompleteSet {
        part, directory, ..
    }: &IncompleteSet,
    manifest: SetManifest,
    seal: &SetEncryption,
) -> Result<SetManifest, BackupError> {
    let (within, directory, seal) = (part.clone(), directory.clone(), seal.clone());
    tokio::task::spawn_blocking(move || pack_all(&within, directory, manifest, &seal))
        .await
        .map_err(std::io::Error::other)
        .map_err(BackupError::io(part))?
}

/// Pack every file, read it back, remove the plain one.
pub(crate) fn pack_all(
    part: &Path,
    directory: SetDirectory,
    mut manifest: SetManifest,
    seal: &SetEncryption,
) -> Result<SetManifest, BackupError> {
    let recipients = seal.begin(part)?;
    let encryption = match seal {
        SetEncryption::Open => None,
        SetEncryption::Recipients(_) | SetEncryption::Identities { .. } => {
            Some(SetRecipients::Recipients)
        }
        SetEncryption::Passphrase(_) => Some(SetRecipients::Passphrase),
    };
    let snapshot = manifest.snapshot.iter().map(|s| (&s.file, &s.sha256));
    let nodes = manifest.nodes.iter().map(|n| (&n.archive, &n.sha256));
    let files: Vec<(FileName, String)> = snapshot
        .chain(nodes)
        .map(|(name, sum)| (name.clone(), sum.clone()))
        .collect();
    for (name, _) in &files {
        let plain = part.entry(name);
        let file = match encryption {
            None => format!("{name}.zst"),
            Some(_) => format!("{name}.zst.age"),
        };
        let path = part.entry(&file);
        let mut from = File::open(&plain).map_err(BackupError::io(&plain))?;
        let written = compress::pack(&mut from, private_file(&path)?, &recipients)
            .map_err(BackupError::io(&path))?;
        fs::remove_file(&plain).map_err(BackupError::io(&plain))?;
        manifest.stored.push(StoredFile {
            of: name.clone(),
            file: FileName::made_of(&file),
            size: written.size,
            sha256: written.sha256,
            encryption,
        });
    }
    let keys = seal.decryption_keys();
    let set = BackupSet {
        dir: part.to_owned(),
        manifest,
        directory,
    };
    read_back(&set, &files, &keys)?;
    Ok(set.manifest)
}

/// Checks that each file unpacks to its original content. If only public keys are known, it checks the encrypted bytes on disk instead.
fn read_back(
    set: &BackupSet,
    files: &[(FileName, String)],
    keys: &DecryptionKeys,
) -> Result<(), BackupError> {
    for (name, sum) in files {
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
