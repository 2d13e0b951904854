//! No earlier etcd can come back on the machine.

use super::StepNames;
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::node::replace::replace_context::ReplaceContext;
use crate::node::replace::step_rules;

pub(super) fn step(names: &StepNames) -> StepDefinition<ReplaceContext> {
    let StepNames { home, .. } = names;
    let sentence = format!("on {home}: stop any earlier etcd, move its data aside");
    StepDefinition::new("fence", check, run)
        .title(format!(
            "Make sure that no earlier etcd can come back on {home}"
        ))
        .sentence(sentence)
}

/// Done: nothing of an earlier member runs or lies on the machine of the new one.
pub(super) async fn check(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    let look = work.inspect_target().await?;
    let view = work.etcd.cluster_view().await?;
    let new = work.new_member().await?;
    let found = (look.running, look.data());
    Ok(step_rules::check_fence(
        &work.home.host,
        found,
        &view,
        new.as_ref(),
    ))
}

async fn run(work: &ReplaceContext) -> Result<(), StepFailure> {
    work.run_playbook_tag(&work.home.host, "fence", &[]).await
}
