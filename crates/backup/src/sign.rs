//! Who has made a set. What leaves this machine is signed by it, and what comes back from a store is taken only with the signature of a
//! controller that is trusted here: who can write to a store could write a set of his own, with any file for any node.
//!
//! Signatures are OpenSSH's, so `ssh-keygen -Y verify -n kopsrun-backup` reads them too.

use super::error::BackupError;
use kopsrun_safe_types::foreign::JoinName;
use rand::Rng;
use russh::keys::ssh_key::private::{Ed25519Keypair, KeypairData};
use russh::keys::ssh_key::{HashAlg, LineEnding, SshSig};
use russh::keys::{PrivateKey, PublicKey};
use sha2::{Digest, Sha256};
use std::fs;
use std::io;
use std::path::PathBuf;

/// What a signature is behind the name of the file that it is of.
pub const ENDING: &str = ".sig";
const NAMESPACE: &str = "kopsrun-backup";
const KEY: &str = "key";
const TRUSTED: &str = "trusted";

/// This controller's key, and whom it trusts beside itself. Both are made when they are needed first.
#[derive(Debug, Clone)]
pub struct SetSigner {
    dir: PathBuf,
}

impl SetSigner {
    /// `dir` is private to the operator.
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// Nothing was signed here yet.
    pub fn is_new(&self) -> bool {
        !self.dir.join(KEY).exists()
    }

    /// Of the key, as `ssh-keygen -l` prints it.
    pub fn fingerprint(&self) -> Result<String, BackupError> {
        Ok(self.key()?.fingerprint(HashAlg::Sha256).to_string())
    }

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
        let made = PrivateKey::new(KeypairData::Ed25519(pair), "kopsrun backups")
            .and_then(|key| key.to_openssh(LineEnding::LF));
        let text = made.map_err(|error| BackupError::io(&path)(io::Error::other(error)))?;
        super::backup_set::private_dir(&self.dir)?;
        // Who makes it at the same time has made it for both.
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

    /// The signature of these bytes.
    pub(super) fn sign(&self, what: &[u8]) -> Result<String, BackupError> {
        let signed = self.key()?.sign(NAMESPACE, HashAlg::Sha256, what);
        signed
            .and_then(|signature| signature.to_pem(LineEnding::LF))
            .map_err(|error| BackupError::io(&self.dir)(io::Error::other(error)))
    }

    /// Who has signed the manifest of a set isn't known here, or it isn't signed: why, and what can be done. `named` sets count without.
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
        let Ok(signature) = SshSig::from_pem(signature) else {
            return Ok(Some(SignatureDoubt::Wrong));
        };
        let key = PublicKey::from(signature.public_key().clone());
        if key.verify(NAMESPACE, manifest, &signature).is_err() {
            return Ok(Some(SignatureDoubt::Wrong));
        }
        let by = key.fingerprint(HashAlg::Sha256).to_string();
        let known = self.fingerprint()? == by || trusted.contains(&by);
        Ok((!known).then_some(SignatureDoubt::Stranger(by)))
    }

    /// The other controllers and the sets that are trusted, a line each.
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

    /// Trust what this controller has signed: its fingerprint, `SHA256:…`.
    pub fn trust_key(&self, fingerprint: &str) -> Result<(), BackupError> {
        self.add(fingerprint)
    }

    /// Trust one set as it is now.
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
        super::backup_set::private_dir(&self.dir)?;
        let text = lines.join("\n") + "\n";
        super::backup_set::write_private(&self.dir, TRUSTED, text.as_bytes())
    }
}

/// Why a set of a store isn't taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignatureDoubt {
    Unsigned,
    /// The signature is that of something else.
    Wrong,
    /// By a key that nobody has vouched for; its fingerprint.
    Stranger(String),
}

impl SignatureDoubt {
    pub(super) fn error(self, set: &str, store: &str) -> BackupError {
        let (why, hint) = match self {
            Self::Unsigned => (
                "it is not signed: it comes from an older kopsrun, or somebody else put it into the store".to_owned(),
                format!("if you know this set, trust it by name: kopsrun backup trust {set}"),
            ),
            Self::Wrong => (
                "its signature doesn't match the manifest: it was changed in the store".to_owned(),
                "use another set, and find out who can write to the store".to_owned(),
            ),
            Self::Stranger(key) => (
                format!("it was signed by another controller, with the key {key}"),
                format!("if that is the key of your old controller: kopsrun backup trust {key}"),
            ),
        };
        BackupError::Refused {
            message: format!("{set} in {store} is not trusted: {why}"),
            hints: vec![hint],
        }
    }
}

/// Whether a text can be the fingerprint of a key.
pub fn is_fingerprint(text: &str) -> bool {
    text.strip_prefix("SHA256:")
        .is_some_and(|sum| sum.len() == 43 && !sum.contains(char::is_whitespace))
}

/// The signature's name beside the file.
pub(super) fn signature_file(file: &str) -> String {
    format!("{file}{ENDING}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_controllers_and_named_sets_count() {
        let dir = tempfile::tempdir().expect("a directory");
        let (old, new) = (
            SetSigner::new(dir.path().join("old")),
            SetSigner::new(dir.path().join("new")),
        );
        let signature = old.sign(b"manifest").expect("signed");
        let of = |signer: &SetSigner, what: &[u8], signature: Option<&str>| {
            signer
                .check_signature("a", what, signature.map(str::as_bytes))
                .expect("judged")
        };
        assert_eq!(of(&old, b"manifest", Some(&signature)), None);
        assert_eq!(
            of(&old, b"other", Some(&signature)),
            Some(SignatureDoubt::Wrong)
        );
        assert_eq!(
            of(&old, b"manifest", Some("nonsense")),
            Some(SignatureDoubt::Wrong)
        );
        let key = old.fingerprint().expect("a key");
        assert!(is_fingerprint(&key));
        assert_eq!(
            of(&new, b"manifest", Some(&signature)),
            Some(SignatureDoubt::Stranger(key.clone()))
        );
        new.trust_key(&key).expect("written");
        assert_eq!(of(&new, b"manifest", Some(&signature)), None);
        assert_eq!(of(&new, b"unsigned", None), Some(SignatureDoubt::Unsigned));
        new.trust_set("a", b"unsigned").expect("written");
        assert_eq!(of(&new, b"unsigned", None), None);
        assert_eq!(of(&new, b"changed", None), Some(SignatureDoubt::Unsigned));
    }
}
