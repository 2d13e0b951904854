//! Changing a node's taints while others change them too.

use crate::engine::{self, StepFailure};
use kopsrun_cluster::kube::{KubeClient, NodeTaint, taints};
use std::time::Duration;

/// How long Kubernetes' controller may take to write the taints of a node that was cordoned.
const SETTLED: Duration = Duration::from_secs(1);
/// Kubelets write their nodes all the time, and every write in between makes ours void.
const TRIES: usize = 8;

/// Give the node the taints that `change` makes of those that it has, and return them.
///
/// Kubernetes has no way to change one taint alone, so all are written if nobody has changed the node since it was read. Its own
/// controller isn't so careful: right after a cordon it writes them as it remembers them. So what was written is read once more.
pub async fn retaint(
    kube: &KubeClient,
    name: &str,
    change: impl Fn(&[NodeTaint]) -> Result<Vec<NodeTaint>, StepFailure>,
) -> Result<Vec<NodeTaint>, StepFailure> {
    let mut last = StepFailure::new(format!("the taints of {name} keep being overwritten"));
    for _ in 0..TRIES {
        let gone = || StepFailure::new(format!("the node {name} no longer exists"));
        let node = kube.node(name).await?.ok_or_else(gone)?;
        let before = taints(&node);
        let after = change(&before)?;
        if after == before {
            return Ok(after);
        }
        match kube.taint(&node, &after).await {
            Ok(()) => engine::pause("the taints to settle", SETTLED).await,
            Err(error) => last = error.into(),
        }
    }
    Err(last)
}
