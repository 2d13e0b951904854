//! The step that force-deletes pods. It replaces the drain if the machine is powered off.

use crate::remove::RemoveContext;
use crate::remove::remove_context::require_unreachable;
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;

pub fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!(
        "force-delete the pods of the dead machine of {node}, so that their controllers recreate them elsewhere"
    );
    StepDefinition::new("forget-pods", super::evict_pods::check, run)
        .tolerate_lost_answer()
        .title(format!("Force-delete the pods of {node}"))
        .sentence(sentence)
}

async fn run(removal: &RemoveContext) -> Result<(), OperationError> {
    require_unreachable(removal).await?;
    let kube = removal.cx.kube().await?;
    let survey = removal.drain.survey(kube, &removal.node).await?;
    for pod in &survey.evict {
        kube.force_delete_pod(pod).await?;
    }
    Ok(())
}
