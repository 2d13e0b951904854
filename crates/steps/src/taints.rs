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
/// The node controller doesn't check whether others have changed a node: right after a cordon it
/// writes the taints that it has cached. So the taints are read again after each write.
pub async fn retaint(
    kube: &KubeClient,
    name: &str,
    change: impl Fn(&[NodeTaint]) -> Result<Vec<NodeTaint>, OperationError>,
) -> Result<Vec<NodeTaint>, OperationError> {
    for _ in 0..MAX_ATTEMPTS {
        if let Some(unchanged) = write_taints(kube, name, &change).await? {
            return Ok(unchanged);
        }
        pause("the taints to settle", TAINT_LIMIT).await;
    }
    Err(OperationError::new(format!(
        "the taints of {name} keep being overwritten"
    )))
}

/// Applies `change` to the node's taints once. Returns them if nothing had to change, and `None` after
/// a write.
///
/// Kubernetes can't change a single taint, so all are written, provided that nobody has changed the
/// node since it was read.
pub(crate) async fn write_taints(
    kube: &KubeClient,
    name: &str,
    change: &impl Fn(&[NodeTaint]) -> Result<Vec<NodeTaint>, OperationError>,
) -> Result<Option<Vec<NodeTaint>>, OperationError> {
    let mut attempt = 1;
    loop {
        let gone = || OperationError::new(format!("the node {name} no longer exists"));
        let node = kube.node(name).await?.ok_or_else(gone)?;
        let before = taints(&node);
        let after = change(&before)?;
        if after == before {
            return Ok(Some(after));
        }

        match kube.taint(&node, &after).await {
            Ok(()) => return Ok(None),
            Err(why) if attempt == MAX_ATTEMPTS => return Err(why.into()),
            Err(_) => attempt += 1,
        }
    }
}
