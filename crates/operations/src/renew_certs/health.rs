//! Checks the health of etcd before the first change and after each node. No member that was
//! healthy may become unhealthy.

use super::facts::RenewTarget;
use futures::future::join_all;
use kopsrun_cluster::etcd::quorum::{VoterCount, quorum};
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember};
use kopsrun_facts::etcd::{detect_quorum, status};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, RunContext};
use std::collections::BTreeSet;
use std::time::Duration;

/// The time limit for a member to become healthy after it got new certificates.
const HEALTHY_LIMIT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);

/// The health of etcd before the first change.
pub(super) enum HealthBefore {
    /// No host of the etcd group has a certificate to renew.
    Apart,
    /// Certificates have expired, and etcd is not serving. It cannot serve before they are renewed,
    /// and may not afterwards either.
    Ended,
    Known {
        /// The IDs of the voters that were already unhealthy.
        unwell: BTreeSet<u64>,
        voters: String,
    },
}

impl HealthBefore {
    /// Refuses an etcd without a quorum, unless expired certificates may be the cause.
    pub(super) fn check_health(
        members: &[String],
        targets: &[RenewTarget],
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let mut places = targets.iter().flat_map(|target| &target.places);
        if !places.any(|place| members.contains(&place.host)) {
            return Ok(Self::Apart);
        }

        let has_expired = |target: &RenewTarget| target.issued.not_after <= state.now();
        let view = match state.etcd().attempt()? {
            Ok(view) => view,
            // With expired certificates, nobody can connect to etcd.
            Err(_) if targets.iter().any(has_expired) => return Ok(Self::Ended),
            Err(why) => return Err(why.into()),
        };

        let voters = view.voters();
        if view.stale || !voters.has_quorum() {
            if targets.iter().any(has_expired) {
                return Ok(Self::Ended);
            }
            return Err(OperationError::new(format!(
                "etcd has no quorum: {} of {} voters are healthy, so the effect of new certificates can't be checked",
                voters.healthy, voters.total
            ))
            .hint(suggest_command("check the members", "kopsrun etcd status"))
            .into());
        }

        Ok(Self::Known {
            unwell: unhealthy_voters(view).map(|seen| seen.member.id).collect(),
            voters: format!(
                "etcd: {} of {} voters are healthy, failure tolerance {}",
                voters.healthy,
                voters.total,
                voters.tolerance()
            ),
        })
    }

    /// Takes the cluster lock if etcd serves, and got its quorum only after `lock_if_serving`.
    pub(super) async fn require_lock(&self, cx: &RunContext) -> Result<(), OperationError> {
        if matches!(self, Self::Known { .. }) && !cx.has_cluster_lock().await {
            let (etcd, _) = status::open(&cx.site).await?;
            cx.lock_etcd_in_step(etcd).await?;
        }
        Ok(())
    }

    /// Returns true if etcd can serve only after the certificates on several nodes are renewed.
    pub(super) fn comes_later(&self) -> bool {
        matches!(self, Self::Ended)
    }

    pub(super) fn notes(&self) -> Vec<String> {
        match self {
            Self::Apart => Vec::new(),
            Self::Ended => vec![
                "certificates have expired, and etcd is down: its health is checked only after all of them are renewed"
                    .to_owned(),
            ],
            Self::Known { unwell, voters, .. } => {
                let mut notes = vec![voters.clone()];
                if !unwell.is_empty() {
                    notes.push(format!(
                        "{} etcd members are already unhealthy, and new certificates may not fix that",
                        unwell.len()
                    ));
                }
                notes
            }
        }
    }

    /// Waits until all members that were healthy before are healthy again. Connects with the
    /// certificates that are on the hosts now.
    pub(super) async fn gate(&self, cx: &RunContext) -> Result<String, OperationError> {
        let before = match self {
            Self::Apart => return Ok("etcd is not affected".to_owned()),
            Self::Ended => return Ok("etcd is checked at the end".to_owned()),
            Self::Known { unwell, .. } => unwell,
        };

        let probe = || async {
            let view = match connect_etcd(&cx.site).await {
                Ok((_, view)) => view,
                Err(why) => return Ok(Err(why.message)),
            };
            Ok(find_regression(&view, before).map_or(Ok(view.voters()), Err))
        };
        let on_timeout = |why| {
            let waited = HEALTHY_LIMIT.as_secs();
            OperationError::new(format!("etcd is still unhealthy after {waited} s: {why}"))
                .hint(suggest_command("check the members", "kopsrun etcd status"))
        };

        let voters = cx
            .wait()
            .uninterruptible()
            .until(
                "etcd to be healthy",
                PAUSE,
                HEALTHY_LIMIT,
                probe,
                on_timeout,
            )
            .await?;
        Ok(format!(
            "{} of {} voters are healthy",
            voters.healthy, voters.total
        ))
    }
}

/// Waits for an etcd that was down to come back with its new certificates. Returns the count of its
/// voters, or `None` if it does not answer. Members that do not come back are no error, because
/// they may be stopped or lost for other reasons.
pub(super) async fn wait_for_members(
    cx: &RunContext,
) -> Result<Option<VoterCount>, OperationError> {
    let remotes = status::remotes(&cx.site).await;
    let running = join_all(remotes.iter().map(detect_quorum::may_run_etcd)).await;
    let running = running.into_iter().filter(|runs| *runs).count();

    let mut wait = cx.wait().uninterruptible().begin("etcd to be healthy");
    loop {
        let view = connect_etcd(&cx.site).await.ok().map(|(_, view)| view);
        let voters = view.as_ref().map(ClusterView::voters);
        let total = voters.map_or(remotes.len(), |voters| voters.total);
        let are_all_back =
            view.is_some_and(|view| !view.stale && view.voters().healthy >= running.min(total));
        if are_all_back || running < quorum(total) || wait.duration() > HEALTHY_LIMIT / 2 {
            return Ok(voters);
        }
        wait.pause(PAUSE, "").await?;
    }
}

/// Opens new connections to etcd, and reads the state of its members.
async fn connect_etcd(site: &ClusterSite) -> Result<(EtcdCluster, ClusterView), OperationError> {
    let (etcd, _) = status::open(site).await?;
    let view = etcd.cluster_view().await?;
    Ok((etcd, view))
}

fn unhealthy_voters(view: &ClusterView) -> impl Iterator<Item = &ObservedMember> {
    view.members
        .iter()
        .filter(|s| !s.healthy() && !s.member.learner)
}

/// Describes how etcd is less healthy than before, or returns `None` if it is not. `before` has the
/// IDs of the voters that were already unhealthy.
fn find_regression(view: &ClusterView, before: &BTreeSet<u64>) -> Option<String> {
    if view.stale || view.leader.is_none() {
        return Some("the members have no agreed leader".to_owned());
    }
    let new = unhealthy_voters(view).find(|seen| !before.contains(&seen.member.id))?;
    Some(format!("{} is unhealthy", new.member.label()))
}
