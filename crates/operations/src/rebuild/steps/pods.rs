//! The step that makes the pods on the hosts agree with the restored data.

use super::RebuildContext;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_steps::restored_pods::{ID, SENTENCE, TITLE};

pub(super) fn step() -> StepDefinition<RebuildContext> {
    StepDefinition::once(ID, run)
        .title(TITLE)
        .sentence(SENTENCE)
}

async fn run(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let cx = &rebuild_context.cx;
    let kube = rebuild_context.kube().await?;
    let taken = rebuild_context.contents.set.manifest.taken;
    rebuild_context.pods.run(cx, &kube, taken).await
}
