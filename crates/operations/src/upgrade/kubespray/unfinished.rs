//! Marks a node while kubespray upgrades it. The node has its new version long before kubespray has
//! applied the add-ons, and an operator may take the cordon off.

use kopsrun_cluster::kube::{KubeClient, Node, annotations};
use kopsrun_step_engine::OperationError;

const ANNOTATION: &str = "kopsrun.io/kubespray-unfinished";

/// Returns true if kubespray has begun to upgrade the node, and has not ended well.
pub(in crate::upgrade) fn is_unfinished(node: &Node) -> bool {
    let all = annotations(node).use_to_refuse_or_wait();
    all.contains_key(ANNOTATION)
}

pub(super) async fn mark(kube: &KubeClient, node: &str) -> Result<(), OperationError> {
    Ok(kube.set_annotation(node, ANNOTATION, Some("true")).await?)
}

pub(super) async fn unmark(kube: &KubeClient, node: &str) -> Result<(), OperationError> {
    Ok(kube.set_annotation(node, ANNOTATION, None).await?)
}
