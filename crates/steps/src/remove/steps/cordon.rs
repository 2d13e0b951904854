//! The step that cordons the node, so that it gets no new pods.

use crate::maintenance_cordon;
use crate::remove::RemoveContext;
use crate::remove::remove_context::{already_gone, require_no_deletion};
use kopsrun_cluster::kube::cordoned_by;
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!("mark {node} unschedulable, so that it gets no new pods");
    StepDefinition::new("cordon", check, run)
        .tolerate_lost_answer()
        .title(format!("Cordon {node}"))
        .sentence(sentence)
        .undo(undo)
}

async fn check(removal: &RemoveContext) -> Result<StepCheck, OperationError> {
    let Some(node) = removal.node().await? else {
        return Ok(already_gone());
    };
    Ok(match cordoned_by(&node) {
        None => StepCheck::Needed,
        Some(cordon) if cordon.by == removal.mark => StepCheck::Done("cordoned".to_owned()),
        // An interrupted run left this cordon. This run takes it over, and so may undo it.
        Some(cordon) if maintenance_cordon::by_a_run(&cordon) => StepCheck::Needed,
        Some(cordon) => StepCheck::Done(format!("already cordoned by {}", cordon.by)),
    })
}

async fn run(removal: &RemoveContext) -> Result<(), OperationError> {
    Ok(removal
        .cx
        .kube()
        .await?
        .cordon(&removal.node, &removal.mark)
        .await?)
}

async fn undo(removal: &RemoveContext) -> Result<String, OperationError> {
    let node = removal.node().await?;
    node.as_ref().map_or(Ok(()), require_no_deletion)?;
    match node.as_ref().and_then(cordoned_by) {
        Some(cordon) if cordon.by == removal.mark => {
            removal.cx.kube().await?.uncordon(&removal.node).await?;
            Ok(format!("{} is uncordoned", removal.node))
        }
        Some(cordon) => Ok(format!("stays cordoned by {}", cordon.by)),
        None => Ok("not cordoned".to_owned()),
    }
}
