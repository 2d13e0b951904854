//! Disarms the etcd alarms of the old members, which the snapshot contains. They would block every
//! write to the new cluster, and nothing else would clear them.

use super::RebuildContext;
use kopsrun_facts::etcd::status;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;

pub(super) fn step() -> StepDefinition<RebuildContext> {
    StepDefinition::once("etcd-alarms", run)
        .title("Check that etcd accepts writes")
        .sentence("disarm the alarms of former members that the snapshot holds, write a key, and delete the lock in the snapshot")
}

async fn run(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let etcd = status::open_through(&[rebuild_context
        .cx
        .site
        .host(&rebuild_context.init_host)
        .await?])
    .await?;
    etcd.disarm_former_members().await?;
    etcd.check_writes().await?;

    let revision = rebuild_context.contents.snapshot_manifest.summary.revision;
    etcd.delete_restored_lock(revision).await?;
    Ok("a write has succeeded".to_owned())
}
