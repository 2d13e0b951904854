//! The host key of a machine, if `known_hosts` doesn't accept it.

use crate::engine::OperationError;
use crate::engine::cluster_site::{ClusterSite, LinkFailure};
use kopsrun_connection::{HostKey, HostKeyVerdict, LinkError};
use serde::{Deserialize, Serialize};

/// A host key that is unknown, changed or revoked.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct UntrustedKey {
    pub(crate) fingerprint: String,
    pub(crate) algorithm: String,
    /// The fingerprint and algorithm of each of the host's keys in `known_hosts`.
    pub(crate) known: Vec<String>,
    pub(crate) is_revoked: bool,
}

impl UntrustedKey {
    /// Returns `None` if `known_hosts` accepts the key.
    pub(crate) fn from_scan(scanned: &HostKey) -> Option<Self> {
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
    pub(crate) async fn read(
        site: &ClusterSite,
        host: &str,
    ) -> Result<Option<Self>, OperationError> {
        if !is_key_rejected(site, host).await {
            return Ok(None);
        }
        let scanned = kopsrun_connection::scan_host_key(&(site.target)(host)?, &site.pool).await?;
        Ok(Self::from_scan(&scanned))
    }
}

/// Connects to the host, and returns true if that fails because of its key.
pub(crate) async fn is_key_rejected(site: &ClusterSite, host: &str) -> bool {
    matches!(
        site.host(host).await,
        Err(LinkFailure::Link(
            LinkError::HostKeyChanged { .. } | LinkError::UnknownHostKey { .. }
        ))
    )
}
