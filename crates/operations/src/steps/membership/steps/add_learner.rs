//! A learner doesn't count for the quorum.

use super::{MembershipStep, StepForecast, StepNames};
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::steps::membership::membership_context::MembershipContext;
use kopsrun_cluster::etcd::quorum::MembershipChange;

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "add-learner",
    foresee: |input| {
        StepForecast::Changes(MembershipChange::AddLearner).unless(input.new.is_some())
    },
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames { home, address, .. } = names;
    let sentence = format!("add a learner (non-voting member) with peer URL {address}");
    StepDefinition::new(STEP.id, check, run)
        .title(format!("Add {home} as a learner"))
        .sentence(sentence)
        .undo(undo)
}

async fn check(work: &MembershipContext) -> Result<StepCheck, StepFailure> {
    Ok(match work.new_member().await? {
        Some(m) => StepCheck::Done(format!(
            "{:x} is {}",
            m.id,
            if m.learner { "a learner" } else { "a voter" }
        )),
        None => StepCheck::Needed,
    })
}

async fn run(work: &MembershipContext) -> Result<(), StepFailure> {
    work.cx.verify_cluster_lock().await?;
    let urls = [work.home.peer_url.clone()];
    work.etcd.add_learner(&urls).await?;
    Ok(())
}

/// A learner is free to go; a voter is not touched.
async fn undo(work: &MembershipContext) -> Result<String, StepFailure> {
    match work.new_member().await? {
        Some(m) if m.learner => {
            work.etcd.remove(m.id).await?;
            Ok(format!("the learner {:x} was removed", m.id))
        }
        _ => Ok("there is no learner".to_owned()),
    }
}
