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

/// Returns the step for an external etcd. It is the last one that can stop before the control plane
/// starts.
pub(super) fn external_step() -> StepDefinition<RebuildContext> {
    StepDefinition::once("external-etcd", check_external)
        .title("Check that etcd accepts writes")
        .sentence("write a key of kopsrun; the data of Kubernetes stays as it is")
}

async fn check_external(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let cx = &rebuild_context.cx;
    // The data may come from a restore of etcd, which had no API server to compare the pods with.
    rebuild_context.pods.read_hosts_early(cx).await;

    let (etcd, _) = status::open(&cx.site).await?;
    etcd.check_writes().await?;
    if cx.has_cluster_lock().await {
        cx.verify_cluster_lock().await?;
    } else {
        // etcd had no quorum yet when the run began.
        cx.lock_etcd_in_step(etcd).await?;
    }
    Ok("a write has succeeded".to_owned())
}

async fn run(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let etcd = rebuild_context.open_etcd().await?;
    etcd.disarm_former_members().await?;
    etcd.check_writes().await?;

    let revision = rebuild_context.contents.snapshot_manifest.summary.revision;
    etcd.delete_restored_lock(revision).await?;
    Ok("a write has succeeded".to_owned())
}
