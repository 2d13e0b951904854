//! One file a step. `plan` chooses among them.

mod cordon;
mod delete_node;
mod evict_pods;
mod forget_pods;
mod remove_member;
mod reset;
mod stop_kubelet;
mod volumes;

use super::RemoveContext;
use crate::engine::step::StepDefinition;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoveAction {
    Cordon,
    Drain,
    /// Instead of a drain, where the machine is off.
    Forget,
    Volumes,
    /// Its member of etcd.
    Unseat,
    Stop,
    Delete,
    Reset,
}

pub(super) fn step(action: RemoveAction, node: &str) -> StepDefinition<RemoveContext> {
    match action {
        RemoveAction::Cordon => cordon::step(node),
        RemoveAction::Drain => evict_pods::step(node),
        RemoveAction::Forget => forget_pods::step(node),
        RemoveAction::Volumes => volumes::step(node),
        RemoveAction::Stop => stop_kubelet::step(node),
        RemoveAction::Delete => delete_node::step(node),
        RemoveAction::Reset => reset::step(node),
        RemoveAction::Unseat => remove_member::step(node),
    }
}
