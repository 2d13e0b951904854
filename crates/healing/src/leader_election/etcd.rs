//! Leader election by a key in etcd. It works while all API servers are down, and there is no
//! leader without a quorum.

use super::lease_state::LeaseTiming;
use super::status::LeaderStatusSender;
use futures::future::BoxFuture;
use kopsrun_cluster::{CampaignResult, EtcdCluster, LeaderKey};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// A function that connects to the current etcd members. Its error is a message for the operator.
pub type OpenEtcd = dyn Fn() -> BoxFuture<'static, Result<Arc<EtcdCluster>, String>> + Send + Sync;

pub(super) struct EtcdCandidate {
    pub open: Arc<OpenEtcd>,
    pub key: String,
    pub who: String,
    pub timing: LeaseTiming,
    pub status_sender: LeaderStatusSender,
}

/// A candidate's connection to etcd, and the leader key while the candidate holds it.
#[derive(Default)]
struct EtcdCandidacy {
    etcd: Option<Arc<EtcdCluster>>,
    claim: Option<LeaderKey>,
}

impl EtcdCandidate {
    pub async fn run(self, cancel: CancellationToken) {
        let mut state = EtcdCandidacy::default();
        let candidacy = async {
            let mut last_contact = self.status_sender.now();
            loop {
                let Err(why) = self.campaign_once(&mut state).await else {
                    last_contact = self.status_sender.now();
                    sleep(self.timing.retry).await;
                    continue;
                };

                // Don't give up the leadership yet. A remediation can restart a member or cause an
                // etcd leader election, and would then cancel itself. No other candidate can get
                // the key before the deadline.
                self.status_sender.report_error(why);
                if self.status_sender.now().saturating_sub(last_contact) > self.timing.duration * 3
                {
                    // Connect again: all members that this daemon knew may have been replaced.
                    state = EtcdCandidacy::default();
                    last_contact = self.status_sender.now();
                }
                sleep(match &state.claim {
                    Some(_) => self.timing.retry / 5,
                    None => self.timing.retry,
                })
                .await;
            }
        };
        cancel.run_until_cancelled(candidacy).await;

        self.status_sender.follow(None);
        if let Some(claim) = state.claim {
            // If the release fails, the key is deleted when its lease expires.
            timeout(self.timing.retry, claim.release()).await.ok();
        }
    }

    /// Renews the leader key if this candidate holds it. Otherwise tries to acquire it.
    async fn campaign_once(&self, state: &mut EtcdCandidacy) -> Result<(), String> {
        // Compute the deadline before each request. etcd starts the lease only when the request
        // arrives, so this deadline is never later than the lease's end.
        let until = || self.status_sender.now() + self.timing.deadline;
        if let Some(held) = &state.claim {
            let until = until();
            if held.renew().await.map_err(|error| error.to_string())? {
                self.status_sender.lead(until, held.term());
                return Ok(());
            }
            state.claim = None;
            self.status_sender.follow(None);
        }

        let etcd = match &state.etcd {
            Some(etcd) => Arc::clone(etcd),
            None => Arc::clone(state.etcd.insert((self.open)().await?)),
        };
        let ttl = self.timing.duration.max(Duration::from_secs(1));
        let until = until();
        let result = LeaderKey::campaign(&etcd, &self.key, &self.who, ttl).await;
        match result.map_err(|error| error.to_string())? {
            CampaignResult::Ours(ours) => {
                self.status_sender.lead(until, ours.term());
                state.claim = Some(ours);
            }
            CampaignResult::Theirs(who) => self.status_sender.follow(Some(who)),
        }
        Ok(())
    }
}
