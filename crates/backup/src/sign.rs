//! Signs backup sets, and reads only those that a trusted controller has signed. Otherwise anyone with write access to a store or share
//! could plant a set with any file for any node.
//!
//! The signatures have OpenSSH's format, so `ssh-keygen -Y verify -n kopsrun-backup` reads them
//! too.

use super::encryption;
use super::error::{BackupError, if_there};
use super::trusted_signers::{ListedSigner, SignatureDoubt, TrustedSigners, describe_set};
use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_safe_types::secret::Secret;
use rand::RngExt;
use russh::keys::ssh_key::private::Ed25519Keypair;
use russh::keys::ssh_key::{HashAlg, LineEnding, SshSig};
use russh::keys::{PrivateKey, PublicKey};
use sha2::{Digest, Sha256};
use std::cmp::Reverse;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The suffix of a signature file.
pub const ENDING: &str = ".sig";
const KEY: &str = "key";
const TRUSTED: &str = "trusted";
const ANNOUNCED: &str = "announced";
/// The prefix of the line in a backup key file that names the controller which made the key.
pub(super) const SIGNED_BY: &str = "# sets are signed by: ";

/// The kind of a signed file. A signature for one kind is not valid for the other.
#[derive(Debug, Clone, Copy)]
pub(super) enum SignedKind {
    SetFile,
    RunEntry,
}

impl SignedKind {
    fn namespace(self) -> &'static str {
        match self {
            Self::SetFile => "kopsrun-backup",
            Self::RunEntry => "kopsrun-run",
        }
    }
}

/// An age identity file. Each of its keys also gives a signing key, so one secret is enough to open
/// sets and to write trusted ones.
#[derive(Debug, Clone)]
pub struct IdentityFile {
    pub path: PathBuf,
    pub text: Secret<String>,
}

impl IdentityFile {
    /// Returns the public key and the signing key's fingerprint for each key in the file.
    pub fn list_public_keys(&self) -> Vec<(encryption::PublicKey, String)> {
        let keys = self.list_identities().into_iter();
        keys.map(|key| (key.to_public(), name_key(&derive_key(&key))))
            .collect()
    }

    /// Returns the fingerprints of the controllers that the file names.
    pub fn list_named_signers(&self) -> impl Iterator<Item = &str> {
        let lines = self.text.expose().lines();
        lines.filter_map(|line| Some(line.strip_prefix(SIGNED_BY)?.trim()))
    }

    fn list_signing_keys(&self) -> impl Iterator<Item = SigningKeyFile> {
        self.list_identities()
            .into_iter()
            .map(|identity| SigningKeyFile {
                key: derive_key(&identity),
                path: self.path.clone(),
            })
    }

    fn list_identities(&self) -> Vec<Identity> {
        // A file that can't be parsed is reported where sets are encrypted or opened with it.
        encryption::identities(self.text.expose()).unwrap_or_default()
    }
}

/// A signing key, and the file that it is read or derived from.
struct SigningKeyFile {
    key: PrivateKey,
    path: PathBuf,
}

fn derive_key(identity: &Identity) -> PrivateKey {
    let seed = Sha256::new()
        .chain_update("kopsrun signing key\0")
        .chain_update(identity.to_string().expose_secret());
    Ed25519Keypair::from_seed(&seed.finalize().into()).into()
}

fn name_key(key: &PrivateKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

/// This controller's signing keys, and the signers that it trusts.
#[derive(Debug, Clone)]
pub struct SetSigner {
    dir: PathBuf,
    /// The identity file in the state directory. It is read on each use, because it may be created
    /// while a daemon runs.
    stored_identity: PathBuf,
    /// The files of `--identity`.
    pub given_identities: Vec<IdentityFile>,
    /// The signers of the inventory. If there are any, they replace those that the controller knows.
    pub listed: Vec<ListedSigner>,
}

impl SetSigner {
    /// Returns the signer of the state directory `state`, which is private to the operator.
    pub fn in_state(state: &Path) -> Self {
        Self {
            dir: state.join("signing"),
            stored_identity: super::key_directory::identity_in_state(state),
            given_identities: Vec::new(),
            listed: Vec::new(),
        }
    }

    /// Returns the fingerprint only on the first call, so that the operator is asked once to write it
    /// down. Returns `None` if the inventory lists the signers.
    pub fn fingerprint_to_announce(&self) -> Option<String> {
        if !self.listed.is_empty() {
            return None;
        }
        let key = self.fingerprint().ok()?;
        super::backup_set::private_dir(&self.dir).ok()?;
        fs::File::create_new(self.dir.join(ANNOUNCED)).ok()?;
        Some(key)
    }

    /// Returns the file that has the signing key, and creates a key if there is none.
    ///
    /// # Errors
    /// The key can't be created, read or parsed.
    pub fn key_file(&self) -> Result<PathBuf, BackupError> {
        Ok(self.choose_key()?.path)
    }

    /// Returns the identity file of the state directory, and then those of the command line.
    pub fn list_identity_files(&self) -> Vec<IdentityFile> {
        let stored = self.read_stored_identity().into_iter();
        stored.chain(self.given_identities.clone()).collect()
    }

    fn read_stored_identity(&self) -> Option<IdentityFile> {
        Some(IdentityFile {
            text: Secret::new(fs::read_to_string(&self.stored_identity).ok()?),
            path: self.stored_identity.clone(),
        })
    }

    /// Returns the signing key's fingerprint, as `ssh-keygen -l` prints it.
    ///
    /// # Errors
    /// The key can't be created, read or parsed.
    pub fn fingerprint(&self) -> Result<String, BackupError> {
        Ok(name_key(&self.choose_key()?.key))
    }

    /// Returns the fingerprint of the key that belongs to this controller alone, if it has one.
    ///
    /// # Errors
    /// The key can't be read or parsed.
    pub fn find_own_fingerprint(&self) -> Result<Option<String>, BackupError> {
        Ok(self.read_own_key()?.map(|own| name_key(&own.key)))
    }

    /// Returns the fingerprint with which the controller signs once `identity` is its stored key.
    pub(super) fn fingerprint_with(&self, identity: &Identity) -> Result<String, BackupError> {
        let own = self.read_own_key()?;
        Ok(name_key(
            &own.map_or_else(|| derive_key(identity), |own| own.key),
        ))
    }

    /// Returns true if the inventory lists signers, but none whose key this controller has.
    pub fn is_unlisted(&self) -> bool {
        !self.listed.is_empty() && !matches!(self.find_listed_key(), Ok(Some(_)))
    }

    fn find_listed_key(&self) -> Result<Option<SigningKeyFile>, BackupError> {
        let files = self.list_identity_files();
        let derived = files.iter().flat_map(IdentityFile::list_signing_keys);
        let today = Timestamp::now().to_zoned(TimeZone::UTC).date();
        let usable = derived.chain(self.read_own_key()?).filter_map(|one| {
            let mut listed = self.listed.iter();
            let entry = listed.find(|entry| entry.fingerprint == name_key(&one.key))?;
            let last = entry.until.unwrap_or(Date::MAX);
            (last >= today).then_some((last, one))
        });
        let longest = usable.min_by_key(|(last, _)| Reverse(*last));
        Ok(longest.map(|(_, one)| one))
    }

    /// Returns the key that other controllers are most likely to trust.
    fn choose_key(&self) -> Result<SigningKeyFile, BackupError> {
        // An identity that the inventory doesn't list may be known to somebody who has left.
        if !self.listed.is_empty() {
            let listed = self.find_listed_key()?;
            return listed.map_or_else(|| self.create_own_key(), Ok);
        }

        // Others may trust the controller's own key by its fingerprint, so it stays in use, unless
        // the stored identity is a copy of another controller's.
        let stored = self.read_stored_identity();
        if let Some(own) = self.read_own_key()? {
            let mut named = stored.iter().flat_map(IdentityFile::list_named_signers);
            if named.all(|other| other == name_key(&own.key)) {
                return Ok(own);
            }
        }
        let files = stored.iter().chain(&self.given_identities);
        let derived = files.flat_map(IdentityFile::list_signing_keys).next();
        derived.map_or_else(|| self.create_own_key(), Ok)
    }

    /// Reads the key that belongs to this controller alone. Returns `None` if there is none.
    fn read_own_key(&self) -> Result<Option<SigningKeyFile>, BackupError> {
        let path = self.dir.join(KEY);
        let Some(text) = if_there(fs::read_to_string(&path)).map_err(BackupError::io(&path))?
        else {
            return Ok(None);
        };
        match PrivateKey::from_openssh(&text) {
            Ok(key) => Ok(Some(SigningKeyFile { key, path })),
            Err(error) => Err(BackupError::Damaged {
                path,
                reason: format!("it is not a valid signing key: {error}"),
            }),
        }
    }

    /// Returns the key of [`Self::read_own_key`], and creates it if there is none.
    fn create_own_key(&self) -> Result<SigningKeyFile, BackupError> {
        if let Some(own) = self.read_own_key()? {
            return Ok(own);
        }

        let path = self.dir.join(KEY);
        let pair = Ed25519Keypair::from_seed(&rand::rng().random());
        let encoded_key = PrivateKey::new(pair.into(), "kopsrun backups")
            .and_then(|key| key.to_openssh(LineEnding::LF));
        let text = encoded_key.map_err(|error| BackupError::io(&path)(io::Error::other(error)))?;
        super::backup_set::private_dir(&self.dir)?;

        // If two processes create a key at once, both use the key of the first.
        let part = self.dir.entry(format!(".{KEY}.{}", std::process::id()));
        host::files::put(&part, text.as_bytes(), 0o600).map_err(BackupError::io(&part))?;
        let linked = fs::hard_link(&part, &path);
        fs::remove_file(&part).map_err(BackupError::io(&part))?;
        match linked {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                Err(BackupError::io(&path)(error))
            }
            _ => self.create_own_key(),
        }
    }

    /// Returns the signature of `content` in PEM format.
    pub(super) fn sign(&self, kind: SignedKind, content: &[u8]) -> Result<String, BackupError> {
        let SigningKeyFile { key, path } = self.choose_key()?;
        if self.given_identities.iter().any(|file| file.path == path) {
            // A later command must trust what this one signs, also without `--identity`.
            let _needs_the_option = self.add(&name_key(&key));
        }
        key.sign(kind.namespace(), HashAlg::Sha256, content)
            .and_then(|signature| signature.to_pem(LineEnding::LF))
            .map_err(|error| BackupError::io(&self.dir)(io::Error::other(error)))
    }

    /// Reads whose signatures count now.
    pub(super) fn read_trust(&self) -> Result<TrustedSigners, BackupError> {
        let lines = self.list_trusted()?;
        let own = self.read_own_key()?;
        let mut known: Vec<String> = own.iter().map(|own| name_key(&own.key)).collect();
        if self.listed.is_empty() {
            known.extend(lines.iter().cloned());
            for file in self.list_identity_files() {
                known.extend(file.list_named_signers().map(str::to_owned));
                known.extend(file.list_signing_keys().map(|one| name_key(&one.key)));
            }
        }

        let known = known.into_iter().map(ListedSigner::without_end);
        let keys = known.chain(self.listed.clone()).collect();
        Ok(TrustedSigners { keys, lines })
    }

    /// Returns why a file of the set is not trusted, or `None` if it is.
    pub(super) fn check_signature(
        &self,
        set: &str,
        content: &[u8],
        signature: Option<&[u8]>,
    ) -> Result<Option<SignatureDoubt>, BackupError> {
        let trusted = self.read_trust()?;
        Ok(trusted.find_doubt(SignedKind::SetFile, set, content, signature))
    }

    /// Writes a small file of a set and its signature. The signature is written first.
    pub(super) fn write_signed(
        &self,
        dir: &Path,
        file: &str,
        text: &[u8],
    ) -> Result<(), BackupError> {
        let signature = self.sign(SignedKind::SetFile, text)?;
        super::backup_set::write_private(dir, &signature_file(file), signature.as_bytes())?;
        super::backup_set::write_private(dir, file, text)
    }

    /// Returns the lines of the trust list: a fingerprint for each other trusted controller, and
    /// `set NAME SHA256` for each trusted set.
    ///
    /// # Errors
    /// The list exists, but can't be read.
    pub fn list_trusted(&self) -> Result<Vec<String>, BackupError> {
        let path = self.dir.join(TRUSTED);
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            text => Ok(text
                .map_err(BackupError::io(&path))?
                .lines()
                .map(str::to_owned)
                .collect()),
        }
    }

    /// Trusts all sets that are signed by the key with this fingerprint (`SHA256:…`).
    ///
    /// # Errors
    /// The list of trusted signers can't be read or written.
    pub fn trust_key(&self, fingerprint: &str) -> Result<(), BackupError> {
        self.add(fingerprint)
    }

    /// Trusts one set, as long as its manifest doesn't change.
    ///
    /// # Errors
    /// The list of trusted signers can't be read or written.
    pub fn trust_set(&self, set: &str, manifest: &[u8]) -> Result<(), BackupError> {
        self.add(&describe_set(set, manifest))
    }

    fn add(&self, line: &str) -> Result<(), BackupError> {
        let mut lines = self.list_trusted()?;
        if lines.iter().any(|known| known == line) {
            return Ok(());
        }
        lines.push(line.to_owned());
        self.write_trusted(&lines)
    }

    /// Withdraws the trust in a key or a set. Returns false if it was not trusted.
    ///
    /// # Errors
    /// The list of trusted signers can't be read or written.
    pub fn withdraw(&self, whom: &str) -> Result<bool, BackupError> {
        let mut lines = self.list_trusted()?;
        let before = lines.len();
        lines.retain(|line| line != whom && !line.starts_with(&format!("set {whom} ")));
        self.write_trusted(&lines)?;
        Ok(lines.len() < before)
    }

    fn write_trusted(&self, lines: &[String]) -> Result<(), BackupError> {
        super::backup_set::private_dir(&self.dir)?;
        let text: String = lines
            .iter()
            .flat_map(|line| [line.as_str(), "\n"])
            .collect();
        let path = self.dir.join(TRUSTED);
        host::files::put(&path, text.as_bytes(), 0o600).map_err(BackupError::io(&path))
    }
}

/// Returns true if `text` has the form of a key fingerprint (`SHA256:…`).
pub fn is_fingerprint(text: &str) -> bool {
    text.strip_prefix("SHA256:")
        .is_some_and(|sum| sum.len() == 43 && !sum.contains(char::is_whitespace))
}

/// Returns the fingerprint of the key that has signed `content`, or `None` if `signature` is not of it.
pub(super) fn find_signer(kind: SignedKind, content: &[u8], signature: &[u8]) -> Option<String> {
    let signature = SshSig::from_pem(signature).ok()?;
    let key = PublicKey::from(signature.public_key().clone());
    key.verify(kind.namespace(), content, &signature).ok()?;
    Some(key.fingerprint(HashAlg::Sha256).to_string())
}

/// Returns the name of the signature file for `file`.
pub(super) fn signature_file(file: &str) -> String {
    format!("{file}{ENDING}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_keys_and_named_sets_are_accepted() {
        let dir = tempfile::tempdir().expect("a directory");
        let old = SetSigner::in_state(&dir.path().join("old"));
        let new = SetSigner::in_state(&dir.path().join("new"));
        let signature = old.sign(SignedKind::SetFile, b"manifest").expect("signed");
        let find_doubt = |signer: &SetSigner, what: &[u8], signature: Option<&str>| {
            signer
                .check_signature("a", what, signature.map(str::as_bytes))
                .expect("judged")
        };

        assert_eq!(find_doubt(&old, b"manifest", Some(&signature)), None);
        assert_eq!(
            find_doubt(&old, b"other", Some(&signature)),
            Some(SignatureDoubt::Wrong)
        );
        assert_eq!(
            find_doubt(&old, b"manifest", Some("nonsense")),
            Some(SignatureDoubt::Wrong)
        );

        let key = old.fingerprint().expect("a key");
        assert!(is_fingerprint(&key));
        assert_eq!(
            find_doubt(&new, b"manifest", Some(&signature)),
            Some(SignatureDoubt::Stranger(key.clone()))
        );
        new.trust_key(&key).expect("written");
        assert_eq!(find_doubt(&new, b"manifest", Some(&signature)), None);

        assert_eq!(
            find_doubt(&new, b"unsigned", None),
            Some(SignatureDoubt::Unsigned)
        );
        new.trust_set("a", b"unsigned").expect("written");
        assert_eq!(find_doubt(&new, b"unsigned", None), None);
        assert_eq!(
            find_doubt(&new, b"changed", None),
            Some(SignatureDoubt::Unsigned)
        );

        for whom in [key.as_str(), "a"] {
            assert!(new.withdraw(whom).expect("written"));
            assert!(!new.withdraw(whom).expect("written"));
        }
        assert!(find_doubt(&new, b"manifest", Some(&signature)).is_some());
        assert!(find_doubt(&new, b"unsigned", None).is_some());
    }

    /// Inventories list this fingerprint, so the derivation must never change.
    #[test]
    fn an_identity_gives_the_same_signing_key_in_every_release() {
        let file = IdentityFile {
            path: PathBuf::new(),
            text: Secret::new(
                include_str!("../../../tests/vectors/stored/backups/identity.txt").to_owned(),
            ),
        };
        assert_eq!(
            file.list_public_keys()[0].1,
            "SHA256:NRGli7mhz9D50h9x2lNWxgvPfL6aSUkbHhzJ0TLKceQ"
        );
    }
}
