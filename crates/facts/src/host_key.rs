//! The host key of a machine, if `known_hosts` doesn't accept it.

use kopsrun_connection::{HostKey, HostKeyVerdict, LinkError};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::{ClusterSite, LinkFailure};
use serde::{Deserialize, Serialize};

/// A host key that is unknown, changed or revoked.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UntrustedKey {
    pub fingerprint: String,
    pub algorithm: String,
    /// The fingerprint and algorithm of each of the host's keys in `known_hosts`.
    pub known: Vec<String>,
    pub is_revoked: bool,
}

impl UntrustedKey {
    /// Returns `None` if `known_hosts` accepts the key.
    pub fn from_scan(scanned: &HostKey) -> Option<Self> {
        let known = match &scanned.verdict {
            HostKeyVerdict::Known => return None,
            HostKeyVerdict::Unknown | HostKeyVerdict::Revoked => Vec::new(),
            HostKeyVerdict::Changed(known) => known
                .iter()
                .map(|key| format!("{} {}", key.fingerprint, key.algorithm))
                .collect(),
        };
        Some(Self {
            fingerprint: scanned.fingerprint.clone(),
            algorithm: scanned.algorithm.clone(),
            known,
            is_revoked: matches!(scanned.verdict, HostKeyVerdict::Revoked),
        })
    }

    /// Returns `None` unless the connection to the host fails because of its key.
    pub async fn read(site: &ClusterSite, host: &str) -> Result<Option<Self>, OperationError> {
        if !is_key_rejected(site, host).await {
            return Ok(None);
        }
        Ok(Self::from_scan(&scan(site, host).await?))
    }
}

/// Returns the key that the host presents, whether or not `known_hosts` accepts it.
///
/// # Errors
/// The host's connection settings are invalid, or it doesn't answer.
pub async fn scan(site: &ClusterSite, host: &str) -> Result<HostKey, OperationError> {
    Ok(kopsrun_connection::scan_host_key(&(site.target)(host)?, &site.pool).await?)
}

/// Connects to the host, and returns true if that fails because of its key.
pub async fn is_key_rejected(site: &ClusterSite, host: &str) -> bool {
    matches!(
        site.host(host).await,
        Err(LinkFailure::Link(
            LinkError::HostKeyChanged { .. } | LinkError::UnknownHostKey { .. }
        ))
    )
}
