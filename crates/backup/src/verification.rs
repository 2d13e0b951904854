//! The results of restore drills, which are written beside a set.

use super::backup_set::{BackupSet, MANIFEST, read_signed, read_small, write_private};
use super::error::BackupError;
use jiff::Timestamp;
use kopsrun_safe_types::foreign::JoinName;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fs;
use std::io;

pub(super) const FILE: &str = "verified.json";
/// The file with the time of the last failed drill. It is not signed, because it can only make a set
/// count for less, as deleting its verification does.
pub(super) const FAILURE_FILE: &str = "failed.txt";

/// The record of a successful restore drill. It identifies the manifest by its hash, and so covers
/// every file of the set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DrillVerification {
    pub at: Timestamp,
    pub manifest_sha256: String,
    /// The version of the temporary etcd.
    pub etcd_version: String,
    pub revision: i64,
    pub keys: u64,
    /// True if the restored etcd's hash of all keys was compared with that of the member from which
    /// the snapshot was taken.
    pub hash_compared: bool,
    /// The seconds from opening the set to the first read.
    pub seconds: f64,
    /// The result of the check with an API server, or `None` if the drill checked only etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_server: Option<ApiServerReads>,
    /// The measured recovery time, or `None` until a full drill has succeeded with this set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryTime>,
}

/// The numbers of objects that an API server read from the restored etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiServerReads {
    pub version: String,
    pub secrets: u64,
    pub custom_resources: u64,
    pub webhooks: u64,
    /// The kinds of custom resources that were not read, because they need their conversion webhook
    /// or have no served version. After `secrets rotate`, also unreadable kinds that are not encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread_kinds: Vec<String>,
}

/// The duration of a full drill, from empty machines to a running cluster.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct RecoveryTime {
    pub at: Timestamp,
    pub seconds: f64,
    pub nodes: usize,
}

impl DrillVerification {
    pub(super) fn text(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).unwrap_or_default()
    }
}

impl BackupSet {
    /// Returns the set's verification, if it was made for this manifest and no file is missing or truncated.
    pub fn read_verification(&self) -> Option<DrillVerification> {
        let signed_file = read_signed(&self.directory, &self.manifest.set, FILE).ok()?;
        let (text, signature_doubt) = signed_file?;
        if signature_doubt.is_some() {
            return None;
        }

        let verification: DrillVerification = serde_json::from_slice(&text).ok()?;
        (self.is_whole() && self.manifest_sha256().ok()? == verification.manifest_sha256)
            .then_some(verification)
    }

    /// Returns true if no file of the set is missing or truncated. Their contents are not read.
    /// A set whose files are in a store, with only its manifest on the controller, counts as whole.
    pub fn is_whole(&self) -> bool {
        let size_here = |name: &str| Some(self.dir.entry(name).symlink_metadata().ok()?.len());
        self.directory.has_only_manifests || self.manifest.has_all_files(&size_here)
    }

    /// Returns true if the set has Kubernetes data, but its drill ran without an API server.
    pub fn lacks_api_check(&self, verification: &DrillVerification) -> bool {
        self.manifest.has_kubernetes() && verification.api_server.is_none()
    }

    /// Returns the SHA-256 of the manifest file, in hexadecimal.
    ///
    /// # Errors
    /// The manifest can't be read.
    pub fn manifest_sha256(&self) -> Result<String, BackupError> {
        let path = self.dir.join(MANIFEST);
        let text = fs::read(&path).map_err(BackupError::io(&path))?;
        Ok(hex::encode(Sha256::digest(text)))
    }

    /// Signs the verification and writes it into the set's directory.
    ///
    /// # Errors
    /// The verification can't be signed or written.
    pub fn set_mark(&self, verification: &DrillVerification) -> Result<(), BackupError> {
        self.directory
            .signer
            .write_signed(&self.dir, FILE, &verification.text())
    }

    /// Returns the time of the last failed drill, or `None` if no drill has failed.
    pub fn read_failure(&self) -> Option<Timestamp> {
        let text = read_small(&self.dir.entry(FAILURE_FILE)).ok()??;
        String::from_utf8(text).ok()?.parse().ok()
    }

    /// Records that a drill has failed now, and removes the verification.
    ///
    /// # Errors
    /// The set's directory can't be changed.
    pub fn mark_failed(&self) -> Result<(), BackupError> {
        self.revoke()?;
        let time = Timestamp::now().to_string();
        write_private(&self.dir, FAILURE_FILE, time.as_bytes())
    }

    /// Removes the verification, because the set has failed a check.
    ///
    /// # Errors
    /// The verification exists, but can't be removed.
    pub fn revoke(&self) -> Result<(), BackupError> {
        for file in [FILE.to_owned(), super::sign::signature_file(FILE)] {
            let path = self.dir.entry(file);
            match fs::remove_file(&path) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                result => result.map_err(BackupError::io(&path))?,
            }
        }
        Ok(())
    }
}
