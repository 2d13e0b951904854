//! The controller's own key for backup sets. It is chosen once, and then encrypts and decrypts sets
//! without a command-line option.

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
/// A key that never leaves the controller. See [`KeyDirectory::create_local_identity`].
const LOCAL_IDENTITY: &str = "local-identity.txt";
const PASSPHRASE: &str = "passphrase.txt";
const RECIPIENTS: &str = "recipients.txt";

/// The directory of the controller's backup key. Its files are read on each use, because a key may
/// be created while a daemon runs.
#[derive(Debug, Clone)]
pub struct KeyDirectory {
    dir: PathBuf,
    signer: SetSigner,
}

/// Returns the path of the age identity file in the state directory `state`.
pub(super) fn identity_in_state(state: &Path) -> PathBuf {
    state.join(DIRECTORY).join(IDENTITY)
}

impl KeyDirectory {
    /// Returns the key directory in the state directory `state`, which is private to the operator.
    pub fn in_state(state: &Path) -> Self {
        Self {
            dir: state.join(DIRECTORY),
            signer: SetSigner::in_state(state),
        }
    }

    pub fn identity_file(&self) -> PathBuf {
        self.dir.entry(IDENTITY)
    }

    /// Returns the file that decides how new sets are encrypted, or `None` if no key was chosen
    /// yet.
    pub fn active_file(&self) -> Option<PathBuf> {
        let files = [PASSPHRASE, RECIPIENTS, IDENTITY].map(|name| self.dir.entry(name));
        files.into_iter().find(|file| file.exists())
    }

    /// Returns the encryption for new sets, or `None` if no key was chosen yet.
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

    /// Returns the stored passphrase, or `None` if there is no passphrase file.
    ///
    /// # Errors
    /// The passphrase file exists, but can't be read or has an empty first line.
    pub fn read_passphrase(&self) -> Result<Option<Secret<String>>, BackupError> {
        self.read(PASSPHRASE, |text| match text.lines().next() {
            None | Some("") => Err("its first line is empty".to_owned()),
            Some(line) => Ok(Secret::new(line.to_owned())),
        })
    }

    /// Returns the stored public keys. The list is empty if there is no recipients file.
    ///
    /// # Errors
    /// The recipients file exists, but can't be read or parsed, or has no key.
    pub fn read_recipients(&self) -> Result<Vec<PublicKey>, BackupError> {
        let found = self.read(RECIPIENTS, |text| match encryption::recipients(text)? {
            none if none.is_empty() => Err("it contains no public key".to_owned()),
            recipients => Ok(recipients),
        });
        Ok(found?.unwrap_or_default())
    }

    /// Returns the stored age identities. The list is empty if there is no identity file.
    ///
    /// # Errors
    /// The identity file exists, but can't be read or parsed, or has no key.
    pub fn read_identities(&self) -> Result<Vec<Identity>, BackupError> {
        Ok(self
            .read(IDENTITY, encryption::identities)?
            .unwrap_or_default())
    }

    /// Reads and parses the key file `name`. Returns `None` if it doesn't exist. A file that can't
    /// be read is an error, so that it is never replaced.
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
        // The error is not `Damaged`, because a set whose key can't be read must keep its
        // verification.
        parsed.map(Some).map_err(|why| BackupError::Refused {
            message: format!("the backup key {} can't be used: {why}", path.display()),
            hints: vec![
                "restore this file from your copy: existing backup sets may need it".to_owned(),
            ],
        })
    }

    /// Creates an age identity unless one exists. Returns the identities in the identity file.
    ///
    /// # Errors
    /// The signing key or the identity file can't be written or read.
    pub fn create_identity(&self) -> Result<Vec<Identity>, BackupError> {
        let identity = encryption::generate_identity();
        let text = Secret::new(format!(
            "# Opens kopsrun's backup sets. Keep a copy outside the controller and the cluster.\n# public key: {}\n{SIGNED_BY}{}\n{}\n",
            identity.to_public(),
            self.signer.fingerprint_with(&identity)?,
            identity.to_string().expose_secret()
        ));
        self.write_once(IDENTITY, text.expose())?;
        self.read_identities()
    }

    /// Returns the key with which an operation reads its own sets, on a controller that has none of
    /// the inventory's keys. Creates it if there is none.
    ///
    /// # Errors
    /// The file can't be written or read.
    pub fn create_local_identity(&self) -> Result<Vec<Identity>, BackupError> {
        let text = encryption::generate_identity().to_string();
        self.write_once(LOCAL_IDENTITY, text.expose_secret())?;
        self.read_local_identity()
    }

    pub(super) fn read_local_identity(&self) -> Result<Vec<Identity>, BackupError> {
        let keys = self.read(LOCAL_IDENTITY, encryption::identities)?;
        Ok(keys.unwrap_or_default())
    }

    /// Stores the passphrase for new sets, unless one is already stored.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn remember_passphrase(&self, passphrase: &Secret<String>) -> Result<(), BackupError> {
        self.write_once(PASSPHRASE, passphrase.expose())
    }

    /// Stores the public key for new sets, unless a recipients file already exists.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn remember_recipient(&self, recipient: &PublicKey) -> Result<(), BackupError> {
        self.write_once(RECIPIENTS, &format!("{recipient}\n"))
    }

    /// Writes the key file `name` unless it exists, so that a key is never replaced. If two
    /// processes write at once, both use the file of the first.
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
            // The key must be on disk before any set that needs it.
            _ => fs::File::open(&self.dir).and_then(|dir| dir.sync_all()),
        }
        .map_err(BackupError::io(&path))
    }
}
