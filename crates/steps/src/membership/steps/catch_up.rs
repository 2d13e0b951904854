//! Waits until the learner has all data, before it becomes a voter.

use super::{MembershipStep, PROBE_PAUSE, StepForecast, StepNames};
use crate::membership::membership_context::MembershipContext;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck, pause};
use std::time::{Duration, Instant};

/// The learner has caught up when it is at most this many entries behind the leader.
const MAX_LAG: u64 = 100;
/// The number of consecutive checks in which the learner must be within [`MAX_LAG`].
const CHECKS_IN_A_ROW: u32 = 3;
/// The time that a learner may take without reducing its lag.
const STALL_LIMIT: Duration = Duration::from_secs(120);

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "catch-up",
    foresee: |input| StepForecast::Needed.unless(input.is_promoted()),
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames { target, .. } = names;
    let sentence = format!("wait until {target} has caught up with the leader's raft log");
    StepDefinition::new(STEP.id, check, run)
        .tolerate_lost_answer()
        .title(format!("Wait until {target} has caught up"))
        .sentence(sentence)
}

async fn check(member_change: &MembershipContext) -> Result<StepCheck, OperationError> {
    for sample in 0..CHECKS_IN_A_ROW {
        match entries_behind(member_change).await {
            Ok(None) => return Ok(StepCheck::Done("already a voter".to_owned())),
            Ok(Some(lag)) if lag <= MAX_LAG => {}
            // The learner is behind or doesn't answer yet, and this step exists to wait for that.
            Ok(Some(_)) | Err(_) => return Ok(StepCheck::Needed),
        }
        if sample + 1 < CHECKS_IN_A_ROW {
            pause("another look at the learner", PROBE_PAUSE).await;
        }
    }
    Ok(StepCheck::Done(format!(
        "at most {MAX_LAG} entries behind in {CHECKS_IN_A_ROW} checks"
    )))
}

async fn run(member_change: &MembershipContext) -> Result<(), OperationError> {
    let limit = member_change.allow_for_database(STALL_LIMIT).await;
    let mut wait = member_change.cx.wait().begin("the learner");
    let mut first = None;
    let mut least = u64::MAX;
    let mut last_progress = Instant::now();
    loop {
        if matches!(check(member_change).await?, StepCheck::Done(_)) {
            return Ok(());
        }

        let result = entries_behind(member_change).await;
        let mut reason = String::new();
        if let Ok(Some(lag)) = result {
            let first = *first.get_or_insert(lag);
            if lag < least {
                least = lag;
                last_progress = Instant::now();
            }
            reason = format!("{lag} entries behind{}", eta(wait.duration(), first, lag));
        }

        if last_progress.elapsed() > limit {
            return Err(match result {
                Err(why) => why,
                Ok(_) => OperationError::new(format!(
                    "the learner has made no progress for {} s and is {least} entries behind",
                    limit.as_secs()
                ))
                .hint("writes arrive faster than the learner applies them: check its disk, or reduce the load on the cluster"),
            });
        }
        wait.pause(PROBE_PAUSE * 3, &reason).await?;
    }
}

/// Returns the number of entries that the learner is behind the leader, or `None` if it is a voter.
async fn entries_behind(member_change: &MembershipContext) -> Result<Option<u64>, OperationError> {
    let member = member_change
        .new_member()
        .await?
        .ok_or_else(|| OperationError::new("the new member is no longer in the member list"))?;
    if !member.learner {
        return Ok(None);
    }

    let view = member_change.read_view().await?;
    let applied = |id: u64| {
        view.by_id(id)
            .and_then(|s| s.status.as_ref())
            .map(|s| s.applied_index)
    };
    let leader = view.leader.and_then(applied);
    match (leader, applied(member.id)) {
        (Some(leader), Some(learner)) => Ok(Some(leader.saturating_sub(learner))),
        (None, _) => Err(OperationError::new("the members don't agree on a leader")),
        (_, None) => Err(OperationError::new("the learner doesn't answer")
            .hint(member_change.template_member.service.advice())),
    }
}

/// Describes the remaining time at the rate so far. Returns an empty string without progress.
fn eta(elapsed: Duration, first: u64, lag: u64) -> String {
    let gained = first.saturating_sub(lag);
    if gained == 0 {
        return String::new();
    }
    let left = elapsed.as_millis().saturating_mul(lag.into()) / u128::from(gained);
    format!(", about {} s left", left.div_ceil(1000))
}
