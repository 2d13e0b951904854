//! What the cluster forgets with a node (its labels, its address range) doesn't come back.

use crate::engine::poll::poll_until;
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::node::remove::RemoveContext;
use crate::node::remove::remove_context::{PAUSE, already_gone, require_unreachable};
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
        Some(node) if node.metadata.deletion_timestamp.is_some() => {
            StepCheck::Blocked(finalizer_failure(
                work,
                &node.metadata.finalizers.unwrap_or_default().join(", "),
            ))
        }
        Some(_) => StepCheck::Needed,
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
        work.run_playbook_tag("end").await?;
    }
    work.kube.delete_node(&work.node).await?;
    let look = async || {
        Ok(work.node().await?.map_or(Ok(()), |node| {
            Err(node.metadata.finalizers.unwrap_or_default().join(", "))
        }))
    };
    let limit = Duration::from_secs(work.options.drain.timeout);
    poll_until(look, (PAUSE, limit), &work.stop, |finalizers| {
        finalizer_failure(work, &finalizers)
    })
    .await
}

fn finalizer_failure(work: &RemoveContext, finalizers: &str) -> StepFailure {
    let node = &work.node;
    StepFailure::new(format!("the deletion of {node} can't be undone and is waiting for finalizers: {finalizers}"))
.hint("check the log of the Kubernetes controller that owns them")
.hint(format!(r#"if that controller no longer exists: kubectl patch node {node} -p '{{"metadata":{{"finalizers":null}}}}'"#))
}
