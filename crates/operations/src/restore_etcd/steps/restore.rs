//! The step that restores the snapshot into the data directory of each member.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "restore the same snapshot with a new cluster token and new ids into a temporary directory, then move it into place";
    StepDefinition::new("restore", check, run)
        .title("Restore the snapshot on every member")
        .sentence(sentence)
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    Ok(if restore.unrestored_hosts().await?.is_empty() {
        StepCheck::Done(format!(
            "data of cluster {:x} in place",
            restore.intent.cluster_id()
        ))
    } else {
        StepCheck::Needed
    })
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    restore.must_be_stopped().await?;
    let behind = restore.unrestored_hosts().await?;
    restore
        .parts_on(
            behind.into_iter().map(|(host, _)| host).collect(),
            "restore",
        )
        .await
}
