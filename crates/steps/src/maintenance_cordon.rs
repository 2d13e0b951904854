//! Takes a node out of service for a while: it gets no traffic from external load balancers and no
//! new pods. Cordons and labels that others have set are left unchanged.

use crate::waiting_taint::{is_waiting, set_waiting};
use kopsrun_cluster::kube::{KubeClient, Node, NodeCordon, cordoned_by, labels};
use kopsrun_facts::node;
use kopsrun_journal::{RecordedRun, RunEnd, RunState};
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::collections::BTreeMap;

/// Load balancers leave out nodes that have this label, whatever its value.
const BALANCERS: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const OURS: &str = "kopsrun";
const JOINING: &str = " while it joins, run ";

/// Returns the text that is recorded on a node while `run` keeps it cordoned.
pub fn mark(run: &RecordedRun) -> String {
    let meta = run.meta();
    format!("{}@{}, run {}", meta.user, meta.host, run.id())
}

/// Returns the variant of [`mark`] for a node that has never been in service. It is stored in the
/// cluster, so that every controller can recognize such a node.
pub(crate) fn join_mark(run: &RecordedRun) -> String {
    mark(run).replacen(", run ", JOINING, 1)
}

/// Returns true if a run has kept the node cordoned ever since the node appeared.
pub(crate) fn is_joining(node: &Node) -> bool {
    cordoned_by(node).is_some_and(|cordon| cordon.ours && cordon.by.contains(JOINING))
}

/// Returns true if a run set the cordon, not a person. Any later run may remove such a cordon.
pub fn by_a_run(cordon: &NodeCordon) -> bool {
    cordon.ours && cordon.by.contains(", run ")
}

/// Returns true for the label that a run puts on a node while it works on that node.
pub fn is_maintenance_label(key: &str, value: &str) -> bool {
    key == BALANCERS && value == OURS
}

fn balancer_label(node: &Node) -> Option<&str> {
    labels(node)
        .use_for_this_node_only()
        .get(BALANCERS)
        .map(String::as_str)
}

/// Returns true if a run has cordoned or labelled the node. The node's kubelet can fake both, so
/// the result is no reason to skip a check: use [`has_half_done_node`] for that.
pub fn is_held(node: &Node) -> bool {
    balancer_label(node) == Some(OURS) || cordoned_by(node).as_ref().is_some_and(by_a_run)
}

/// Returns true if a run has left one of the nodes out of service. Callers may then skip a check.
///
/// A worker node counts only if this controller has the record of the run that cordoned it, and
/// that run has not succeeded.
pub fn has_half_done_node(site: &ClusterSite, nodes: &[Node]) -> bool {
    let has_open_run = |node: &Node| {
        let run = holder(node).and_then(|id| kopsrun_journal::summary(&site.runs, &id));
        run.is_some_and(|run| run.state != RunState::Ended(RunEnd::Done))
    };
    nodes
        .iter()
        .any(|one| is_held(one) && (node::is_control_plane(one) || has_open_run(one)))
}

/// Returns the answer of [`has_half_done_node`] to a plan, which must not read run records itself.
pub fn is_rollout_begun(nodes: &[Node], state: &ClusterState) -> PlanResult<bool> {
    let held: Vec<_> = nodes.iter().filter(|node| is_held(node)).cloned().collect();
    if held.is_empty() {
        return Ok(false);
    }

    let names: Vec<_> = held.iter().map(node::name).collect();
    let key = ["is_rollout_begun", &names.join(",")];
    let is_begun = state.read_input(&key, move |reader| {
        Ok(has_half_done_node(&reader.site, &held))
    });
    is_begun.copied()
}

/// Returns the id of the run that has cordoned the node, or `None` if no run has.
pub fn holder(node: &Node) -> Option<String> {
    let cordon = cordoned_by(node).filter(by_a_run)?;
    let (_, run) = cordon.by.rsplit_once(", run ")?;
    Some(run.to_owned())
}

/// Sets the label that excludes the node from load balancers, or removes it if `value` is `None`.
async fn label(kube: &KubeClient, node: &str, value: Option<&str>) -> Result<(), OperationError> {
    let label = BTreeMap::from([(BALANCERS.to_owned(), value.map(str::to_owned))]);
    Ok(kube.label(node, &label).await?)
}

/// Excludes the node from load balancers and cordons it with `mark`. A label or a cordon that
/// somebody else has set stays as it is.
pub async fn cordon_for_run(
    kube: &KubeClient,
    name: &str,
    mark: &str,
) -> Result<(), OperationError> {
    let gone = || OperationError::new(format!("the node {name} no longer exists"));
    let node = kube.node(name).await?.ok_or_else(gone)?;
    if balancer_label(&node).is_none() {
        label(kube, name, Some(OURS)).await?;
    }
    if cordoned_by(&node).as_ref().is_none_or(by_a_run) {
        kube.cordon(name, mark).await?;
    }
    Ok(())
}

/// Transfers the cordon of `run` to the user who started the run, so that the node stays cordoned
/// after the run has ended. Returns true if the node is cordoned.
pub async fn keep_cordon(
    kube: &KubeClient,
    name: &str,
    run: &RecordedRun,
) -> Result<bool, OperationError> {
    let node = kube.node(name).await?;
    let cordon = node.as_ref().and_then(cordoned_by);
    if cordon.as_ref().is_some_and(|cordon| cordon.by == mark(run)) {
        let meta = run.meta();
        let by = format!("{}@{}", meta.user, meta.host);
        kube.cordon(name, &by).await?;
    }
    Ok(cordon.is_some())
}

/// Removes the label, the taint and the cordon that a run has set. Returns a sentence that describes the
/// node's state afterwards.
pub async fn release(kube: &KubeClient, name: &str) -> Result<String, OperationError> {
    let Some(node) = kube.node(name).await? else {
        return Ok(format!("the node {name} no longer exists"));
    };
    if balancer_label(&node) == Some(OURS) {
        label(kube, name, None).await?;
    }
    if is_waiting(&node) {
        set_waiting(kube, &[name], false).await?;
    }
    match cordoned_by(&node) {
        Some(cordon) if !by_a_run(&cordon) => Ok(format!("{name} stays cordoned by {}", cordon.by)),
        Some(_) => {
            kube.uncordon(name).await?;
            Ok(format!("{name} is uncordoned"))
        }
        None => Ok(format!("{name} is not cordoned")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_cannot_pass_a_rollout_off_as_begun() {
        let cluster = kopsrun_step_engine::test_cluster::TestCluster::new();
        let is_begun = |role: &str, run: &str| {
            let node = serde_json::json!({
                "metadata": {
                    "labels": { BALANCERS: OURS, format!("node-role.kubernetes.io/{role}"): "" },
                    "annotations": { kopsrun_cluster::kube::CORDON: format!("ana@laptop, run {run}") },
                },
                "spec": { "unschedulable": true },
            });
            has_half_done_node(
                &cluster.cx.site,
                &[serde_json::from_value(node).expect("a node")],
            )
        };

        assert!(!is_begun("worker", "made-up"));
        assert!(is_begun("worker", cluster.cx.run.id()));
        assert!(is_begun("control-plane", "of-another-controller"));
    }

    /// After a failure, k0sctl uncordons all worker nodes, even those that a person has cordoned.
    #[test]
    fn k0sctl_uncordons_what_others_have_cordoned() {
        let ours_to_take_back = |by: &str, ours| {
            by_a_run(&NodeCordon {
                by: by.to_owned(),
                since: None,
                ours,
            })
        };
        assert!(ours_to_take_back("ann@ops, run 4f2a", true));
        assert!(!ours_to_take_back("ann@ops", true));
        assert!(!ours_to_take_back("kubectl-cordon", false));
    }
}
