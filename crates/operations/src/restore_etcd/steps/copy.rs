//! The step that copies the snapshot while the old cluster still serves, so that a rollback stops
//! writes for a shorter time. A host without old data may have no data directory yet, so it gets
//! the snapshot in the step `restore`.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub(super) fn step() -> StepDefinition<RestoreContext> {
    StepDefinition::new("copy", check, run)
        .title("Copy the snapshot to the members")
        .sentence("etcd keeps running meanwhile")
        .undo(undo)
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    for host in restore.hosts_with_old_data().await? {
        let remote = restore.cx.site.host(&host.name).await?;
        if remote.stat(&restore.locate_copy(host)).await?.is_none() {
            return Ok(StepCheck::Needed);
        }
    }
    Ok(StepCheck::Done("no member lacks it".to_owned()))
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    let hosts = restore.hosts_with_old_data().await?;
    restore.parts_on(hosts, "copy").await
}

async fn undo(restore: &RestoreContext) -> Result<String, OperationError> {
    let hosts = restore.hosts_with_old_data().await?;
    restore.parts_on(hosts, "discard").await?;
    Ok("the copies of the snapshot are removed".to_owned())
}
