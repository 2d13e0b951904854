//! Only a plan shows it: a run has asked before it could look at the machine.

use super::StepNames;
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::node::replace::replace_context::ReplaceContext;

pub(super) fn step(names: &StepNames) -> StepDefinition<ReplaceContext> {
    let StepNames { home, .. } = names;
    let sentence =
        format!("show the new host key of {home} and write it down once it is confirmed");
    StepDefinition::new("confirm-host-key", check, run)
        .title(format!("Confirm the host key of {home}"))
        .sentence(sentence)
}

async fn check(_: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    Ok(StepCheck::Done("confirmed".to_owned()))
}

async fn run(_: &ReplaceContext) -> Result<(), StepFailure> {
    Ok(())
}
