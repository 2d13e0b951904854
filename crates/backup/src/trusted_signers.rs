//! Decides whose signatures count: those that the inventory lists, or else those that the controller
//! knows by itself.

use super::backup_set::find_stamp;
use super::error::BackupError;
use super::sign::{SignedKind, find_signer, is_fingerprint};
use jiff::civil::Date;
use sha2::{Digest, Sha256};

/// An entry of the inventory's list of signers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedSigner {
    pub fingerprint: String,
    /// The last day, in UTC, of which its sets and runs are trusted.
    pub until: Option<Date>,
}

impl std::fmt::Display for ListedSigner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.fingerprint)?;
        self.until.map_or(Ok(()), |day| write!(f, " until {day}"))
    }
}

impl ListedSigner {
    /// Parses `SHA256:…`, which may be followed by `until 2027-03-01`.
    ///
    /// # Errors
    /// The text has another form. The message doesn't quote it, because it may be a secret key.
    pub fn parse(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let (fingerprint, until) = match words[..] {
            [key] if is_fingerprint(key) => (key, None),
            [key, "until", day] if is_fingerprint(key) => {
                let day = day.parse().map_err(|_| "has no date such as 2027-03-01")?;
                (key, Some(day))
            }
            _ => return Err("is not `SHA256:…` or `SHA256:… until DATE`".to_owned()),
        };
        Ok(Self {
            fingerprint: fingerprint.to_owned(),
            until,
        })
    }

    pub(super) fn without_end(fingerprint: String) -> Self {
        Self {
            fingerprint,
            until: None,
        }
    }

    /// Returns true if the key counts for the set or run of this name, which has its date.
    fn covers_name(&self, name: &str) -> bool {
        let day = find_stamp(name).get(..8);
        let day = day.and_then(|day| Date::strptime("%Y%m%d", day).ok());
        self.until
            .is_none_or(|last| day.is_some_and(|day| day <= last))
    }
}

/// The keys and the single sets that a controller trusts.
#[derive(Debug)]
pub struct TrustedSigners {
    pub(super) keys: Vec<ListedSigner>,
    /// The lines of the controller's trust list.
    pub(super) lines: Vec<String>,
}

impl TrustedSigners {
    /// Returns why `content` is not trusted, or `None` if it is. A set that the operator has trusted
    /// by its `name` needs no signature.
    pub(super) fn find_doubt(
        &self,
        kind: SignedKind,
        name: &str,
        content: &[u8],
        signature: Option<&[u8]>,
    ) -> Option<SignatureDoubt> {
        if self.lines.contains(&describe_set(name, content)) {
            return None;
        }
        let Some(signature) = signature else {
            return Some(SignatureDoubt::Unsigned);
        };
        let Some(signer) = find_signer(kind, content, signature) else {
            return Some(SignatureDoubt::Wrong);
        };

        let mut keys = self.keys.iter();
        let is_known = keys.any(|key| key.fingerprint == signer && key.covers_name(name));
        (!is_known).then_some(SignatureDoubt::Stranger(signer))
    }
}

/// Returns the line of the trust list for a set with this manifest.
pub(super) fn describe_set(name: &str, manifest: &[u8]) -> String {
    format!("set {name} {}", hex::encode(Sha256::digest(manifest)))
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
                "it is not signed: somebody has put it there without its signature",
                "if you copied it there yourself, give that directory as --backups-dir; or, only if nobody else could write there, trust it by its name: kopsrun backup trust SET",
            ),
            Self::Wrong => (
                "its signature doesn't match the manifest: it was changed there",
                "use another set, and find out who can write there",
            ),
            Self::Stranger(key) => {
                return BackupError::OtherSigner {
                    set: set.to_owned(),
                    store: store.to_owned(),
                    key,
                };
            }
        };
        BackupError::Refused {
            message: format!("{set} in {store} is not trusted: {why}"),
            hints: vec![hint.to_owned()],
        }
    }
}
