//! What the cluster forgets with a node (its labels, its address range) doesn't come back.

use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::steps::remove::RemoveContext;
use crate::steps::remove::remove_context::{
    PAUSE, already_gone, finalizer_failure, finalizers, require_no_deletion, require_unreachable,
};
use std::time::Duration;

pub(crate) fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!("delete the Node object {node} from Kubernetes");
    StepDefinition::new("delete-node", check, run)
        .title(format!("Delete the node {node}"))
        .sentence(sentence)
        .point_of_no_return()
}

async fn check(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    Ok(match work.node().await? {
        None => already_gone(),
        // From the request on it can go at any moment, so it must never take pods again.
        Some(node) => {
            require_no_deletion(&node).map_or_else(StepCheck::Blocked, |()| StepCheck::Needed)
        }
    })
}

/// Looked at again at the last moment: a kubelet that speaks would bring the node back at once.
async fn run(work: &RemoveContext) -> Result<(), StepFailure> {
    if work.remote.is_none() {
        require_unreachable(work).await?;
    } else if super::stop_kubelet::check(work).await? == StepCheck::Needed {
        return Err(StepFailure::new(format!(
            "the kubelet on {} is running again",
            work.node
        )));
    } else {
        // A stopped kubelet leaves its containers running; Kubernetes starts their pods elsewhere as soon as the node has gone.
        crate::steps::leave::end_pods(&work.cx, work.machine()?).await?;
    }
    work.kube.delete_node(&work.node).await?;
    let look = async || {
        Ok(work
            .node()
            .await?
            .map_or(Ok(()), |node| Err(finalizers(&node))))
    };
    let late = |left: String| finalizer_failure(&work.node, &left);
    let limit = Duration::from_secs(work.drain.timeout);
    work.cx
        .wait()
        .until("finalizers", (PAUSE, limit), look, late)
        .await
}
