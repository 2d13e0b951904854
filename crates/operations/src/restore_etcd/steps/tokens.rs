//! The step that deletes the bootstrap tokens of the backup set, before an API server accepts one.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_steps::restored_tokens::{STEP_ID, STEP_TITLE, delete_returned_tokens};

pub(super) fn step() -> StepDefinition<RestoreContext> {
    StepDefinition::once(STEP_ID, run)
        .title(STEP_TITLE)
        .sentence("delete them in etcd, except those that were still there before the restore")
}

async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    let live = restore.find_live_tokens().unwrap_or_default();
    let registry = restore.keys.registry.as_ref();
    delete_returned_tokens(
        &restore.cx,
        &restore.etcd().await?,
        registry,
        &restore.set,
        live,
    )
    .await
}
