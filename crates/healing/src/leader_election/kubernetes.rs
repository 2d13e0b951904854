//! Leader election by a Kubernetes Lease. This module reads and writes the Lease, and
//! [`LeaseState`] makes the decisions.

use super::lease_state::{LeaseDecision, LeaseRecord, LeaseState, LeaseTiming};
use super::status::LeaderStatusSender;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kopsrun_cluster::kube::{KubeClient, KubeError, Lease, WriteResult};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The storage of one Lease. A write reports a conflict if the Lease has changed since it was read.
pub trait LeaseStore: Send + Sync {
    fn get(&self) -> BoxFuture<'_, Result<Option<Lease>, KubeError>>;
    fn create(&self, lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>>;
    fn replace(&self, lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>>;
}

/// The Lease with this namespace and name in a Kubernetes cluster.
pub struct KubeLease {
    pub kube: KubeClient,
    pub namespace: String,
    pub name: String,
}

impl LeaseStore for KubeLease {
    fn get(&self) -> BoxFuture<'_, Result<Option<Lease>, KubeError>> {
        Box::pin(self.kube.lease(&self.namespace, &self.name))
    }

    fn create(&self, mut lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>> {
        lease.metadata.namespace = Some(self.namespace.clone());
        lease.metadata.name = Some(self.name.clone());
        Box::pin(async move { self.kube.create_lease(&lease).await })
    }

    fn replace(&self, lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>> {
        Box::pin(async move { self.kube.replace_lease(&lease).await })
    }
}

pub(super) struct LeaseCandidate {
    store: Arc<dyn LeaseStore>,
    lease_state: LeaseState,
    timing: LeaseTiming,
    pub status_sender: LeaderStatusSender,
}

impl LeaseCandidate {
    pub fn new(
        store: Arc<dyn LeaseStore>,
        who: String,
        timing: LeaseTiming,
        status_sender: LeaderStatusSender,
    ) -> Self {
        Self {
            store,
            lease_state: LeaseState::new(who, timing),
            timing,
            status_sender,
        }
    }

    pub async fn run(mut self, cancel: CancellationToken) {
        let candidacy = async {
            loop {
                let pause = self.campaign_once().await;
                sleep(pause).await;
            }
        };
        cancel.run_until_cancelled(candidacy).await;

        self.lease_state.resign();
        self.status_sender.follow(None);
        // If the release fails, the lease expires.
        timeout(self.timing.retry, self.release_lease()).await.ok();
    }

    /// Reads the lease, and renews or acquires it if possible. Returns the pause until the next
    /// attempt.
    async fn campaign_once(&mut self) -> Duration {
        match self.renew_or_acquire().await {
            Ok(pause) => pause,
            Err(why) => {
                self.status_sender.report_error(why);
                // A leader retries sooner, because it must reach an API server before its deadline.
                match self.lease_state.leadership_left(self.status_sender.now()) {
                    Some(_) => self.timing.retry / 5,
                    None => self.timing.retry,
                }
            }
        }
    }

    async fn renew_or_acquire(&mut self) -> Result<Duration, String> {
        let found = self.with_timeout(self.store.get()).await?;
        let record = found.as_ref().map(|lease| parse_lease(lease, self.timing));
        let term = match self
            .lease_state
            .read(self.status_sender.now(), record.as_ref())
        {
            LeaseDecision::Wait(left) => {
                let holder = record.map(|record| record.holder);
                if self.lease_state.other_lives() {
                    self.status_sender.follow(holder);
                } else {
                    self.status_sender.mark_uncertain(holder);
                }
                return Ok(left.min(self.timing.retry));
            }
            LeaseDecision::Claim { term } => term,
        };

        let sent = self.status_sender.now();
        let claim = self.claim(found, term);
        let written = match claim.metadata.resource_version {
            Some(_) => self.with_timeout(self.store.replace(claim)).await?,
            None => self.with_timeout(self.store.create(claim)).await?,
        };
        if let WriteResult::Conflict = written {
            // The next read shows the cause: another candidate, or an earlier claim of this one
            // whose response was lost.
            return Ok(self.timing.retry / 5);
        }

        self.lease_state.record_claim(sent, term);
        if let Some(until) = self.lease_state.leadership_deadline() {
            self.status_sender.lead(until, term);
        }
        Ok(self.timing.retry)
    }

    /// Abandons a request that takes longer than the retry interval. The API server may still
    /// execute it, which has the same effect as a lost response.
    async fn with_timeout<T>(
        &self,
        request: impl Future<Output = Result<T, KubeError>>,
    ) -> Result<T, String> {
        match timeout(self.timing.retry, request).await {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            Err(_) => Err("the request to the API server timed out".to_owned()),
        }
    }

    /// Returns the Lease to write: the existing one or a new one, with this candidate as its
    /// holder.
    fn claim(&self, found: Option<Lease>, term: u64) -> Lease {
        let mut lease = found.unwrap_or_default();
        let now = Timestamp::now();
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_deref() != Some(self.lease_state.holder_identity()) {
            spec.acquire_time = Some(MicroTime(now));
        }
        let seconds = self.timing.duration.as_secs().max(1);
        *spec = LeaseSpec {
            holder_identity: Some(self.lease_state.holder_identity().to_owned()),
            lease_duration_seconds: i32::try_from(seconds).ok(),
            lease_transitions: i32::try_from(term).ok(),
            // The renew time is only informational. No decision depends on it.
            renew_time: Some(MicroTime(now)),
            ..spec.clone()
        };
        lease
    }

    /// Clears the holder if it is this candidate, so that another one can take over at once.
    async fn release_lease(&self) -> Result<(), KubeError> {
        let Some(mut lease) = self.store.get().await? else {
            return Ok(());
        };
        if let Some(spec) = &mut lease.spec
            && spec.holder_identity.as_deref() == Some(self.lease_state.holder_identity())
        {
            spec.holder_identity = Some(String::new());
            spec.lease_duration_seconds = Some(1);
            self.store.replace(lease).await?;
        }
        Ok(())
    }
}

fn parse_lease(lease: &Lease, timing: LeaseTiming) -> LeaseRecord {
    let spec = lease.spec.clone().unwrap_or_default();
    let seconds = spec
        .lease_duration_seconds
        .and_then(|s| u64::try_from(s).ok());
    LeaseRecord {
        holder: spec.holder_identity.unwrap_or_default(),
        duration: seconds.map_or(timing.duration, Duration::from_secs),
        term: spec
            .lease_transitions
            .and_then(|n| u64::try_from(n).ok())
            .unwrap_or_default(),
        version: lease.metadata.resource_version.clone().unwrap_or_default(),
    }
}
