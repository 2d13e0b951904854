//! The step that deletes the Node object. It can't be undone: the node's labels and its pod CIDR
//! are lost.

use crate::remove::RemoveContext;
use crate::remove::remove_context::{
    PAUSE, already_gone, finalizer_failure, finalizers, require_no_deletion, require_unreachable,
};
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::time::Duration;

pub fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!("delete the Node object {node} from Kubernetes");
    StepDefinition::new("delete-node", check, run)
        .tolerate_lost_answer()
        .title(format!("Delete the node {node}"))
        .sentence(sentence)
        .point_of_no_return()
}

async fn check(removal: &RemoveContext) -> Result<StepCheck, OperationError> {
    Ok(match removal.node().await? {
        None => already_gone(),
        // Once its deletion is requested, the node can disappear at any moment, so it must never
        // accept pods again.
        Some(node) => {
            require_no_deletion(&node).map_or_else(StepCheck::Blocked, |()| StepCheck::Needed)
        }
    })
}

/// Deletes the node and waits for its finalizers. First checks once more that the kubelet is
/// stopped, because a running kubelet would register the node again at once.
async fn run(removal: &RemoveContext) -> Result<(), OperationError> {
    if !removal.has_machine {
        require_unreachable(removal).await?;
    } else if super::stop_kubelet::check(removal).await? == StepCheck::Needed {
        return Err(OperationError::new(format!(
            "the kubelet on {} is running again",
            removal.node
        )));
    } else {
        // A stopped kubelet leaves its containers running, and Kubernetes starts their pods
        // elsewhere as soon as the node is deleted.
        crate::leave::end_pods(&removal.cx, &removal.machine().await?).await?;
    }

    removal.cx.kube().await?.delete_node(&removal.node).await?;

    let probe = async || {
        Ok(removal
            .node()
            .await?
            .map_or(Ok(()), |node| Err(finalizers(&node))))
    };
    let on_timeout = |left: String| finalizer_failure(&removal.node, &left);
    let limit = Duration::from_secs(removal.drain.timeout);
    removal
        .cx
        .wait()
        .until("finalizers", PAUSE, limit, probe, on_timeout)
        .await
}
