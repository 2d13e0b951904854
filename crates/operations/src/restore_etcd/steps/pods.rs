//! The step that makes the pods on the hosts agree with the restored data.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_steps::restored_pods::{ID, SENTENCE, TITLE, warn_of_failure};

pub(super) fn step() -> StepDefinition<RestoreContext> {
    StepDefinition::once(ID, run)
        .title(TITLE)
        .sentence(SENTENCE)
}

async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    let cx = &restore.cx;
    let taken = restore.set.manifest.taken;
    match restore.open_kube().await {
        Ok(Some(kube)) => restore.pods.run(cx, kube, taken).await,
        Ok(None) => Ok("there is no API server".to_owned()),
        Err(why) => Ok(warn_of_failure(cx, &why)),
    }
}
