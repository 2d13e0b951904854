//! Drains a node as its PodDisruptionBudgets allow. Evictions are requested again until they are
//! granted or the time is up.

mod check_outlook;
mod check_scheduling;
mod explain_timeout;

pub use check_outlook::find_only_node;
pub(crate) use check_outlook::{
    describe_only_node, describe_outlook, refuse_endless_drain, refuse_stuck_pods,
};
pub(crate) use check_scheduling::check_successors;
pub use check_scheduling::prove_scheduler;
pub use kopsrun_facts::classify_pods::PodLoss;

use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::kube::{
    DisruptionBudget, EvictionResult, KubeClient, KubeError, Node, Pod, PodListVersion, WrittenBy,
    controller, is_unreachable,
};
use kopsrun_facts::classify_pods::{
    AllowedLosses, PodAction, classify_pod, describe_owner, has_returned, ignores_cordon,
};
use kopsrun_facts::leaving_pods::FragilePods;
use kopsrun_facts::volumes::ClaimedVolumes;
use kopsrun_facts::workloads::{awaits_only_finalizers, has_finished, is_terminating, pod_label};
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::hint::{OperatorHint, suggest_options};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanImpact, RunContext, WaitControl};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// The shortest interval between two lists of the node's pods.
const PAUSE: Duration = Duration::from_millis(500);
/// The pause before an eviction that a PodDisruptionBudget has refused is requested again.
const EVICTION_PAUSE: Duration = Duration::from_secs(5);
/// The time limit of a watch. After this time without an event, its connection may be dead.
const WATCH_LIMIT: Duration = Duration::from_secs(20);

/// The longest time for which all API servers may be unreachable. The failure of an API server
/// doesn't harm the drain: pods that are evicted already still terminate.
const API_OUTAGE_LIMIT: Duration = Duration::from_secs(120);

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

/// Refuses if there is any loss. Each loss comes with its pod, as `namespace/name`.
pub(crate) fn refuse_losses(losses: &[(PodLoss, String)]) -> Result<(), OperationError> {
    /// The kubelet's default limit of pods, so that all pods of one node are named.
    const MAX_NAMED_PODS: usize = 110;

    let list_pods = |loss| {
        let pods = losses.iter().filter(move |(kind, _)| *kind == loss);
        let pods: Vec<_> = pods.map(|(_, pod)| pod.as_str()).collect();
        if pods.len() > MAX_NAMED_PODS {
            list_some(pods)
        } else {
            pods.join(", ")
        }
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
    ) -> impl Iterator<Item = String> + 'a {
        let exhausted = budgets.iter().filter(|b| b.status.disruptions_allowed < 1);
        let exhausted_notes = exhausted.filter_map(|budget| {
            let pod = self.evict.iter().find(|pod| budget.guards(pod))?;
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

/// Returns the number of pods that still have to leave the node.
pub async fn count_remaining_pods(
    kube: &KubeClient,
    node: &str,
    settings: &DrainSettings,
) -> Result<usize, OperationError> {
    let survey = settings.survey(kube, node).await?;
    Ok(survey.refuse.len() + remaining_pods(kube, node, &survey.evict).await?.len())
}

/// Evicts the pods that have to leave, and waits until they are gone. The node must be cordoned.
pub async fn drain(
    kube: &KubeClient,
    node: &str,
    settings: &DrainSettings,
    control: WaitControl<'_>,
) -> Result<(), OperationError> {
    let mut wait = control.begin("the drain");
    let limit = Duration::from_secs(settings.timeout);
    let mut attempts_by_uid: BTreeMap<String, EvictionAttempt> = BTreeMap::new();
    let mut silence = ApiSilence::default();
    let is_only_node = OnceCell::new();

    loop {
        control.check_cancelled()?;
        let survey = settings.survey(kube, node).await;
        let Some(survey) = silence.tolerate_outage(survey).await? else {
            continue;
        };
        survey.check_allowed_losses()?;
        let left = remaining_pods(kube, node, &survey.evict).await;
        let Some(left) = silence.tolerate_outage(left).await? else {
            continue;
        };
        if left.is_empty() {
            return Ok(());
        }

        if wait.duration() > limit {
            let budgets = kube
                .budgets()
                .await
                .map(WrittenBy::use_for_display)
                .unwrap_or_default();
            let left: Vec<_> = left
                .into_iter()
                .map(|pod| {
                    let attempt = attempts_by_uid.get(&uid(pod));
                    (pod, attempt.and_then(|attempt| attempt.refusal.as_deref()))
                })
                .collect();
            return Err(explain_timeout::failure(node, &left, &budgets, limit));
        }

        for pod in left.iter().filter(|pod| !is_terminating(pod)) {
            let key = uid(pod);
            let last_attempt = attempts_by_uid.get(&key);
            if last_attempt.is_none_or(EvictionAttempt::is_retry_due) {
                let evicted = evict_pod(kube, pod, settings, &is_only_node).await;
                let refusal = match silence.tolerate_outage(evicted).await? {
                    Some(EvictionResult::Yes) => None,
                    Some(EvictionResult::NotNow(why)) => Some(why),
                    None => break,
                };
                let at = Instant::now();
                attempts_by_uid.insert(key, EvictionAttempt { at, refusal });
            }
        }

        let blocked = left.iter().find_map(|pod| {
            let attempt = attempts_by_uid.get(&uid(pod))?;
            Some((*pod, attempt.refusal.as_deref()?))
        });
        let (pod, why) = blocked.unwrap_or((left[0], "it has not ended yet"));
        let reason = format!(
            "pods left on {node}: {}; {}: {why:.200}",
            left.len(),
            pod_label(pod)
        );
        wait.pause(PAUSE, &reason).await?;

        // Watch for a change, so as to list less often: before Kubernetes 1.31, each list of one
        // node's pods makes etcd read all pods. A refused eviction must be repeated sooner.
        let longest = if left.iter().all(|pod| is_terminating(pod)) {
            WATCH_LIMIT
        } else {
            EVICTION_PAUSE.saturating_sub(PAUSE)
        };
        let longest = longest.min(limit.saturating_sub(wait.duration()));
        let change = tokio::time::timeout(longest, kube.watch_pods(&survey.version));
        // The timeout is no error: the pods are listed again in any case.
        control.unless_stopped(Box::pin(change)).await?.ok();
    }
}

/// Evicts the pod. If a budget forbids that in a cluster of one node, deletes it with its grace
/// period. `is_only_node` keeps the answer for the other pods.
async fn evict_pod(
    kube: &KubeClient,
    pod: &Pod,
    settings: &DrainSettings,
    is_only_node: &OnceCell<bool>,
) -> Result<EvictionResult, KubeError> {
    let result = kube.evict(pod, settings.grace).await?;
    let read = async || Ok::<_, KubeError>(find_only_node(&kube.nodes().await?).is_some());
    if matches!(result, EvictionResult::Yes) || !*is_only_node.get_or_try_init(read).await? {
        return Ok(result);
    }
    kube.delete_pod_within(pod, settings.grace).await?;
    Ok(EvictionResult::Yes)
}

/// The last request to evict a pod.
struct EvictionAttempt {
    at: Instant,
    /// The reason why the eviction was refused, or `None` if it was granted.
    refusal: Option<String>,
}

impl EvictionAttempt {
    fn is_retry_due(&self) -> bool {
        let pause = match self.refusal {
            Some(_) => EVICTION_PAUSE,
            // A granted eviction shows at once. If this one doesn't, the request was lost.
            None => EVICTION_PAUSE * 2,
        };
        self.at.elapsed() > pause
    }
}

/// The time since which no API server has answered, or `None` if the last request succeeded.
#[derive(Default)]
struct ApiSilence(Option<Instant>);

impl ApiSilence {
    /// Returns the answer, or `None` after a short pause if the request should be repeated. Fails
    /// if the error is final, or no API server has answered for [`API_OUTAGE_LIMIT`].
    async fn tolerate_outage<T>(
        &mut self,
        answer: Result<T, KubeError>,
    ) -> Result<Option<T>, OperationError> {
        let error = match answer {
            Ok(answer) => {
                self.0 = None;
                return Ok(Some(answer));
            }
            Err(error) => error,
        };
        if error.is_final() || self.0.get_or_insert_with(Instant::now).elapsed() > API_OUTAGE_LIMIT
        {
            return Err(error.into());
        }
        kopsrun_step_engine::pause("an API server", PAUSE).await;
        Ok(None)
    }
}

/// Returns the pods that the drain still has to wait for. If the kubelet is unreachable, it
/// doesn't wait for Terminating pods: their end is never reported, and they are deleted with the
/// node.
async fn remaining_pods<'a>(
    kube: &KubeClient,
    node: &str,
    pods: &'a [Pod],
) -> Result<Vec<&'a Pod>, KubeError> {
    let left = pods.iter().filter(|pod| !awaits_only_finalizers(pod));
    let left: Vec<&Pod> = left.collect();
    if left.is_empty() || !left.iter().all(|pod| is_terminating(pod)) {
        return Ok(left);
    }
    match kube.node(node).await? {
        Some(node) if !is_unreachable(&node) => Ok(left),
        _ => Ok(Vec::new()),
    }
}

fn uid(pod: &Pod) -> String {
    pod.metadata.uid.clone().unwrap_or_default()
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
