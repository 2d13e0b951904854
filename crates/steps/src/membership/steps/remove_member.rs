//! Removes an etcd member, for `remove-node` and `replace-node`. A removed id can never rejoin.

use super::{MembershipStep, PROBE_PAUSE, StepForecast};
use crate::members;
use crate::membership::facts::MembershipOrder;
use crate::membership::membership_context::MembershipContext;
use crate::membership::step_rules;
use kopsrun_cluster::etcd::quorum::{self, MembershipChange};
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember};
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, RunContext, StepCheck};
use std::time::Duration;

/// The time to wait for a cluster that can't tolerate the removal yet.
const TOLERANCE_LIMIT: Duration = Duration::from_secs(15);

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "remove-member",
    foresee: |input| match input.old {
        None if input.adds => StepForecast::Omitted,
        None => StepForecast::Done,
        Some(old) if old.member.learner => StepForecast::Changes(MembershipChange::RemoveLearner),
        Some(old) if old.healthy() => StepForecast::Changes(MembershipChange::RemoveHealthy),
        Some(_) => StepForecast::Changes(MembershipChange::RemoveDead),
    },
    define: |names| step(&names.node),
};

/// An operation that removes a member.
pub trait MemberRemoval: Send + Sync + 'static {
    /// Returns the member's id, or `None` if an earlier run has removed the member.
    fn member_id(&self) -> Option<u64>;

    /// Returns the client of the member's cluster.
    fn etcd(&self) -> impl Future<Output = Result<&EtcdCluster, OperationError>>;

    /// Returns the context of the run, which Ctrl-C cancels.
    fn cx(&self) -> &RunContext;

    /// Makes the last check before the removal, against a fresh view of the cluster.
    fn check_removal(
        &self,
        view: &ClusterView,
        member: &ObservedMember,
    ) -> impl Future<Output = Result<(), OperationError>>;
}

pub fn step<C: MemberRemoval>(node: &str) -> StepDefinition<C> {
    StepDefinition::new(STEP.id, check::<C>, run::<C>)
        .title(format!("Remove the etcd member of {node}"))
        .sentence("remove the member by its id; if it is the leader, transfer leadership first")
        .point_of_no_return()
}

async fn check<C: MemberRemoval>(member_change: &C) -> Result<StepCheck, OperationError> {
    let Some(id) = member_change.member_id() else {
        return Ok(StepCheck::Done("not in the member list".to_owned()));
    };
    let etcd = member_change.etcd().await?;
    let view = wait_for_view(etcd, member_change.cx(), |_| true).await?;
    if view.stale {
        return Ok(StepCheck::Blocked(quorum_lost()));
    }
    let result = format!("{id:x} is not in the member list");
    Ok(StepCheck::done_if(view.by_id(id).is_none(), result))
}

/// Removes the member. Refusals come from here instead of from `check`: a refusal changes nothing,
/// so the earlier steps are then undone.
async fn run<C: MemberRemoval>(member_change: &C) -> Result<(), OperationError> {
    let Some(id) = member_change.member_id() else {
        return Ok(());
    };
    let etcd = member_change.etcd().await?;

    // Just after a promotion, the other members may be unhealthy for a moment.
    let view = wait_for_view(etcd, member_change.cx(), |view| {
        view.by_id(id).is_none_or(|seen| {
            seen.member.learner || quorum::may_remove(view.voters(), !seen.healthy()).is_ok()
        })
    })
    .await?;

    member_change.cx().check_cancelled()?;
    if view.stale {
        return Err(quorum_lost());
    }
    let Some(member) = view.by_id(id) else {
        return Ok(());
    };
    member_change.check_removal(&view, member).await?;
    members::remove_by_id(etcd, &view, id).await
}

fn quorum_lost() -> OperationError {
    OperationError::new("quorum is lost: the member list can't be confirmed")
}

/// Returns the first view that the quorum confirms and that `is_settled` accepts. Returns the last
/// view after the time limit or Ctrl-C.
async fn wait_for_view(
    etcd: &EtcdCluster,
    cx: &RunContext,
    is_settled: impl Fn(&ClusterView) -> bool,
) -> Result<ClusterView, OperationError> {
    let mut wait = cx.wait().uninterruptible().begin("a stable quorum");
    loop {
        let view = etcd.cluster_view().await?;
        if !view.stale && is_settled(&view)
            || wait.duration() > TOLERANCE_LIMIT
            || cx.stop.is_cancelled()
        {
            return Ok(view);
        }
        wait.pause(PROBE_PAUSE * 5, "").await?;
    }
}

impl MemberRemoval for MembershipContext {
    fn member_id(&self) -> Option<u64> {
        Some(self.old.as_ref()?.id)
    }

    async fn etcd(&self) -> Result<&EtcdCluster, OperationError> {
        Ok(self.cx.etcd().await?.as_ref())
    }

    fn cx(&self) -> &RunContext {
        &self.cx
    }

    async fn check_removal(
        &self,
        view: &ClusterView,
        member: &ObservedMember,
    ) -> Result<(), OperationError> {
        step_rules::removal(&self.node.host, self.branch, view, member)?;

        // Prove that the old member can't come back: the machine at its address is reachable, and
        // has neither an etcd process nor its data.
        if self.branch == MembershipOrder::RemoveFirst && self.target.host == self.node.host {
            match super::stop_old::check(self).await? {
                StepCheck::Done(_) => {}
                StepCheck::Needed => {
                    let target = &self.target.host;
                    return Err(OperationError::new(format!(
                        "an old etcd process or its data has reappeared on {target}"
                    )));
                }
                StepCheck::Blocked(why) => return Err(why),
            }
        }

        self.cx.verify_cluster_lock().await
    }
}
