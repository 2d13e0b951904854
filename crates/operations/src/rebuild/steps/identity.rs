//! Records the rebuilt cluster on the controller. With the record of a cluster that had other data,
//! backups and `recover` would take it for an etcd that has started empty.

use super::RebuildContext;
use kopsrun_facts::cluster_identity;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;

pub(super) fn step() -> StepDefinition<RebuildContext> {
    StepDefinition::once("record-identity", run)
        .title("Record the cluster's identity")
        .sentence("on the controller, which compares backups with it")
}

async fn run(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let cx = &rebuild_context.cx;
    let Err(why) = Box::pin(cluster_identity::note_rebuilt(&cx.site)).await else {
        return Ok("recorded".to_owned());
    };

    // The cluster works, so this must not leave the rebuild unfinished.
    cx.warn(
        None,
        format!("the cluster's identity can't be saved on the controller: {why}"),
    );
    Ok("not recorded".to_owned())
}
