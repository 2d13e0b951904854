//! Encrypts backup sets with age, for public keys or with a passphrase.
//!
//! A passphrase encrypts one key for the whole set, because deriving a key takes a second and a set has a file for each node. The program
//! `age` can read everything too: `age -d key.age`, then `age -d -i`.

use super::error::BackupError;
use super::key_directory::KeyDirectory;
use age::secrecy::{ExposeSecret, SecretString};
use age::{Decryptor, Encryptor, Identity, Recipient, scrypt, x25519};
use kopsrun_safe_types::secret::Secret;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

/// The file in a set that holds its own key, encrypted with a passphrase.
pub const KEY_FILE: &str = "key.age";
/// The highest scrypt work factor that is accepted, because a set may come from an attacker. 2^22 takes about 16 s and 4 GiB.
const MAX_WORK: u8 = 22;

/// A public key of age.
#[expect(
    deprecated,
    reason = "the age of today's distributions must open a set, and has no post-quantum keys"
)]
pub type PublicKey = x25519::Recipient;

#[expect(deprecated, reason = "see PublicKey")]
pub(crate) fn generate_identity() -> x25519::Identity {
    x25519::Identity::generate()
}

/// The encryption of a new set.
#[derive(Debug, Clone)]
pub enum SetEncryption {
    Open,
    /// Encrypts for these public keys (`age1…`).
    Recipients(Vec<PublicKey>),
    /// Encrypts for secret keys that the controller has, so that the set can be read back, and for further public keys.
    Identities {
        keys: DecryptionKeys,
        others: Vec<PublicKey>,
    },
    Passphrase(Secret<String>),
}

/// The keys that can decrypt backup sets.
#[derive(Clone, Default)]
pub struct DecryptionKeys {
    pub identities: Vec<x25519::Identity>,
    pub passphrase: Option<Secret<String>>,
    /// The controller's own key, which is tried too.
    pub own: Option<KeyDirectory>,
    opened: Arc<Mutex<OpenedKeyFiles>>,
}

/// Maps a key file's content to its decrypted keys. They are cached because each decryption takes a second.
type OpenedKeyFiles = HashMap<Vec<u8>, Vec<x25519::Identity>>;

impl std::fmt::Debug for DecryptionKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keys(***)")
    }
}

/// Parses public keys, one per line. Comments begin with `#`.
///
/// # Errors
/// A line is not an age public key. The message has its number.
pub fn recipients(text: &str) -> Result<Vec<PublicKey>, String> {
    lines(text)
        .map(|(number, line)| {
            line.parse().map_err(|_| {
                format!("line {number} is not an age public key ('age1…'): SSH keys and plugin keys are not supported")
            })
        })
        .collect()
}

/// Parses the secret keys (`AGE-SECRET-KEY-1…`) of an identity file. Comments begin with `#`.
///
/// # Errors
/// The text has no key, or a line is not an age secret key. The message has the line's number, never its text.
pub fn identities(text: &str) -> Result<Vec<x25519::Identity>, String> {
    let found: Vec<x25519::Identity> = lines(text)
        .map(|(number, line)| {
            line.parse().map_err(|_| {
                format!("line {number} is not an age secret key ('AGE-SECRET-KEY-1…')")
            })
        })
        .collect::<Result<_, String>>()?;
    if found.is_empty() {
        Err("it contains no secret key".to_owned())
    } else {
        Ok(found)
    }
}

/// Returns the lines that are neither empty nor comments, each with its number, counted from 1.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines()
        .enumerate()
        .map(|(number, line)| (number + 1, line.trim_start_matches('\u{feff}').trim()))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

impl SetEncryption {
    pub fn for_identities(identities: Vec<x25519::Identity>, others: Vec<PublicKey>) -> Self {
        let keys = DecryptionKeys {
            identities,
            ..DecryptionKeys::default()
        };
        Self::Identities { keys, others }
    }

    pub fn is_plain(&self) -> bool {
        matches!(self, Self::Open)
    }

    /// Returns the recipients of a new set. With a passphrase there are none, because each set gets its own key.
    pub fn public_keys(&self) -> Vec<PublicKey> {
        match self {
            Self::Open | Self::Passphrase(_) => Vec::new(),
            Self::Recipients(recipients) => recipients.clone(),
            Self::Identities { keys, others } => {
                let own = keys.identities.iter().map(x25519::Identity::to_public);
                own.chain(others.iter().cloned()).collect()
            }
        }
    }

    /// Returns the keys that decrypt the new set. There are none if only public keys are known.
    pub(super) fn decryption_keys(&self) -> DecryptionKeys {
        match self {
            Self::Open | Self::Recipients(_) => DecryptionKeys::default(),
            Self::Identities { keys, .. } => keys.clone(),
            Self::Passphrase(passphrase) => DecryptionKeys {
                passphrase: Some(passphrase.clone()),
                ..DecryptionKeys::default()
            },
        }
    }

    /// Returns the recipients for a new set in `dir`, or none if it stays unencrypted. With a passphrase, it writes the set's key file.
    pub(super) fn begin(&self, dir: &Path) -> Result<Vec<PublicKey>, BackupError> {
        match self {
            Self::Open | Self::Recipients(_) | Self::Identities { .. } => Ok(self.public_keys()),
            Self::Passphrase(passphrase) => {
                let key = generate_identity();
                let path = dir.join(KEY_FILE);
                let lock = scrypt::Recipient::new(SecretString::from(passphrase.expose().clone()));
                let file = super::backup_set::private_file(&path)?;
                let text = key.to_string();
                write_sealed(file, &lock, text.expose_secret().as_bytes())
                    .map_err(BackupError::io(&path))?;
                Ok(vec![key.to_public()])
            }
        }
    }
}

fn write_sealed(file: File, lock: &scrypt::Recipient, content: &[u8]) -> io::Result<()> {
    let mut writer = encryptor(&[lock as &dyn Recipient])?.wrap_output(file)?;
    writer.write_all(content)?;
    writer.finish()?.sync_all()
}

/// Returns an encryptor for the recipients.
pub(super) fn encryptor(recipients: &[&dyn Recipient]) -> io::Result<Encryptor> {
    Encryptor::with_recipients(recipients.iter().copied()).map_err(io::Error::other)
}

/// Returns a reader of the decrypted content.
pub(super) fn decrypting_reader<R: Read>(
    reader: R,
    keys: &[x25519::Identity],
) -> io::Result<impl Read + use<R>> {
    let decryptor = Decryptor::new(reader).map_err(decrypt_error)?;
    decryptor
        .decrypt(keys.iter().map(|key| key as &dyn Identity))
        .map_err(decrypt_error)
}

fn decrypt_error(error: age::DecryptError) -> io::Error {
    use age::DecryptError;
    let text = match error {
        DecryptError::NoMatchingKeys | DecryptError::DecryptionFailed => {
            "wrong decryption key".to_owned()
        }
        DecryptError::Io(error) => return error,
        other => other.to_string(),
    };
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}

impl DecryptionKeys {
    /// Returns keys that consist only of the controller's own key.
    pub fn of_controller(own: KeyDirectory) -> Self {
        Self {
            own: Some(own),
            ..Self::default()
        }
    }

    /// Returns the encryption for exactly these `recipients`. The set is read back if one of these
    /// keys is among them.
    ///
    /// # Errors
    /// The controller's identity file can't be read.
    pub fn encrypt_for(&self, recipients: &[PublicKey]) -> Result<SetEncryption, BackupError> {
        let mut held = self.identities.clone();
        if let Some(own) = &self.own {
            held.extend(own.read_identities()?);
        }
        let listed = held
            .into_iter()
            .find(|key| recipients.contains(&key.to_public()));

        let mut others = recipients.to_vec();
        Ok(match listed {
            Some(key) => {
                others.retain(|other| *other != key.to_public());
                SetEncryption::for_identities(vec![key], others)
            }
            None => SetEncryption::Recipients(others),
        })
    }

    /// Returns true if the operator gave no key. The controller's own key does not count.
    pub fn is_empty(&self) -> bool {
        self.identities.is_empty() && self.passphrase.is_none()
    }

    /// Returns the secret keys that may decrypt the set in `dir`: the one that the given passphrase
    /// decrypts, or else all known keys.
    pub(super) fn identities_for_set(&self, dir: &Path) -> io::Result<Vec<x25519::Identity>> {
        let path = dir.join(KEY_FILE);
        if let Some(passphrase) = &self.passphrase
            && path.exists()
        {
            return self.open_key_file(&path, passphrase);
        }

        let own = self.own.as_ref().map(|own| {
            if path.exists() {
                // A failure to decrypt is no error: the set may have another passphrase, and the
                // operator may have given the key that is inside the key file.
                Ok(own
                    .read_passphrase()?
                    .and_then(|known| self.open_key_file(&path, &known).ok())
                    .unwrap_or_default())
            } else {
                Ok::<_, BackupError>([own.read_identities()?, own.read_local_identity()?].concat())
            }
        });
        let own = match own.transpose() {
            Err(error) if self.is_empty() => return Err(io::Error::other(error.to_string())),
            own => own.ok().flatten().unwrap_or_default(),
        };
        Ok(self.identities.iter().cloned().chain(own).collect())
    }

    fn open_key_file(
        &self,
        path: &Path,
        passphrase: &Secret<String>,
    ) -> io::Result<Vec<x25519::Identity>> {
        let sealed = std::fs::read(path)?;
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = opened.get(&sealed) {
            return Ok(known.clone());
        }

        let mut key = scrypt::Identity::new(SecretString::from(passphrase.expose().clone()));
        key.set_max_work_factor(MAX_WORK);
        let decryptor = Decryptor::new(&sealed[..]).map_err(decrypt_error)?;
        let mut reader = decryptor
            .decrypt(std::iter::once(&key as &dyn Identity))
            .map_err(|error| match error {
                age::DecryptError::NoMatchingKeys | age::DecryptError::DecryptionFailed => {
                    io::Error::new(io::ErrorKind::PermissionDenied, "wrong passphrase")
                }
                other => decrypt_error(other),
            })?;

        let mut text = String::new();
        reader.read_to_string(&mut text)?;
        let text = Secret::new(text);
        let found = identities(text.expose())
            .map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        opened.insert(sealed.clone(), found.clone());
        Ok(found)
    }
}
