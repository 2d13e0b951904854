//! One file a step. `plan` chooses among them; each reads the member list anew.

mod add_learner;
mod catch_up;
mod certificates;
mod confirm_host_key;
mod fence;
mod move_leader;
mod prepare;
mod promote;
mod remove_member;
mod retire;
mod start;
mod verify;

use super::plan::ReplaceAction;
use super::replace_context::ReplaceContext;
use crate::engine::step::StepDefinition;
use kopsrun_cluster::ClusterView;
use std::time::Duration;

/// The names that sentences need; known before anything is connected.
#[derive(Debug, Default)]
pub(super) struct StepNames {
    pub(super) node: String,
    pub(super) home: String,
    pub(super) address: String,
    /// The id of the old member.
    pub(super) old: String,
    pub(super) dead: bool,
}

pub(super) fn step(action: ReplaceAction, names: &StepNames) -> StepDefinition<ReplaceContext> {
    match action {
        ReplaceAction::ConfirmHostKey => confirm_host_key::step(names),
        ReplaceAction::Fence => fence::step(names),
        ReplaceAction::Prepare => prepare::step(names),
        ReplaceAction::Certify => certificates::step(names),
        ReplaceAction::MoveLeader => move_leader::step(names),
        ReplaceAction::Remove => remove_member::step(names),
        ReplaceAction::AddLearner => add_learner::step(names),
        ReplaceAction::Start => start::step(names),
        ReplaceAction::CatchUp => catch_up::step(names),
        ReplaceAction::Promote => promote::step(names),
        ReplaceAction::Retire => retire::step(names),
        ReplaceAction::Verify => verify::step(),
    }
}

const BETWEEN: Duration = Duration::from_millis(100);

fn label(view: &ClusterView, id: u64) -> String {
    view.by_id(id)
        .map_or_else(|| format!("{id:x}"), |s| s.member.label().to_owned())
}
