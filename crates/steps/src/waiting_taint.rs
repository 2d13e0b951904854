//! Taints the nodes that a rollout will still drain, so that evicted pods prefer the nodes that are
//! done. The taint keeps no pod from a node.

use crate::taints::write_taints;
use kopsrun_cluster::kube::{KubeClient, Node, NodeTaint, taints};
use kopsrun_facts::node;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::fan_out::join_hosts;

pub const WAITING_TAINT: &str = "kopsrun.io/waiting";

pub fn is_waiting(node: &Node) -> bool {
    taints(node).iter().any(|taint| taint.key == WAITING_TAINT)
}

/// Adds or removes the taint. It tries all nodes, and returns the first failure.
pub(crate) async fn set_waiting(
    kube: &KubeClient,
    names: &[&str],
    is_waiting: bool,
) -> Result<(), OperationError> {
    let change = |present: &[NodeTaint]| {
        let mut all = present.to_vec();
        all.retain(|taint| taint.key != WAITING_TAINT);
        all.extend(is_waiting.then(|| NodeTaint {
            key: WAITING_TAINT.to_owned(),
            value: String::new(),
            effect: "PreferNoSchedule".to_owned(),
        }));
        Ok(all)
    };

    let mut writes = Vec::new();
    for name in names {
        writes.push(write_taints(kube, name, &change));
    }
    let results = join_hosts(writes).await;
    results.into_iter().try_for_each(|result| result.map(drop))
}

/// Removes the taint from all nodes.
pub async fn remove_all(kube: &KubeClient) -> Result<(), OperationError> {
    let nodes = kube.nodes().await?;
    let waiting = nodes.iter().filter(|one| is_waiting(one));
    let names: Vec<_> = waiting.map(node::name).collect();
    set_waiting(kube, &names, false).await
}
