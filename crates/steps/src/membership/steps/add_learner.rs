//! Adds the new member as a learner, which doesn't count towards quorum.

use super::{MembershipStep, StepForecast, StepNames};
use crate::membership::membership_context::MembershipContext;
use kopsrun_cluster::etcd::quorum::MembershipChange;
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "add-learner",
    foresee: |input| {
        StepForecast::Changes(MembershipChange::AddLearner).unless(input.new.is_some())
    },
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames {
        target, address, ..
    } = names;
    let sentence = format!("add a learner (non-voting member) with peer URL {address}");
    StepDefinition::new(STEP.id, check, run)
        .tolerate_lost_answer()
        .title(format!("Add {target} as a learner"))
        .sentence(sentence)
        .undo(undo)
}

async fn check(member_change: &MembershipContext) -> Result<StepCheck, OperationError> {
    Ok(match member_change.new_member().await? {
        Some(m) => StepCheck::Done(format!(
            "{:x} is {}",
            m.id,
            if m.learner { "a learner" } else { "a voter" }
        )),
        None => StepCheck::Needed,
    })
}

async fn run(member_change: &MembershipContext) -> Result<(), OperationError> {
    member_change.cx.verify_cluster_lock().await?;
    let urls = [member_change.target.peer_url.clone()];
    member_change.cx.etcd().await?.add_learner(&urls).await?;
    Ok(())
}

/// Removes the new member if it is still a learner. A voter is never removed.
async fn undo(member_change: &MembershipContext) -> Result<String, OperationError> {
    match member_change.new_member().await? {
        Some(m) if m.learner => {
            member_change.cx.etcd().await?.remove(m.id).await?;
            Ok(format!("the learner {:x} was removed", m.id))
        }
        _ => Ok("there is no learner".to_owned()),
    }
}
