//! Reads files from a set: compares them with the manifest, and unpacks them if needed.

use super::archive;
use super::backup_set::{BackupSet, open_regular};
use super::compress;
use super::encryption::DecryptionKeys;
use super::error::BackupError;
use super::manifest::{NodeArchive, SetManifest, StoredFile};
use super::plain_data::PlainFile;
use kopsrun_safe_types::foreign::JoinName;
use std::fs;
use std::io;
use std::path::Path;

impl BackupSet {
    /// Returns the original content of a file of the manifest, decrypted and decompressed.
    ///
    /// A packed file is compared with the manifest here. For an unpacked file the caller compares, because it can describe a damaged
    /// snapshot better than a hash can.
    ///
    /// # Errors
    /// The file is missing, truncated, changed or swapped with another, or no key decrypts it.
    pub fn open(&self, name: &str, keys: &DecryptionKeys) -> Result<PlainFile, BackupError> {
        let Some(stored) = self.manifest.stored_file(name) else {
            let path = self.dir.entry(name);
            self.read_file_size(&path)?;
            if self.directory.is_private() {
                return Ok(PlainFile::in_set(path));
            }

            if !keys.identities.is_empty() || keys.passphrase.is_some() {
                return Err(BackupError::Refused {
                    message: format!(
                        "{} is not encrypted, although you gave a key",
                        path.display()
                    ),
                    hints: vec![
                        "if you took it with --plain, run this command without the key".to_owned(),
                    ],
                });
            }

            // Use a private copy: others could change the file between the comparison and its use.
            let (copy, mut into) = PlainFile::create(&self.directory)?;
            open_regular(&path)
                .and_then(|mut from| io::copy(&mut from, &mut into))
                .map_err(BackupError::io(&path))?;
            return Ok(copy);
        };

        self.verify_stored(stored)?;
        let (plain, into) = PlainFile::create(&self.directory)?;
        self.unpack(stored, keys, into)?;
        Ok(plain)
    }

    /// Tries the keys on the start of one file. Damage is left for those who read the files.
    ///
    /// # Errors
    /// The set is encrypted, and no key opens it.
    pub fn check_key(&self, keys: &DecryptionKeys) -> Result<(), BackupError> {
        let full: &mut [u8] = &mut [];
        let first = self.manifest.stored.first();
        match first.map(|stored| self.unpack(stored, keys, full)) {
            Some(Err(refusal @ BackupError::Refused { .. })) => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Writes the original content of a packed file to `into`, and returns its digest.
    pub(super) fn unpack(
        &self,
        stored: &StoredFile,
        keys: &DecryptionKeys,
        into: impl io::Write,
    ) -> Result<compress::StreamDigest, BackupError> {
        let path = self.dir.entry(&stored.file);
        let locked = |reason: String| {
            BackupError::Refused {
            message: format!("{} can't be opened: {reason}", path.display()),
            hints: vec![
                "specify the key: --identity FILE (an age identity file), or --passphrase-file FILE"
                    .to_owned(),
                "a key that kopsrun made is with the user who took the set: ~/.local/state/kopsrun/backup-key (the service: /var/lib/kopsrun/backup-key)".to_owned(),
            ],
        }
        };

        let identities = stored
            .encryption
            .map(|_| keys.identities_for_set(&self.dir));
        let identities = identities
            .transpose()
            .map_err(|error| locked(error.to_string()))?;

        let file = fs::File::open(&path).map_err(BackupError::io(&path))?;
        compress::unpack(file, identities.as_deref(), into).map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied if keys.is_empty() && identities.is_some() => locked(
                "the set is encrypted and no key was given (the controller has none that opens it)"
                    .to_owned(),
            ),
            io::ErrorKind::PermissionDenied => locked(error.to_string()),
            _ => BackupError::io(&path)(error),
        })
    }

    /// Returns the size of a file of the set. Fails if it is missing or is not a regular file.
    fn read_file_size(&self, path: &Path) -> Result<u64, BackupError> {
        match fs::symlink_metadata(path) {
            Ok(meta) if meta.is_file() => Ok(meta.len()),
            Ok(_) => Err(BackupError::Damaged {
                path: path.to_owned(),
                reason: "it is not a regular file".to_owned(),
            }),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Err(BackupError::Damaged {
                path: path.to_owned(),
                reason: "it is missing, but the manifest lists it".to_owned(),
            }),
            Err(e) => Err(BackupError::io(path)(e)),
        }
    }

    /// Checks that the file on disk has the hash in the manifest.
    pub(super) fn verify_stored(&self, stored: &StoredFile) -> Result<(), BackupError> {
        let path = self.dir.entry(&stored.file);
        let size = self.read_file_size(&path)?;
        let found = compress::on_disk(&path).map_err(BackupError::io(&path))?;
        if found.sha256 == stored.sha256 {
            return Ok(());
        }
        Err(BackupError::Damaged {
            reason: self
                .manifest
                .difference(&found.sha256, &stored.sha256, size, stored.size),
            path,
        })
    }

    /// Opens a node's archive, and compares each of its files with the manifest.
    ///
    /// # Errors
    /// The node is not in the set, its archive differs from the manifest, or no key decrypts it.
    pub fn read_verified_archive(
        &self,
        node: &str,
        keys: &DecryptionKeys,
    ) -> Result<(PlainFile, &NodeArchive), BackupError> {
        let archive = self
            .manifest
            .node(node)
            .ok_or_else(|| BackupError::Refused {
                message: format!("{node} is not in the backup set {}", self.manifest.set),
                hints: Vec::new(),
            })?;
        let opened = self.open(&archive.archive, keys)?;
        let path = self.dir.entry(&archive.archive);
        let damaged = |reason: String| BackupError::Damaged {
            path: path.clone(),
            reason,
        };

        let (sha256, size) = archive::digest(opened.path()).map_err(BackupError::io(&path))?;
        if sha256 != archive.sha256 {
            let why = self
                .manifest
                .difference(&sha256, &archive.sha256, size, archive.size);
            return Err(damaged(why));
        }

        let files = archive::entries(opened.path()).map_err(BackupError::io(&path))?;
        if files != archive.files {
            return Err(damaged("its files don't match the manifest".to_owned()));
        }
        Ok((opened, archive))
    }
}

impl SetManifest {
    /// Explains how a file differs from the manifest.
    pub(super) fn difference(
        &self,
        found: &str,
        wanted: &str,
        size: u64,
        expected_size: u64,
    ) -> String {
        let packed = self.stored.iter().map(|s| (&s.file, &s.sha256));
        let plain = self.nodes.iter().map(|n| (&n.archive, &n.sha256));
        if let Some((name, _)) = packed.chain(plain).find(|(_, sum)| *sum == found) {
            return format!("it has the content of {name}: files were swapped");
        }

        match size.cmp(&expected_size) {
            std::cmp::Ordering::Less => {
                format!("it is truncated: {size} of {expected_size} bytes")
            }
            std::cmp::Ordering::Greater => {
                format!("it is too long: it has {size} bytes, the manifest says {expected_size}")
            }
            std::cmp::Ordering::Equal => format!(
                "SHA-256 is {found}, but the manifest says {wanted}: the archive was changed or damaged"
            ),
        }
    }
}
