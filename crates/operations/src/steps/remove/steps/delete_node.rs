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
        .tolerate_lost_answer()
        .title(format!("Delete the node {node}"))
        .sentence(sentence)
        .point_of_no_return()
}

async fn check(removal: &RemoveContext) -> Result<StepCheck, StepFailure> {
    Ok(match removal.node().await? {
        None => already_gone(),
        // From the request on it can go at any moment, so it must never take pods again.
        Some(node) => {
            require_no_deletion(&node).map_or_else(StepCheck::Blocked, |()| StepCheck::Needed)
        }
    })
}

/// Looked at again at the last moment: a kubelet that speaks would bring the node back at once.
async fn run(removal: &RemoveContext) -> Result<(), StepFailure> {
    if removal.remote.is_none() {
        require_unreachable(removal).await?;
    } else if super::stop_kubelet::check(removal).await? == StepCheck::Needed {
        return Err(StepFailure::new(format!(
            "the kubelet on {} is running again",
            removal.node
        )));
    } else {
        // A stopped kubelet leaves its containers running; Kubernetes starts their pods elsewhere as soon as the node has gone.
        crate::steps::leave::end_pods(&removal.cx, removal.machine()?).await?;
    }
    removal.kube.delete_node(&removal.node).await?;
    let look = async || {
        Ok(removal
            .node()
            .await?
            .map_or(Ok(()), |node| Err(finalizers(&node))))
    };
    let late = |left: String| finalizer_failure(&removal.node, &left);
    let limit = Duration::from_secs(removal.drain.timeout);
    removal
        .cx
        .wait()
        .until("finalizers", (PAUSE, limit), look, late)
        .await
}
