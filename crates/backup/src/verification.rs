//! VERIFIED: what is written beside a set when a throwaway etcd was started from it and served what it should.

use super::backup_set::{BackupSet, MANIFEST, read_signed};
use super::error::BackupError;
use jiff::Timestamp;
use kopsrun_safe_types::foreign::JoinName;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fs;
use std::io;

pub(super) const FILE: &str = "verified.json";

/// The proof of a drill. It holds for the manifest that it names by its hash, and with it for every file's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DrillVerification {
    pub at: Timestamp,
    pub manifest_sha256: String,
    /// Of the etcd that was started.
    pub etcd_version: String,
    pub revision: i64,
    pub keys: u64,
    /// etcd's hash of all keys was compared with the one of the member that the snapshot came from.
    pub hash_compared: bool,
    /// From the set to the first read, in seconds.
    pub seconds: f64,
    /// None: only etcd was checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_server: Option<ApiServerReads>,
    /// None: no full drill has succeeded with this set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryTime>,
}

/// What an API server read from the restored etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiServerReads {
    pub version: String,
    pub secrets: u64,
    pub custom_resources: u64,
    pub webhooks: u64,
    /// Custom resources that need their conversion webhook, or of which no version is served.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread_kinds: Vec<String>,
}

/// How long it took from empty machines to the set's cluster.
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
    /// The proof that the set can be restored, if it was made with this very manifest, and no file was lost or cut off since.
    pub fn mark(&self) -> Option<DrillVerification> {
        let (text, None) = read_signed(&self.directory, &self.manifest.set, FILE).ok()?? else {
            return None;
        };
        let mark: DrillVerification = serde_json::from_slice(&text).ok()?;
        let size_here = |name: &str| Some(self.dir.entry(name).symlink_metadata().ok()?.len());
        let is_whole = self.directory.has_only_manifests || self.manifest.has_all_files(&size_here);
        (is_whole && self.manifest_sha256().ok()? == mark.manifest_sha256).then_some(mark)
    }

    /// It has Kubernetes, and the drill that verified it ran without an API server.
    pub fn lacks_api_check(&self, mark: &DrillVerification) -> bool {
        self.manifest.has_kubernetes() && mark.api_server.is_none()
    }

    /// SHA-256 of the manifest as it lies there, in hexadecimal.
    pub fn manifest_sha256(&self) -> Result<String, BackupError> {
        let path = self.dir.join(MANIFEST);
        let text = fs::read(&path).map_err(BackupError::io(&path))?;
        Ok(hex::encode(Sha256::digest(text)))
    }

    pub fn set_mark(&self, mark: &DrillVerification) -> Result<(), BackupError> {
        (self.directory.signer).write_signed(&self.dir, FILE, &mark.text())
    }

    /// The set failed: whatever was proven once is true no more.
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
