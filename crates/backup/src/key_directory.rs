//! The controller's own key for backup sets: chosen once, then used to encrypt and to open sets without any option.

use super::backup_set::private_dir;
use super::encryption::{self, PublicKey, SetEncryption};
use super::error::BackupError;
use super::sign::{SIGNED_BY, SetSigner};
use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_safe_types::secret::Secret;
use std::path::{Path, PathBuf};
use std::{fs, io};

const DIRECTORY: &str = "backup-key";
const IDENTITY: &str = "identity.txt";
const PASSPHRASE: &str = "passphrase.txt";
const RECIPIENTS: &str = "recipients.txt";

/// The directory of the controller's backup key. Its files are read on each use, because a key may be made while a daemon runs.
#[derive(Debug, Clone)]
pub struct KeyDirectory {
    dir: PathBuf,
    signer: SetSigner,
}

pub(super) fn identity_in_state(state: &Path) -> PathBuf {
    state.join(DIRECTORY).join(IDENTITY)
}

impl KeyDirectory {
    /// `state` is private to the operator.
    pub fn in_state(state: &Path) -> Self {
        Self {
            dir: state.join(DIRECTORY),
            signer: SetSigner::in_state(state),
        }
    }

    pub fn identity_file(&self) -> PathBuf {
        self.dir.entry(IDENTITY)
    }

    /// The file that decides how new sets are encrypted. None: nothing was chosen yet.
    pub fn active_file(&self) -> Option<PathBuf> {
        let files = [PASSPHRASE, RECIPIENTS, IDENTITY].map(|name| self.dir.entry(name));
        files.into_iter().find(|file| file.exists())
    }

    /// How new sets are encrypted. None: nothing was chosen yet.
    ///
    /// # Errors
    /// A key file exists, but can't be read or parsed.
    pub fn read_choice(&self) -> Result<Option<SetEncryption>, BackupError> {
        if let Some(passphrase) = self.read_passphrase()? {
            return Ok(Some(SetEncryption::Passphrase(passphrase)));
        }
        let recipients = self.read_recipients()?;
        if !recipients.is_empty() {
            return Ok(Some(SetEncryption::Recipients(recipients)));
        }
        let identities = self.read_identities()?;
        Ok((!identities.is_empty()).then(|| SetEncryption::for_identities(identities, Vec::new())))
    }

    /// # Errors
    /// The passphrase file exists, but can't be read or has an empty first line.
    pub fn read_passphrase(&self) -> Result<Option<Secret<String>>, BackupError> {
        self.read(PASSPHRASE, |text| match text.lines().next() {
            None | Some("") => Err("its first line is empty".to_owned()),
            Some(line) => Ok(Secret::new(line.to_owned())),
        })
    }

    /// # Errors
    /// The recipients file exists, but can't be read or parsed, or has no key.
    pub fn read_recipients(&self) -> Result<Vec<PublicKey>, BackupError> {
        let found = self.read(RECIPIENTS, |text| match encryption::recipients(text)? {
            none if none.is_empty() => Err("it contains no public key".to_owned()),
            recipients => Ok(recipients),
        });
        Ok(found?.unwrap_or_default())
    }

    /// # Errors
    /// The identity file exists, but can't be read or parsed, or has no key.
    pub fn read_identities(&self) -> Result<Vec<Identity>, BackupError> {
        Ok(self
            .read(IDENTITY, encryption::identities)?
            .unwrap_or_default())
    }

    /// A file that can't be read is an error, so that it is never replaced.
    fn read<T>(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, BackupError> {
        let path = self.dir.entry(name);
        let parsed = match fs::read_to_string(&path).map(Secret::new) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => Err(error.to_string()),
            Ok(text) => parse(text.expose()),
        };
        // Not `Damaged`: a set whose key can't be read must keep its verification.
        parsed.map(Some).map_err(|why| BackupError::Refused {
            message: format!("the backup key {} can't be used: {why}", path.display()),
            hints: vec![
                "restore this file from your copy: existing backup sets may need it".to_owned(),
            ],
        })
    }

    /// Makes an identity unless there is one.
    ///
    /// # Errors
    /// The signing key or the identity file can't be written or read.
    pub fn create_identity(&self) -> Result<Vec<Identity>, BackupError> {
        let identity = encryption::generate_identity();
        let text = Secret::new(format!(
            "# Opens kopsrun's backup sets. Keep a copy outside the controller and the cluster.\n# public key: {}\n{SIGNED_BY}{}\n{}\n",
            identity.to_public(),
            self.signer.fingerprint()?,
            identity.to_string().expose_secret()
        ));
        self.write_once(IDENTITY, text.expose())?;
        self.read_identities()
    }

    /// # Errors
    /// The file can't be written. An existing passphrase is kept, and is no error.
    pub fn remember_passphrase(&self, passphrase: &Secret<String>) -> Result<(), BackupError> {
        self.write_once(PASSPHRASE, passphrase.expose())
    }

    /// # Errors
    /// The file can't be written. Existing recipients are kept, and are no error.
    pub fn remember_recipient(&self, recipient: &PublicKey) -> Result<(), BackupError> {
        self.write_once(RECIPIENTS, &format!("{recipient}\n"))
    }

    /// Never replaces a key. If two processes write at once, both use the file of the first.
    fn write_once(&self, name: &str, text: &str) -> Result<(), BackupError> {
        private_dir(&self.dir)?;
        let path = self.dir.entry(name);
        let part = self
            .dir
            .entry(format!(".{name}.{:x}", rand::random::<u64>()));
        host::files::put(&part, text.as_bytes(), 0o600).map_err(BackupError::io(&part))?;
        let linked = fs::hard_link(&part, &path);
        fs::remove_file(&part).map_err(BackupError::io(&part))?;
        match linked {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            // The key is on the disk before a set that needs it.
            _ => fs::File::open(&self.dir).and_then(|dir| dir.sync_all()),
        }
        .map_err(BackupError::io(&path))
    }
}
