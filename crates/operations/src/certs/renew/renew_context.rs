//! What all steps share; the new certificates, signed where the key of their authority lies.

use super::facts::{RenewIntent, RenewTarget};
use super::health::HealthBefore;
use crate::certs::sign_certs;
use crate::engine::poll::poll_until;
use crate::engine::{StepCheck, StepFailure};
use crate::wording::count_of;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_journal::{EventSink, MessageLevel, RecordedRun, RunEvent};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, RwLock};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A busy API server fails a single `/readyz` now and then, when etcd takes over two seconds to answer it.
const SETTLE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);

pub(super) struct RenewContext {
    pub(super) run: Arc<RecordedRun>,
    pub(super) remotes: BTreeMap<String, RemoteHost>,
    pub(super) targets: Vec<RenewTarget>,
    /// New certificates by identity.
    pub(super) signed: tokio::sync::Mutex<BTreeMap<String, IssuedCertificate>>,
    pub(super) intent: RenewIntent,
    pub(super) health: HealthBefore,
    /// Hosts whose control plane wasn't at work before, for other reasons than its certificates: those are no part of this.
    pub(super) unwell: BTreeSet<String>,
    /// What the last step found.
    pub(super) done: RwLock<Option<String>>,
    pub(super) stop: CancellationToken,
}

impl RenewContext {
    pub(super) fn remote(&self, host: &str) -> Result<&RemoteHost, StepFailure> {
        self.remotes
            .get(host)
            .ok_or_else(|| StepFailure::new(format!("{host} is not connected")))
    }

    pub(super) fn note(&self, host: &str, text: String) {
        self.run.emit(RunEvent::Note {
            level: MessageLevel::Info,
            text,
            host: Some(host.to_owned()),
        });
    }

    pub(super) fn check_cancelled(&self) -> Result<(), StepFailure> {
        match self.stop.is_cancelled() {
            true => Err(StepFailure::stopped_by_operator()),
            false => Ok(()),
        }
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
        if let Some(new) = signed.get(&target.issued.identity) {
            return Ok(new.clone());
        }
        let new = self.sign(target).await?;
        signed.insert(target.issued.identity.clone(), new.clone());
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

    // --- verify

    pub(super) async fn check_verified(&self) -> Result<StepCheck, StepFailure> {
        let told = self.done.read();
        let told = told.unwrap_or_else(std::sync::PoisonError::into_inner);
        Ok(told.clone().map_or(StepCheck::Needed, StepCheck::Done))
    }

    pub(super) async fn verify(&self) -> Result<(), StepFailure> {
        let hosts: BTreeSet<&String> = self
            .targets
            .iter()
            .flat_map(|target| target.places.iter().map(|place| &place.host))
            .collect();
        for host in &hosts {
            let look = async || Ok(self.unfinished_on(host).await?.map_or(Ok(()), Err));
            let late = |why| StepFailure::new(format!("{host}: {why}"));
            poll_until(look, (PAUSE, SETTLE), &self.stop, late).await?;
        }
        let health = self.health.gate(true).await?;
        for host in &hosts {
            self.wait_for_control_plane(host).await?;
        }
        let first = self.targets.iter().map(|target| match target.made {
            true => target.issued.not_after,
            false => target.not_after,
        });
        let sentence = format!(
            "renewed {} in {} on {}, the first expires on {}; {health}",
            count_of(self.targets.len(), "certificate"),
            count_of(
                self.targets.iter().map(|t| t.places.len()).sum::<usize>(),
                "file"
            ),
            count_of(hosts.len(), "host"),
            first
                .min()
                .map_or_else(String::new, |at| at.strftime("%F").to_string())
        );
        let mut done = self
            .done
            .write()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        *done = Some(sentence);
        Ok(())
    }
}
