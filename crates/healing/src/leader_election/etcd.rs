//! Election by a key of etcd: there can be a leader while no API server lives, and there is none without a quorum.

use super::lease_state::LeaseTiming;
use super::status::LeaderStatusSender;
use futures::future::BoxFuture;
use kopsrun_cluster::{CampaignResult, EtcdCluster, LeaderKey};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Finds a way to the members as they are now. An error is a sentence.
pub type OpenEtcd = dyn Fn() -> BoxFuture<'static, Result<Arc<EtcdCluster>, String>> + Send + Sync;

pub(super) struct EtcdCandidate {
    pub open: Arc<OpenEtcd>,
    pub key: String,
    pub who: String,
    pub timing: LeaseTiming,
    pub status_sender: LeaderStatusSender,
}

/// What a candidate has of etcd.
#[derive(Default)]
struct EtcdCandidacy {
    etcd: Option<Arc<EtcdCluster>>,
    claim: Option<LeaderKey>,
}

impl EtcdCandidate {
    pub async fn run(self, cancel: CancellationToken) {
        let mut hold = EtcdCandidacy::default();
        let candidacy = async {
            let mut heard = self.status_sender.now();
            loop {
                let Err(why) = self.campaign_once(&mut hold).await else {
                    heard = self.status_sender.now();
                    sleep(self.timing.retry).await;
                    continue;
                };
                // Not the end yet: a member that restarts or an election of etcd's own would cancel the very repair that has
                // caused it. Until the deadline nobody else can have the key.
                self.status_sender.report_error(why);
                if self.status_sender.now().saturating_sub(heard) > self.timing.duration * 3 {
                    // While a daemon lives, all members that it once knew may be replaced.
                    hold = EtcdCandidacy::default();
                    heard = self.status_sender.now();
                }
                sleep(match &hold.claim {
                    Some(_) => self.timing.retry / 5,
                    None => self.timing.retry,
                })
                .await;
            }
        };
        cancel.run_until_cancelled(candidacy).await;
        self.status_sender.follow(None);
        if let Some(claim) = hold.claim {
            // A key that can't be given back goes away with its lease.
            timeout(self.timing.retry, claim.release()).await.ok();
        }
    }

    async fn campaign_once(&self, hold: &mut EtcdCandidacy) -> Result<(), String> {
        // etcd counts from when it has heard of us, we from when we have said it.
        let until = || self.status_sender.now() + self.timing.deadline;
        if let Some(held) = &hold.claim {
            let until = until();
            if held.renew().await.map_err(|error| error.to_string())? {
                self.status_sender.lead(until, held.term());
                return Ok(());
            }
            hold.claim = None;
            self.status_sender.follow(None);
        }
        let etcd = match &hold.etcd {
            Some(etcd) => Arc::clone(etcd),
            None => Arc::clone(hold.etcd.insert((self.open)().await?)),
        };
        let ttl = self.timing.duration.max(Duration::from_secs(1));
        let until = until();
        let staked = LeaderKey::campaign(&etcd, &self.key, &self.who, ttl).await;
        match staked.map_err(|error| error.to_string())? {
            CampaignResult::Ours(ours) => {
                self.status_sender.lead(until, ours.term());
                hold.claim = Some(ours);
            }
            CampaignResult::Theirs(who) => self.status_sender.follow(Some(who)),
        }
        Ok(())
    }
}
