//! The first and the last step: they set and remove the marks of an unfinished cluster.

use crate::create::create_context::{CreateContext, finish_all};
use kopsrun_facts::creation::DIR;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use std::sync::Arc;

pub(super) fn set_step(creation: &Arc<CreateContext>) -> SharedStep {
    StepDefinition::new("mark-machines", check_set, set_marks)
        .title(format!(
            "Mark {}",
            count_of(creation.nodes.len(), "empty machine")
        ))
        .sentence(format!(
            "write {DIR}/mark, by which a later run recognises the unfinished cluster"
        ))
        .bind_context(creation)
}

pub(in crate::create) fn remove_step(creation: &Arc<CreateContext>) -> SharedStep {
    StepDefinition::new("remove-marks", check_removed, remove_marks)
        .title("Remove the marks")
        .sentence(format!("delete {DIR}: the cluster is complete"))
        .bind_context(creation)
}

async fn count_marks(creation: &CreateContext) -> Result<usize, OperationError> {
    let states = creation
        .read_states(creation.nodes.iter().collect())
        .await?;
    let is_ours = |mark: &_| *mark == creation.mark;
    Ok(states
        .iter()
        .filter_map(|state| state.mark().filter(is_ours))
        .count())
}

async fn check_set(creation: &CreateContext) -> Result<StepCheck, OperationError> {
    Ok(StepCheck::done_if(
        count_marks(creation).await? == creation.nodes.len(),
        "all are marked",
    ))
}

async fn set_marks(creation: &CreateContext) -> Result<(), OperationError> {
    finish_all(
        creation
            .nodes
            .iter()
            .map(|node| creation.run_tag(node, "mark")),
    )
    .await
}

async fn check_removed(creation: &CreateContext) -> Result<StepCheck, OperationError> {
    Ok(StepCheck::done_if(
        count_marks(creation).await? == 0,
        "none is left",
    ))
}

/// Removes the marks. The machine of `kubeadm init` comes last, because it records that the
/// cluster is verified.
async fn remove_marks(creation: &CreateContext) -> Result<(), OperationError> {
    let remove = |node| creation.run_tag(node, "unmark");
    finish_all(creation.nodes[1..].iter().map(&remove)).await?;
    remove(creation.init_node()).await
}
