//! Turns the outlook of drains into refusals and notes for the plan. No I/O.

use super::{DrainSettings, list_all_of_node};
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::kube::Node;
use kopsrun_facts::drain_outlook::DrainOutlook;
use kopsrun_facts::node;
use kopsrun_step_engine::hint::suggest_options;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanImpact};

/// Returns the node of a cluster that has only one. No budget can protect its pods.
pub fn find_only_node(nodes: &[Node]) -> Option<&str> {
    match nodes {
        [only] => Some(node::name(only)),
        _ => None,
    }
}

pub(crate) fn refuse_stuck_pods(outlook: &DrainOutlook) -> Result<(), OperationError> {
    if outlook.stuck_pods.is_empty() {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "these pods are stuck in Terminating, and would block the drain for ever: {}",
        list_some(&outlook.stuck_pods)
    ))
    .hint("see on the node why they don't stop: journalctl -u kubelet")
    .hint("if it does no harm that one runs beside its successor: kubectl delete pod --force -n NAMESPACE NAME"))
}

/// Refuses a drain that would never end. A budget is no reason if the operator allows downtime.
pub(crate) fn refuse_endless_drain(
    outlook: &DrainOutlook,
    settings: &DrainSettings,
) -> Result<(), OperationError> {
    refuse_stuck_pods(outlook)?;
    if outlook.endless_waits.is_empty() || settings.allow_downtime {
        return Ok(());
    }
    let reasons = shorten_list(outlook.endless_waits.iter().cloned().collect());
    Err(
        OperationError::new("a PodDisruptionBudget would block the drain for ever")
            .hints(reasons)
            .hint("add a replica or a node, or relax or delete that budget")
            .hint(suggest_options(
                "to begin anyway, and to delete these pods yourself while the drain waits",
                "--skip-check=downtime",
            )),
    )
}

pub(crate) fn describe_outlook(outlook: &DrainOutlook) -> Vec<String> {
    let mut notes: Vec<_> = shorten_list(outlook.endless_waits.iter().cloned().collect()).collect();
    if !outlook.interrupted.is_empty() {
        notes.push(PlanImpact::Downtime.describe(format!(
            "these have all their pods on one node, and are down while those move: {}",
            list_all_of_node(outlook.interrupted.iter())
        )));
    }
    notes
}

pub(crate) fn describe_only_node(node: &str) -> String {
    PlanImpact::Downtime.describe(format!(
        "{node} is the only node, so no PodDisruptionBudget holds its drain, and the pods are Pending until it is back"
    ))
}
