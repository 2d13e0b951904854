//! The settings of a drain, and the pods that it evicts, leaves or refuses.

mod check_outlook;
mod check_scheduling;
mod choose_surges;
mod count_replicas;
mod evict;
mod explain_timeout;
mod successor_first;

pub use check_outlook::find_only_node;
pub(crate) use check_outlook::{
    describe_only_node, describe_outlook, refuse_endless_drain, refuse_stuck_pods,
};
pub(crate) use check_scheduling::check_successors;
pub use check_scheduling::prove_scheduler;
pub use evict::{count_remaining_pods, drain};
pub use kopsrun_facts::classify_pods::PodLoss;
pub use successor_first::{SurgeTurns, drain_successors_first, settle_detached_pods};

use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::kube::{
    DisruptionBudget, KubeClient, KubeError, Node, Pod, PodListVersion, controller,
};
use kopsrun_facts::classify_pods::{
    AllowedLosses, PodAction, classify_pod, describe_owner, has_returned, ignores_cordon,
};
use kopsrun_facts::drain_outlook::DrainOutlook;
use kopsrun_facts::leaving_pods::FragilePods;
use kopsrun_facts::volumes::ClaimedVolumes;
use kopsrun_facts::workloads::has_finished;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::hint::{OperatorHint, suggest_options};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanImpact, RunContext};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub(crate) fn advise_downtime() -> OperatorHint {
    suggest_options("to evict the pods anyway", "--skip-check=downtime")
}

/// Options of a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainSettings {
    /// Evict pods although the data in their emptyDir volumes is lost.
    pub emptydir: bool,
    /// Evict pods although no controller recreates them.
    pub unmanaged: bool,
    /// The grace period of every pod in seconds, or `None` for each pod's own.
    pub grace: Option<u32>,
    /// The time limit of the whole drain, in seconds.
    pub timeout: u64,
    /// A label selector: only matching pods are evicted.
    pub selector: String,
    /// Evict pods even if they have no other node, or the cluster can't start them again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_downtime: bool,
    /// A Prometheus URL and a query. No node is started while the query returns a result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gate: Option<(String, String)>,
}

impl Default for DrainSettings {
    fn default() -> Self {
        Self {
            emptydir: false,
            unmanaged: false,
            grace: None,
            timeout: 600,
            selector: String::new(),
            allow_downtime: false,
            gate: None,
        }
    }
}

/// The pods of a node, grouped by what a drain does with them.
#[derive(Debug, Default)]
pub struct PodSurvey {
    pub evict: Vec<Pod>,
    pub stay: usize,
    pub refuse: Vec<Pod>,
    allowed: AllowedLosses,
    version: PodListVersion,
}

impl DrainSettings {
    /// Returns the settings for the drains of these nodes. On a terminal it asks whether the data
    /// in emptyDir volumes may be lost; `--yes` is no consent to that. Call it before any slow read.
    ///
    /// # Errors
    /// Pods or data would be lost, and nobody has agreed.
    pub fn ask_about_losses(
        &self,
        cx: &RunContext,
        nodes: &[&str],
        state: &ClusterState,
    ) -> PlanResult<Self> {
        if self.emptydir {
            return Ok(self.clone());
        }

        let pods = state.fragile_pods(nodes, &self.selector)?;
        self.ask_for_consent(cx, &pods.list_losses(self.allowed_losses()), state)
    }

    /// Does the asking of [`Self::ask_about_losses`], for losses that the caller has found.
    pub(crate) fn ask_for_consent(
        &self,
        cx: &RunContext,
        losses: &[(PodLoss, String)],
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let Err(refusal) = refuse_losses(losses) else {
            return Ok(self.clone());
        };

        let can_ask = !cx.mode.yes
            && !cx.mode.plan_only
            && losses.iter().all(|(loss, _)| *loss == PodLoss::EmptyDir);
        let pods = list_some(losses.iter().map(|(_, pod)| pod));
        let question =
            format!("These pods lose the data in their emptyDir volumes: {pods}. Accept that?");
        if can_ask && state.has_consent(&question, &[])? {
            return Ok(Self {
                emptydir: true,
                ..self.clone()
            });
        }
        Err(refusal.into())
    }

    pub async fn survey(&self, kube: &KubeClient, node: &str) -> Result<PodSurvey, KubeError> {
        let (pods, version) = kube.pods_with_version(node, &self.selector).await?;
        let pods = pods.use_for_this_object_only();
        let node = if pods.iter().any(|pod| self.may_return(pod)) {
            kube.node(node).await?
        } else {
            None
        };

        Ok(PodSurvey {
            version,
            ..self.sort_pods(pods, node.as_ref())
        })
    }

    /// Groups the pods of `node` by what a drain does with them.
    pub(crate) fn sort_pods(&self, pods: Vec<Pod>, node: Option<&Node>) -> PodSurvey {
        let mut survey = PodSurvey {
            allowed: self.allowed_losses(),
            ..PodSurvey::default()
        };
        for pod in pods {
            match classify_pod(&pod, self.allowed_losses()) {
                // This pod came despite the cordon, and so would each of its successors.
                PodAction::Evict if has_returned(&pod, node) => survey.stay += 1,
                PodAction::Evict => survey.evict.push(pod),
                PodAction::Stay => survey.stay += 1,
                PodAction::Refuse(_) => survey.refuse.push(pod),
            }
        }
        survey
    }

    pub(crate) fn allowed_losses(&self) -> AllowedLosses {
        AllowedLosses {
            emptydir: self.emptydir,
            unmanaged: self.unmanaged,
        }
    }

    /// Returns true if the pod is evicted, but its successor may come to the same node.
    fn may_return(&self, pod: &Pod) -> bool {
        classify_pod(pod, self.allowed_losses()) == PodAction::Evict && ignores_cordon(pod)
    }
}

/// Joins names of pods or workloads, and leaves none out if they could all be on one node.
fn list_all_of_node<'a>(names: impl Iterator<Item = &'a String>) -> String {
    /// The kubelet's default limit.
    const MAX_PODS: usize = 110;

    let names: Vec<_> = names.map(String::as_str).collect();
    if names.len() > MAX_PODS {
        list_some(names)
    } else {
        names.join(", ")
    }
}

/// Refuses if there is any loss. Each loss comes with its pod, as `namespace/name`.
pub(crate) fn refuse_losses(losses: &[(PodLoss, String)]) -> Result<(), OperationError> {
    let list_pods = |loss| {
        let pods = losses.iter().filter(move |(kind, _)| *kind == loss);
        list_all_of_node(pods.map(|(_, pod)| pod))
    };
    let emptydir = list_pods(PodLoss::EmptyDir);
    let unmanaged = list_pods(PodLoss::Unmanaged);
    if losses.is_empty() {
        return Ok(());
    }

    let mut failure = OperationError::new("the drain would lose pods or data permanently");
    if !emptydir.is_empty() {
        failure = failure
            .hint(format!(
                "these pods have data in emptyDir volumes: {emptydir}"
            ))
            .hint(suggest_options(
                "to accept the loss of that data",
                "--delete-emptydir-data",
            ));
    }
    if !unmanaged.is_empty() {
        failure = failure
            .hint(format!(
                "these pods have no controller to recreate them: {unmanaged}"
            ))
            .hint(suggest_options(
                "to accept the loss of these pods",
                "--force",
            ));
    }
    Err(failure)
}

impl PodSurvey {
    /// Returns the pods that leave the node, including those that still lack the operator's consent.
    pub fn list_leaving(&self) -> Vec<Pod> {
        self.evict.iter().chain(&self.refuse).cloned().collect()
    }

    /// Returns each loss that lacks the operator's consent. One pod may have two.
    pub(crate) fn list_losses(&self) -> Vec<(PodLoss, String)> {
        let mut fragile = FragilePods::default();
        fragile.add_pods(&self.refuse);
        fragile.list_losses(self.allowed)
    }

    /// Refuses if the drain would cause a loss that the operator has not accepted.
    pub fn check_allowed_losses(&self) -> Result<(), OperationError> {
        refuse_losses(&self.list_losses())
    }

    /// Returns notes for the plan on how even successful evictions affect applications.
    pub(crate) fn describe_side_effects(&self, volumes: &ClaimedVolumes) -> Vec<String> {
        let running: Vec<_> = self.evict.iter().filter(|pod| !has_finished(pod)).collect();
        // These local volumes don't keep their pods on the node, so the pods move without the data.
        let mut unpinned = volumes.list_unpinned(&running);
        unpinned.retain(|(_, volume)| !volume.workloads.is_empty());
        let data = list_some(unpinned.iter().map(|(_, volume)| &volume.description));

        let jobs = running
            .iter()
            .filter(|pod| controller(pod).is_some_and(|(kind, _)| kind == "Job"));
        let jobs = list_some(jobs.map(|pod| describe_owner(pod)).collect::<BTreeSet<_>>());

        let notes = [
            (!data.is_empty()).then(|| {
                PlanImpact::Lost.describe(format!(
                    "on another node, pods start without what they wrote to {data}"
                ))
            }),
            (!jobs.is_empty()).then(|| {
                format!(
                    "these Jobs lose a pod, and fail if their backoffLimit allows no other: {jobs}"
                )
            }),
        ];
        notes.into_iter().flatten().collect()
    }

    /// Returns notes for the plan on the PodDisruptionBudgets that block these evictions now.
    pub fn blocking_budgets<'a>(
        &'a self,
        budgets: &'a [DisruptionBudget],
        outlook: &'a DrainOutlook,
    ) -> impl Iterator<Item = String> + 'a {
        let exhausted = budgets.iter().filter(|b| b.status.disruptions_allowed < 1);
        let exhausted_notes = exhausted.filter_map(|budget| {
            let mut guarded = self.evict.iter().filter(|pod| budget.guards(pod));
            let pod = guarded.find(|pod| !outlook.unblocked.contains(&describe_owner(pod)))?;
            Some(format!(
                "PodDisruptionBudget {} of {} allows no eviction now: {} of {} pods are healthy, {} required",
                budget.name(),
                describe_owner(pod),
                budget.status.current_healthy,
                budget.status.expected_pods,
                budget.status.desired_healthy
            ))
        });

        shorten_list(exhausted_notes.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::test_objects::make_pod;
    use serde_json::json;

    #[test]
    fn both_options_that_a_pod_needs_are_named_at_once() {
        let spec = json!({ "volumes": [{ "name": "s", "emptyDir": {} }] });
        let mut pod = make_pod("db", "a", spec);
        pod.metadata.owner_references = None;

        let survey = DrainSettings::default().sort_pods(vec![pod], None);

        let refusal = survey.check_allowed_losses().expect_err("a refusal");
        let text = refusal.to_line();
        assert!(text.contains("--force"), "{text}");
        assert!(text.contains("--delete-emptydir-data"), "{text}");
        assert_eq!(survey.list_leaving().len(), 1);
    }
}
