//! Explains why a drain has timed out, and what helps. This module does no I/O.

use indexmap::IndexSet;
use kopsrun_cluster::kube::{DisruptionBudget, Pod, pod_is_ready};
use kopsrun_facts::classify_pods::describe_owner;
use kopsrun_facts::workloads::{is_terminating, pod_label};
use kopsrun_step_engine::OperationError;
use std::time::Duration;

/// Builds the failure of a drain that has timed out. `left` has each remaining pod, with the
/// reason why its last eviction was refused.
pub(super) fn failure(
    node: &str,
    left: &[(&Pod, Option<&str>)],
    budgets: &[DisruptionBudget],
    limit: Duration,
) -> OperationError {
    let mut failure = OperationError::new(format!(
        "{node} isn't drained after {} s; pods left: {}",
        limit.as_secs(),
        left.len()
    ));

    let mut advice = IndexSet::new();
    let mut can_time_help = true;
    for &(pod, refusal) in left {
        let state = match (is_terminating(pod), refusal) {
            (false, Some(why)) => {
                let guards = budgets.iter().filter(|budget| budget.guards(pod));
                let names: Vec<&str> = guards.map(DisruptionBudget::name).collect();
                let remedy = lasting_block_remedy(pod, names.len());
                can_time_help &= remedy.is_none();
                advice.insert(remedy.unwrap_or(MORE_REPLICAS).to_owned());
                let budget = format!("PodDisruptionBudget {}", names.join(" and "));
                format!(
                    "{} of {} blocks the eviction: {why}",
                    budget.trim_end(),
                    describe_owner(pod)
                )
            }
            (false, None) => "not evicted yet".to_owned(),
            (true, _) => {
                advice.insert(format!(
                    "if a container can't be killed, reboot the machine; first check the log on {node}: journalctl -u kubelet"
                ));
                "stuck in Terminating".to_owned()
            }
        };
        failure = failure.hint(format!("{}: {state}", pod_label(pod)));
    }

    if can_time_help {
        advice.insert(WAIT_LONGER.to_owned());
    }
    advice.into_iter().fold(failure, OperationError::hint)
}

const WAIT_LONGER: &str = "to wait longer, raise --drain-timeout; that doesn't help if the evicted replicas can only run on this node";
const MORE_REPLICAS: &str = "add replicas (kubectl scale), repair replicas that aren't Ready, or relax the PodDisruptionBudget";

/// Returns the remedy for a pod that neither more replicas nor more time would unblock, or `None`
/// for any other pod.
fn lasting_block_remedy(pod: &Pod, budgets: usize) -> Option<&'static str> {
    if budgets > 1 {
        return Some(
            "Kubernetes never evicts a pod that several PodDisruptionBudgets select: delete all but one, or change their selectors",
        );
    }
    (!pod_is_ready(pod)).then_some(
        "to evict pods that aren't Ready, set `unhealthyPodEvictionPolicy: AlwaysAllow` in the PodDisruptionBudget",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    /// Returns all hints for one pod that this number of PodDisruptionBudgets select.
    fn hints(ready: &str, budgets: usize) -> String {
        let pod: Pod = from_value(json!({
            "metadata": { "name": "web-0", "namespace": "default", "labels": { "app": "web" } },
            "status": { "conditions": [{ "type": "Ready", "status": ready }] },
        }))
        .expect("a pod");
        let budget = json!({
            "metadata": { "name": "web", "namespace": "default" },
            "spec": { "selector": { "matchLabels": { "app": "web" } } },
        });
        let budgets: Vec<DisruptionBudget> =
            from_value(json!(vec![budget; budgets])).expect("budgets");
        let left = [(&pod, Some("refused"))];
        let why = failure("node4", &left, &budgets, Duration::from_secs(300));
        assert_eq!(why.message, "node4 isn't drained after 300 s; pods left: 1");
        kopsrun_step_engine::hint::list_texts(&why.hints).join("\n")
    }

    #[test]
    fn only_what_can_help_is_advised() {
        let advised = |hints: String| {
            [
                "add replicas",
                "--drain-timeout",
                "AlwaysAllow",
                "selectors",
            ]
            .map(|words| hints.contains(words))
        };
        assert_eq!(advised(hints("True", 1)), [true, true, false, false]);
        assert_eq!(advised(hints("False", 1)), [false, false, true, false]);
        assert_eq!(advised(hints("True", 2)), [false, false, false, true]);
    }
}
