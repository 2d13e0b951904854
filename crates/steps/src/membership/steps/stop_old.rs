//! Makes sure that no earlier etcd can come back on the new member's machine.

use super::{MembershipStep, StepForecast, StepNames};
use crate::membership::membership_context::MembershipContext;
use crate::membership::step_rules;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "stop-old",
    foresee: |input| StepForecast::Needed.unless(input.is_promoted()),
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames { target, .. } = names;
    let sentence = format!(
        "stop any old etcd on {target} and move its data aside, so that it can't come back"
    );
    StepDefinition::new(STEP.id, check, run)
        .title(format!("Stop old etcd on {target}, move its data aside"))
        .sentence(sentence)
}

/// Returns `Done` if the new machine has neither a process nor data of an earlier member.
pub(super) async fn check(member_change: &MembershipContext) -> Result<StepCheck, OperationError> {
    let inspection = member_change.inspect_target().await?;
    let view = member_change.read_view().await?;
    let new = member_change.new_member().await?;
    Ok(step_rules::check_old_etcd(
        &member_change.target.host,
        inspection.running,
        inspection.data(),
        &view,
        new.as_ref(),
    ))
}

async fn run(member_change: &MembershipContext) -> Result<(), OperationError> {
    let remote = member_change.connect_target().await?;
    member_change.stop_old_etcd(&remote).await
}
