//! A leader that hands over costs no election.

use super::{StepNames, label};
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::node::replace::replace_context::ReplaceContext;

pub(super) fn step(names: &StepNames) -> StepDefinition<ReplaceContext> {
    let StepNames { node, .. } = names;
    let sentence = format!("hand leadership from {node} to the most advanced other member");
    StepDefinition::new("move-leader", check, run)
        .title(format!("Move leadership away from {node}"))
        .sentence(sentence)
}

async fn check(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    let view = work.etcd.cluster_view().await?;
    Ok(match (view.leader, &work.old) {
        (Some(leader), Some(old)) if leader == old.id => StepCheck::Needed,
        (Some(leader), _) => StepCheck::Done(format!("{} leads", label(&view, leader))),
        (None, _) => StepCheck::Blocked(StepFailure::new("the members agree on no leader")),
    })
}

/// The healthy voter that is furthest, other than the one that goes.
async fn run(work: &ReplaceContext) -> Result<(), StepFailure> {
    let view = work.etcd.cluster_view().await?;
    let target = view
        .members
        .iter()
        .filter(|s| s.healthy() && !s.member.learner)
        .filter(|s| Some(s.member.id) != work.old.as_ref().map(|o| o.id))
        .max_by_key(|s| s.status.as_ref().map(|t| t.applied_index))
        .ok_or_else(|| StepFailure::new("there is no other healthy voter to lead"))?;
    Ok(work.etcd.move_leader(target.member.id).await?)
}
