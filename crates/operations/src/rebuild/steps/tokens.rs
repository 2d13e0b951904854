//! Deletes the bootstrap tokens of the backup set. Nothing shows which were revoked since.

use super::RebuildContext;
use kopsrun_facts::registry_prefix::RegistryPrefix;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_steps::restored_tokens::{STEP_ID, STEP_TITLE, delete_returned_tokens};

pub(super) fn step() -> StepDefinition<RebuildContext> {
    StepDefinition::once(STEP_ID, run)
        .title(STEP_TITLE)
        .sentence("delete them in etcd; the new machines join with their own")
}

async fn run(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let etcd = rebuild_context.open_etcd().await?;
    let set = &rebuild_context.contents.set;
    let registry = RegistryPrefix::from_api_server(&rebuild_context.contents.cluster.command);
    delete_returned_tokens(&rebuild_context.cx, &etcd, Some(&registry), set, &[]).await
}
