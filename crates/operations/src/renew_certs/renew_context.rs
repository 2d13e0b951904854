//! The state that all steps of a renewal share, and the signing of new certificates on the host
//! that has the key of their CA.

use super::facts::{RenewIntent, RenewTarget};
use super::health::HealthBefore;
use jiff::Timestamp;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_tools::sign_certs;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

pub(super) struct RenewContext {
    pub(super) cx: RunContext,
    pub(super) targets: Vec<RenewTarget>,
    /// The hosts with files to renew, in the order of their steps.
    pub(super) hosts: Vec<String>,
    /// The new certificates, by the fingerprints of those that they replace.
    pub(super) signed: tokio::sync::Mutex<BTreeMap<String, IssuedCertificate>>,
    pub(super) intent: RenewIntent,
    pub(super) health: HealthBefore,
    /// The hosts whose control plane was already unhealthy for a reason other than its
    /// certificates. Their control plane is not checked.
    pub(super) unwell: BTreeSet<String>,
    pub(super) restarted_kubelets: tokio::sync::Mutex<BTreeSet<String>>,
    /// The earliest expiry time among the certificates that are not renewed, and its description.
    pub(super) first_remaining: Option<(Timestamp, String)>,
    /// Set only if etcd was down and still has unhealthy voters. True if it has quorum now.
    pub(super) quorum_of_damaged_etcd: OnceLock<bool>,
    /// The summary of the last step, for the final report.
    pub(super) done: OnceLock<String>,
}

impl RenewContext {
    /// Returns true if this renewal created the certificate.
    pub(super) fn is_new(&self, issued: &IssuedCertificate) -> bool {
        issued.not_before == self.intent.begin
    }

    /// Returns the new certificate for `target`. It is signed once, and shared by all its files.
    pub(super) async fn successor(
        &self,
        target: &RenewTarget,
    ) -> Result<IssuedCertificate, OperationError> {
        if target.made {
            return Ok(Arc::unwrap_or_clone(target.issued.require_whole()?));
        }
        let mut signed = self.signed.lock().await;
        if let Some(new) = signed.get(&target.issued.fingerprint) {
            return Ok(new.clone());
        }
        let new = self.sign(target).await?;
        signed.insert(target.issued.fingerprint.clone(), new.clone());
        Ok(new)
    }

    /// Signs the new certificate with openssl on the host that has the CA's key, which stays there.
    async fn sign(&self, target: &RenewTarget) -> Result<IssuedCertificate, OperationError> {
        let authority = &target.authority;
        let issuer = authority.issued.require_whole()?;
        let renewal = target
            .issued
            .require_whole()?
            .renewal(&issuer, self.intent.begin, target.not_after)
            .map_err(OperationError::new)?;
        let remote = self.cx.site.host(&authority.host).await?;
        sign_certs::sign(&remote, &authority.key, &renewal, &issuer).await
    }
}
