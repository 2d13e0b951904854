//! The step that stops the kubelet, which would otherwise register the deleted node again.

use crate::remove::RemoveContext;
use crate::remove::remove_context::require_no_deletion;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!(
        "on {node}: stop and disable the kubelet and any control-plane services, so that the node can't register again"
    );
    StepDefinition::new("stop-kubelet", check, run)
        .title(format!("Stop the Kubernetes services on {node}"))
        .sentence(sentence)
        .undo(undo)
}

pub(super) async fn check(removal: &RemoveContext) -> Result<StepCheck, OperationError> {
    let machine = removal.machine().await?;
    let services = removal.services();
    let [active, enabled] =
        ["is-active", "is-enabled"].map(|verb| [&["systemctl", verb][..], &services].concat());
    let (active, enabled) = tokio::try_join!(machine.query(&active), machine.query(&enabled))?;

    let mut states = active.output.lines().chain(enabled.output.lines());
    let comes_back =
        states.any(|state| matches!(state, "active" | "activating" | "reloading" | "enabled"));
    Ok(if comes_back {
        StepCheck::Needed
    } else {
        StepCheck::Done("stopped and disabled".to_owned())
    })
}

async fn run(removal: &RemoveContext) -> Result<(), OperationError> {
    removal.stop_components().await
}

async fn undo(removal: &RemoveContext) -> Result<String, OperationError> {
    match removal.node().await {
        Ok(Some(node)) => require_no_deletion(&node)?,
        Ok(None) => {
            return Err(OperationError::new(format!(
                "the node {} no longer exists, and its kubelet would register it again",
                removal.node
            )));
        }
        // The API server may be among the services that were stopped.
        Err(_) => {}
    }
    removal.run_playbook_tag("start").await?;
    Ok("the kubelet is running again".to_owned())
}
