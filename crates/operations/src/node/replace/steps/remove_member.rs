//! A removed id never comes back.

use super::{BETWEEN, StepNames};
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::node::replace::facts::ReplaceStrategy;
use crate::node::replace::replace_context::ReplaceContext;
use crate::node::replace::step_rules;
use kopsrun_cluster::etcd::quorum;
use kopsrun_cluster::{ClusterView, ObservedMember};
use std::time::{Duration, Instant};

/// How long a cluster that can't bear a removal is asked again.
const PASSES: Duration = Duration::from_secs(15);

pub(super) fn step(names: &StepNames) -> StepDefinition<ReplaceContext> {
    let StepNames { node, old, .. } = names;
    let state = if names.dead { "dead" } else { "old" };
    let sentence = format!("remove the {state} member of {node} by its id {old}");
    StepDefinition::new("remove-member", check, run)
        .title(format!("Remove the old member of {node}"))
        .sentence(sentence)
        .point_of_no_return()
}

async fn check(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    let Some(old) = &work.old else {
        return Ok(StepCheck::Done("it is not in the list".to_owned()));
    };
    let begin = Instant::now();
    let view = loop {
        let view = work.etcd.cluster_view().await?;
        let bears = |seen: &ObservedMember| {
            seen.member.learner || quorum::may_remove(view.voters(), !seen.healthy()).is_ok()
        };
        // A member that has just become a voter may cost the others a moment.
        if begin.elapsed() > PASSES || (!view.stale && view.by_id(old.id).is_none_or(bears)) {
            break view;
        }
        tokio::time::sleep(BETWEEN * 5).await;
    };
    if view.stale {
        return Ok(StepCheck::Blocked(StepFailure::new(
            "quorum is lost: the member list can't be confirmed",
        )));
    }
    let Some(seen) = view.by_id(old.id) else {
        return Ok(StepCheck::Done(format!("{:x} is not in the list", old.id)));
    };
    Ok(check_removal(work, &view, seen)
        .await?
        .map_or(StepCheck::Needed, StepCheck::Blocked))
}

async fn run(work: &ReplaceContext) -> Result<(), StepFailure> {
    work.verify_lock().await?;
    match &work.old {
        Some(old) => Ok(work.etcd.remove(old.id).await?),
        None => Ok(()),
    }
}

/// The last look before the step that can't be taken back.
async fn check_removal(
    work: &ReplaceContext,
    view: &ClusterView,
    seen: &ObservedMember,
) -> Result<Option<StepFailure>, StepFailure> {
    if let Err(why) = step_rules::removal(&work.node.host, work.branch, view, seen) {
        return Ok(Some(why));
    }
    // Proof that the old member can't come back: the machine at its address is in our hands, without etcd or its data.
    if work.branch == ReplaceStrategy::RemoveFirst && work.home.host == work.node.host {
        match super::fence::check(work).await? {
            StepCheck::Done(_) => {}
            StepCheck::Needed => {
                let home = &work.home.host;
                return Ok(Some(StepFailure::new(format!(
                    "an earlier etcd has appeared on {home} again"
                ))));
            }
            StepCheck::Blocked(why) => return Ok(Some(why)),
        }
    }
    Ok(None)
}
