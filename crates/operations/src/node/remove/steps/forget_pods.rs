//! Instead of a drain, where the machine is off.

use crate::engine::StepFailure;
use crate::engine::step::StepDefinition;
use crate::node::remove::RemoveContext;
use crate::node::remove::remove_context::require_unreachable;

pub(crate) fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence =
        format!("delete the pods of {node}, which are lost, so that others start elsewhere");
    StepDefinition::new("forget-pods", super::evict_pods::check, run)
        .title(format!("Give up the pods that died with {node}"))
        .sentence(sentence)
}

async fn run(work: &RemoveContext) -> Result<(), StepFailure> {
    require_unreachable(work).await?;
    let survey = work.options.drain.survey(&work.kube, &work.node).await?;
    for pod in &survey.evict {
        work.kube.forget(pod).await?;
    }
    Ok(())
}
