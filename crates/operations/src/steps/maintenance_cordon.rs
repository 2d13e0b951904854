//! A node out of service for a while: no traffic from outside, no new pods. What others have done to it stays theirs.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::node;
use kopsrun_cluster::kube::{KubeClient, Node, NodeCordon, cordoned_by, labels};
use kopsrun_journal::{RecordedRun, RunEnd, RunState};
use std::collections::BTreeMap;

/// Load balancers leave out nodes that have this label, whatever its value.
const BALANCERS: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const OURS: &str = "kopsrun";
const JOINING: &str = " while it joins, run ";

/// What is noted on a node while this run keeps pods off it.
pub fn mark(run: &RecordedRun) -> String {
    let meta = run.meta();
    format!("{}@{}, run {}", meta.user, meta.host, run.id())
}

/// The same for a node that has never been in service. It is in the cluster, so that every controller knows.
pub(crate) fn join_mark(run: &RecordedRun) -> String {
    mark(run).replacen(", run ", JOINING, 1)
}

/// A run keeps pods off the node since it has appeared.
pub(crate) fn is_joining(node: &Node) -> bool {
    cordoned_by(node).is_some_and(|cordon| cordon.ours && cordon.by.contains(JOINING))
}

/// A run did it, not a person: whichever run goes on takes it back.
pub fn by_a_run(cordon: &NodeCordon) -> bool {
    cordon.ours && cordon.by.contains(", run ")
}

/// A run has put this label on a node, for as long as it works there.
pub fn is_maintenance_label((key, value): (&str, &str)) -> bool {
    (key, value) == (BALANCERS, OURS)
}

fn balancer_label(node: &Node) -> Option<&str> {
    labels(node)
        .take_for_own_node()
        .get(BALANCERS)
        .map(String::as_str)
}

/// A run holds the node. Its kubelet can fake that, so it skips no check: see [`has_half_done_node`].
pub fn is_held(node: &Node) -> bool {
    balancer_label(node) == Some(OURS) || cordoned_by(node).as_ref().is_some_and(by_a_run)
}

/// Whether a run has left one of the nodes out of service, for callers that then skip a check.
///
/// A worker's mark counts only if this controller has the record of that run, and the run has not succeeded.
pub(crate) fn has_half_done_node(site: &ClusterSite, nodes: &[Node]) -> bool {
    let has_open_run = |node: &Node| {
        let run = holder(node).and_then(|id| kopsrun_journal::summary(&site.runs, &id));
        run.is_some_and(|run| run.state != RunState::Ended(RunEnd::Done))
    };
    nodes
        .iter()
        .any(|one| is_held(one) && (node::is_plane(one) || has_open_run(one)))
}

/// The id of the run that keeps pods off the node.
pub fn holder(node: &Node) -> Option<String> {
    let cordon = cordoned_by(node).filter(by_a_run)?;
    let (_, run) = cordon.by.rsplit_once(", run ")?;
    Some(run.to_owned())
}

async fn label(kube: &KubeClient, node: &str, value: Option<&str>) -> Result<(), StepFailure> {
    let label = BTreeMap::from([(BALANCERS.to_owned(), value.map(str::to_owned))]);
    Ok(kube.label(node, &label).await?)
}

pub async fn cordon_for_run(kube: &KubeClient, name: &str, mark: &str) -> Result<(), StepFailure> {
    let gone = || StepFailure::new(format!("the node {name} no longer exists"));
    let node = kube.node(name).await?.ok_or_else(gone)?;
    if balancer_label(&node).is_none() {
        label(kube, name, Some(OURS)).await?;
    }
    if cordoned_by(&node).as_ref().is_none_or(by_a_run) {
        kube.cordon(name, mark).await?;
    }
    Ok(())
}

/// What this run keeps out of service stays so when it has ended, as its person's wish. Returns whether the node is cordoned.
pub async fn keep_cordon(
    kube: &KubeClient,
    name: &str,
    run: &RecordedRun,
) -> Result<bool, StepFailure> {
    let node = kube.node(name).await?;
    let cordon = node.as_ref().and_then(cordoned_by);
    if cordon.as_ref().is_some_and(|cordon| cordon.by == mark(run)) {
        let meta = run.meta();
        let by = format!("{}@{}", meta.user, meta.host);
        kube.cordon(name, &by).await?;
    }
    Ok(cordon.is_some())
}

/// Says what is true then.
pub async fn release(kube: &KubeClient, name: &str) -> Result<String, StepFailure> {
    let Some(node) = kube.node(name).await? else {
        return Ok(format!("the node {name} no longer exists"));
    };
    if balancer_label(&node) == Some(OURS) {
        label(kube, name, None).await?;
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
        let cluster = crate::test_cluster::TestCluster::new();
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

    /// k0sctl, after a failure: all workers take pods again, also those that a person keeps off.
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
