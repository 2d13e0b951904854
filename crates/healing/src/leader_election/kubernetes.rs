//! Election by a Lease of Kubernetes: [`LeaseState`] decides, here it is asked and written.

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

/// One lease, wherever it is kept. Writes fail when it isn't any more as it was read.
pub trait LeaseStore: Send + Sync {
    fn get(&self) -> BoxFuture<'_, Result<Option<Lease>, KubeError>>;
    fn create(&self, lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>>;
    fn replace(&self, lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>>;
}

/// `NAMESPACE/NAME` of a cluster.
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
        // A lease that can't be given back ends by itself.
        timeout(self.timing.retry, self.release_lease()).await.ok();
    }

    /// One look at the lease, and our name in it if it may be there. The time until the next one.
    async fn campaign_once(&mut self) -> Duration {
        match self.renew_or_acquire().await {
            Ok(pause) => pause,
            Err(why) => {
                self.status_sender.report_error(why);
                // A leader has little time to find an API server that lives.
                match self.lease_state.leadership_left(self.status_sender.now()) {
                    Some(_) => self.timing.retry / 5,
                    None => self.timing.retry,
                }
            }
        }
    }

    async fn renew_or_acquire(&mut self) -> Result<Duration, String> {
        let found = self.with_timeout(self.store.get()).await?;
        let record = found.as_ref().map(|lease| read(lease, self.timing));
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
            // The next look tells who it was: another candidate, or an earlier claim of ours whose answer was lost.
            return Ok(self.timing.retry / 5);
        }
        self.lease_state.record_claim(sent, term);
        if let Some(until) = self.lease_state.leadership_deadline() {
            self.status_sender.lead(until, term);
        }
        Ok(self.timing.retry)
    }

    /// A request that takes longer than the time between two looks is given up. It may still be carried out, which is as if its
    /// answer were lost.
    async fn with_timeout<T>(
        &self,
        request: impl Future<Output = Result<T, KubeError>>,
    ) -> Result<T, String> {
        match timeout(self.timing.retry, request).await {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            Err(_) => Err("the request to the API server timed out".to_owned()),
        }
    }

    fn claim(&self, found: Option<Lease>, term: u64) -> Lease {
        let mut lease = found.unwrap_or_default();
        let (now, spec) = (Timestamp::now(), lease.spec.get_or_insert_default());
        if spec.holder_identity.as_deref() != Some(self.lease_state.holder_identity()) {
            spec.acquire_time = Some(MicroTime(now));
        }
        let seconds = self.timing.duration.as_secs().max(1);
        *spec = LeaseSpec {
            holder_identity: Some(self.lease_state.holder_identity().to_owned()),
            lease_duration_seconds: i32::try_from(seconds).ok(),
            lease_transitions: i32::try_from(term).ok(),
            // For people. Nobody decides by it.
            renew_time: Some(MicroTime(now)),
            ..spec.clone()
        };
        lease
    }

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

fn read(lease: &Lease, timing: LeaseTiming) -> LeaseRecord {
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
