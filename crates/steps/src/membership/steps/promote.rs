//! Promotes the learner to a voter. This is a point of no return, because removing a voter needs a
//! new check of the quorum rules.

use super::{MembershipStep, StepForecast, StepNames};
use crate::membership::membership_context::MembershipContext;
use kopsrun_cluster::etcd::quorum::MembershipChange;
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "promote",
    foresee: |input| StepForecast::Changes(MembershipChange::Promote).unless(input.is_promoted()),
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames { target, .. } = names;
    let sentence =
        format!("promote the learner on {target} to a voter, which counts towards quorum");
    StepDefinition::new(STEP.id, check, run)
        .tolerate_lost_answer()
        .title(format!("Promote {target} to a voter"))
        .sentence(sentence)
        .point_of_no_return()
}

async fn check(member_change: &MembershipContext) -> Result<StepCheck, OperationError> {
    Ok(match member_change.new_member().await? {
        Some(m) if !m.learner => StepCheck::Done(format!("{:x} is a voter", m.id)),
        Some(_) => StepCheck::Needed,
        None => StepCheck::Blocked(OperationError::new(
            "the new member is no longer in the member list",
        )),
    })
}

async fn run(member_change: &MembershipContext) -> Result<(), OperationError> {
    member_change.cx.verify_cluster_lock().await?;
    let member = member_change
        .new_member()
        .await?
        .ok_or_else(|| OperationError::new("the new member is no longer in the member list"))?;
    Ok(member_change.cx.etcd().await?.promote(member.id).await?)
}
