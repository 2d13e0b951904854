//! Changes a node's taints safely while others change them too.

use kopsrun_cluster::kube::{KubeClient, NodeTaint, taints};
use kopsrun_step_engine::{OperationError, pause};
use std::time::Duration;

/// The time that the Kubernetes node controller may take to write the taints of a cordoned node.
const TAINT_LIMIT: Duration = Duration::from_secs(1);
/// The number of attempts. Kubelets update their nodes often, and each update can cause a conflict.
const MAX_ATTEMPTS: usize = 8;

/// Applies `change` to the node's taints, and returns the new taints.
///
/// Kubernetes can't change a single taint, so all are written, provided that nobody has changed the
/// node since it was read. The node controller has no such check: right after a cordon it writes
/// the taints that it has cached. So the taints are read again after each write.
pub async fn retaint(
    kube: &KubeClient,
    name: &str,
    change: impl Fn(&[NodeTaint]) -> Result<Vec<NodeTaint>, OperationError>,
) -> Result<Vec<NodeTaint>, OperationError> {
    let overwritten = OperationError::new(format!("the taints of {name} keep being overwritten"));
    let mut write_failure = None;
    for _ in 0..MAX_ATTEMPTS {
        let gone = || OperationError::new(format!("the node {name} no longer exists"));
        let node = kube.node(name).await?.ok_or_else(gone)?;
        let before = taints(&node);
        let after = change(&before)?;
        if after == before {
            return Ok(after);
        }

        write_failure = kube.taint(&node, &after).await.err();
        if write_failure.is_none() {
            pause("the taints to settle", TAINT_LIMIT).await;
        }
    }
    Err(write_failure.map_or(overwritten, OperationError::from))
}
