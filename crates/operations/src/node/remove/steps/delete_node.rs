//! What the cluster forgets with a node (its labels, its address range) doesn't come back.

use crate::engine::poll::poll_until;
use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use crate::engine::{StepCheck, StepFailure};
use crate::node::drain;
use crate::node::maintenance_cordon;
use crate::node::remove::remove_context::{PAUSE, already_gone, must_be_silent};
use crate::node::remove::{RemoveContext, RemoveGoal};
use indexmap::IndexMap;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{Node, cordoned_by, is_silent};
use serde_json::json;
use std::time::Duration;

pub(super) fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!("delete the object of the node {node}");
    StepDefinition::new("delete-node", check, run)
        .title(format!("Delete the node {node}"))
        .sentence(sentence)
        .point_of_no_return()
}

async fn check(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    Ok(match work.node().await? {
        None => already_gone(),
        Some(_) => StepCheck::Needed,
    })
}

/// Looked at again at the last moment: a kubelet that speaks would bring the node back at once.
async fn run(work: &RemoveContext) -> Result<(), StepFailure> {
    if work.remote.is_none() {
        must_be_silent(work).await?;
    } else if super::stop_kubelet::check(work).await? == StepCheck::Needed {
        return Err(StepFailure::new(format!(
            "the kubelet of {} runs again",
            work.node
        )));
    } else {
        // A stopped kubelet leaves its containers running; Kubernetes starts their pods elsewhere as soon as the node has gone.
        work.shape("end").await?;
    }
    Ok(work.kube.delete_node(&work.node).await?)
}
