//! The step that waits for volumes to detach before the node is deleted.

use crate::remove::RemoveContext;
use crate::remove::remove_context::PAUSE;
use kopsrun_cluster::kube::is_unreachable;
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::time::Duration;

pub fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = "wait until no volume is attached to the node";
    StepDefinition::new("volumes", check, run)
        .tolerate_lost_answer()
        .title(format!("Wait for volumes to detach from {node}"))
        .sentence(sentence)
}

async fn check(removal: &RemoveContext) -> Result<StepCheck, OperationError> {
    let attached = removal
        .cx
        .kube()
        .await?
        .attached_volumes(&removal.node)
        .await?;
    if attached.is_empty() {
        return Ok(StepCheck::Done("no volumes attached".to_owned()));
    }

    // Without a kubelet, nothing unmounts the volumes. Kubernetes force-detaches them after the
    // node is deleted.
    if removal
        .node()
        .await?
        .is_none_or(|node| is_unreachable(&node))
    {
        return Ok(StepCheck::Done(format!(
            "the kubelet is unreachable: Kubernetes detaches {} a few minutes after the node is deleted",
            attached.join(", ")
        )));
    }
    Ok(StepCheck::Needed)
}

async fn run(removal: &RemoveContext) -> Result<(), OperationError> {
    let probe = async || {
        let attached = removal
            .cx
            .kube()
            .await?
            .attached_volumes(&removal.node)
            .await?;
        Ok(if attached.is_empty() {
            Ok(())
        } else {
            Err(attached.join(", "))
        })
    };
    let on_timeout = |volumes| {
        OperationError::new(format!(
            "volumes are still attached to {}: {volumes}",
            removal.node
        ))
        .hint("check the log of the CSI attacher, and: kubectl describe volumeattachment")
    };

    let limit = Duration::from_secs(removal.drain.timeout);
    removal
        .cx
        .wait()
        .until("volumes to detach", PAUSE, limit, probe, on_timeout)
        .await
}
