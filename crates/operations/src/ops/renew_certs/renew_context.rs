//! What all steps share; the new certificates, signed where the key of their authority lies.

use super::facts::{RenewIntent, RenewTarget};
use super::health::HealthBefore;
use crate::engine::{RunContext, StepFailure};
use crate::tools::sign_certs;
use jiff::Timestamp;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

pub(super) struct RenewContext {
    pub(super) cx: RunContext,
    pub(super) remotes: BTreeMap<String, RemoteHost>,
    pub(super) targets: Vec<RenewTarget>,
    /// Those that have something to change, in their order.
    pub(super) hosts: Vec<String>,
    /// New certificates, by the bytes of those that they replace.
    pub(super) signed: tokio::sync::Mutex<BTreeMap<Vec<u8>, IssuedCertificate>>,
    pub(super) intent: RenewIntent,
    pub(super) health: HealthBefore,
    /// Hosts whose control plane wasn't at work before, for other reasons than its certificates: those are no part of this.
    pub(super) unwell: BTreeSet<String>,
    pub(super) restarted_kubelets: tokio::sync::Mutex<BTreeSet<String>>,
    /// Of the certificates that stay, the earliest end and whose it is.
    pub(super) first_remaining: Option<(Timestamp, String)>,
    /// Set where etcd was down and isn't whole now: whether it has a quorum.
    pub(super) quorum_of_damaged_etcd: OnceLock<bool>,
    /// What the last step found.
    pub(super) done: OnceLock<String>,
}

impl RenewContext {
    pub(super) fn remote(&self, host: &str) -> Result<&RemoteHost, StepFailure> {
        self.remotes
            .get(host)
            .ok_or_else(|| StepFailure::new(format!("{host} is not connected")))
    }

    /// The certificate was made by this renewal.
    pub(super) fn is_new(&self, issued: &IssuedCertificate) -> bool {
        issued.not_before == self.intent.begin
    }

    /// The new certificate in place of this one: the same for all files that hold it.
    pub(super) async fn successor(
        &self,
        target: &RenewTarget,
    ) -> Result<IssuedCertificate, StepFailure> {
        if target.made {
            return Ok(target.issued.clone());
        }
        let mut signed = self.signed.lock().await;
        if let Some(new) = signed.get(&target.issued.der) {
            return Ok(new.clone());
        }
        let new = self.sign(target).await?;
        signed.insert(target.issued.der.clone(), new.clone());
        Ok(new)
    }

    /// By the openssl of the host that holds the authority's key, which stays there.
    async fn sign(&self, target: &RenewTarget) -> Result<IssuedCertificate, StepFailure> {
        let authority = &target.authority;
        let remote = self.remote(&authority.host)?;
        let renewal = target
            .issued
            .renewal(&authority.issued, self.intent.begin, target.not_after)
            .map_err(StepFailure::new)?;
        sign_certs::sign(remote, &authority.key, &renewal, &authority.issued).await
    }
}
