//! Signs backup sets, and reads only those that a trusted controller has signed. Otherwise anyone with write access to a store or share
//! could plant a set with any file for any node.
//!
//! The signatures have OpenSSH's format, so `ssh-keygen -Y verify -n kopsrun-backup` reads them
//! too.

use super::error::BackupError;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_safe_types::secret::Secret;
use rand::RngExt;
use russh::keys::ssh_key::private::{Ed25519Keypair, KeypairData};
use russh::keys::ssh_key::{HashAlg, LineEnding, SshSig};
use russh::keys::{PrivateKey, PublicKey};
use sha2::{Digest, Sha256};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The suffix of a signature file.
pub const ENDING: &str = ".sig";
const NAMESPACE: &str = "kopsrun-backup";
const KEY: &str = "key";
const TRUSTED: &str = "trusted";
const ANNOUNCED: &str = "announced";
/// The prefix of the line in a backup key file that names the controller which made the key.
pub(super) const SIGNED_BY: &str = "# sets are signed by: ";

/// This controller's signing key, and its list of other trusted signers. Both are created on first use.
#[derive(Debug, Clone)]
pub struct SetSigner {
    dir: PathBuf,
    /// The operator's backup key files. The controllers that they name are trusted, so a new
    /// controller needs only a set and its key.
    pub key_files: Vec<PathBuf>,
}

impl SetSigner {
    /// Returns the signer of the state directory `state`, which is private to the operator.
    pub fn in_state(state: &Path) -> Self {
        Self {
            dir: state.join("signing"),
            key_files: vec![super::key_directory::identity_in_state(state)],
        }
    }

    /// Returns the fingerprint only on the first call, so that the operator is asked once to write it down.
    pub fn fingerprint_to_announce(&self) -> Option<String> {
        let key = self.fingerprint().ok()?;
        fs::File::create_new(self.dir.join(ANNOUNCED)).ok()?;
        Some(key)
    }

    /// Returns the path of the private key, and creates the key if there is none.
    ///
    /// # Errors
    /// The key can't be created, read or parsed.
    pub fn key_file(&self) -> Result<PathBuf, BackupError> {
        self.key().map(|_| self.dir.join(KEY))
    }

    /// Returns the fingerprint of each controller that a backup key file names, with that file.
    pub fn list_named_by_keys(&self) -> Vec<(String, &Path)> {
        let mut named = Vec::new();
        // Skip pipes: they can be read only once, and that read is needed for the decryption key.
        for file in self.key_files.iter().filter(|file| file.is_file()) {
            let text = Secret::new(fs::read_to_string(file).unwrap_or_default());
            let keys = text
                .expose()
                .lines()
                .filter_map(|line| line.strip_prefix(SIGNED_BY));
            named.extend(keys.map(|key| (key.to_owned(), file.as_path())));
        }
        named
    }

    /// Returns the signing key's fingerprint, as `ssh-keygen -l` prints it.
    ///
    /// # Errors
    /// The key can't be created, read or parsed.
    pub fn fingerprint(&self) -> Result<String, BackupError> {
        Ok(self.key()?.fingerprint(HashAlg::Sha256).to_string())
    }

    /// Reads the signing key, and creates it if there is none.
    fn key(&self) -> Result<PrivateKey, BackupError> {
        let path = self.dir.join(KEY);
        match fs::read_to_string(&path) {
            Ok(text) => {
                return PrivateKey::from_openssh(&text).map_err(|error| BackupError::Damaged {
                    path,
                    reason: format!("it is not a valid signing key: {error}"),
                });
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(BackupError::io(&path)(error)),
        }

        let pair = Ed25519Keypair::from_seed(&rand::rng().random());
        let encoded_key = PrivateKey::new(KeypairData::Ed25519(pair), "kopsrun backups")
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
            _ => self.key(),
        }
    }

    /// Returns the signature of `content` in PEM format.
    pub(super) fn sign(&self, content: &[u8]) -> Result<String, BackupError> {
        let signed = self.key()?.sign(NAMESPACE, HashAlg::Sha256, content);
        signed
            .and_then(|signature| signature.to_pem(LineEnding::LF))
            .map_err(|error| BackupError::io(&self.dir)(io::Error::other(error)))
    }

    /// Returns why the manifest is not trusted, or `None` if it is. A set that the operator has trusted by name needs no signature.
    pub(super) fn check_signature(
        &self,
        set: &str,
        manifest: &[u8],
        signature: Option<&[u8]>,
    ) -> Result<Option<SignatureDoubt>, BackupError> {
        let trusted = self.list_trusted()?;
        let sum = hex::encode(Sha256::digest(manifest));
        if trusted
            .iter()
            .any(|line| *line == format!("set {set} {sum}"))
        {
            return Ok(None);
        }

        let Some(signature) = signature else {
            return Ok(Some(SignatureDoubt::Unsigned));
        };
        let Some(signer) = find_signer(manifest, signature) else {
            return Ok(Some(SignatureDoubt::Wrong));
        };

        let is_own = self.dir.join(KEY).exists() && self.fingerprint()? == signer;
        let known = is_own
            || trusted.contains(&signer)
            || self
                .list_named_by_keys()
                .iter()
                .any(|(key, _)| *key == signer);
        Ok((!known).then_some(SignatureDoubt::Stranger(signer)))
    }

    /// Writes a small file of a set and its signature. The signature is written first.
    pub(super) fn write_signed(
        &self,
        dir: &Path,
        file: &str,
        text: &[u8],
    ) -> Result<(), BackupError> {
        let signature = self.sign(text)?;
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
        self.add(&format!(
            "set {set} {}",
            hex::encode(Sha256::digest(manifest))
        ))
    }

    fn add(&self, line: &str) -> Result<(), BackupError> {
        let mut lines = self.list_trusted()?;
        if !lines.iter().any(|known| known == line) {
            lines.push(line.to_owned());
        }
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

/// The reason why a set is not trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignatureDoubt {
    Unsigned,
    /// The signature doesn't match the content.
    Wrong,
    /// The set is signed by an untrusted key with this fingerprint.
    Stranger(String),
}

impl SignatureDoubt {
    pub(super) fn error(self, set: &str, store: &str) -> BackupError {
        let (why, hint) = match self {
            Self::Unsigned => (
                "it is not signed: somebody has put it there without its signature".to_owned(),
                "if you copied it there yourself, give that directory as --backups-dir; or, only if nobody else could write there, trust it by its name: kopsrun backup trust SET".to_owned(),
            ),
            Self::Wrong => (
                "its signature doesn't match the manifest: it was changed there".to_owned(),
                "use another set, and find out who can write there".to_owned(),
            ),
            Self::Stranger(key) => (
                format!("it was signed by another controller, with the key {key}"),
                "add --identity with the backup key of your old controller; or take its fingerprint from your own notes, never from this message: kopsrun backup trust KEY".to_owned(),
            ),
        };
        BackupError::Refused {
            message: format!("{set} in {store} is not trusted: {why}"),
            hints: vec![hint],
        }
    }
}

/// Returns true if `text` has the form of a key fingerprint (`SHA256:…`).
pub fn is_fingerprint(text: &str) -> bool {
    text.strip_prefix("SHA256:")
        .is_some_and(|sum| sum.len() == 43 && !sum.contains(char::is_whitespace))
}

/// Returns the fingerprint of the key that has signed `content`, or `None` if `signature` is not of it.
pub(super) fn find_signer(content: &[u8], signature: &[u8]) -> Option<String> {
    let signature = SshSig::from_pem(signature).ok()?;
    let key = PublicKey::from(signature.public_key().clone());
    key.verify(NAMESPACE, content, &signature).ok()?;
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
        let signature = old.sign(b"manifest").expect("signed");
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
}
