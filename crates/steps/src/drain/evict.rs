//! Evicts the pods of a node as their PodDisruptionBudgets allow. Evictions are requested again until
//! they are granted or the time is up.

use super::{DrainSettings, explain_timeout, find_only_node};
use kopsrun_cluster::kube::{
    EvictionResult, KubeClient, KubeError, Pod, WrittenBy, is_unreachable,
};
use kopsrun_facts::workloads::{awaits_only_finalizers, is_terminating, pod_label};
use kopsrun_step_engine::{OperationError, WaitControl};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// The shortest interval between two lists of the node's pods.
pub(super) const PAUSE: Duration = Duration::from_millis(500);
/// The pause before an eviction that a PodDisruptionBudget has refused is requested again.
const EVICTION_PAUSE: Duration = Duration::from_secs(5);
/// The time limit of a watch. After this time without an event, its connection may be dead.
const WATCH_LIMIT: Duration = Duration::from_secs(20);

/// The longest time for which all API servers may be unreachable. The failure of an API server
/// doesn't harm the drain: pods that are evicted already still terminate.
pub(super) const API_OUTAGE_LIMIT: Duration = Duration::from_secs(120);

/// The uids of the pods that wait for their successors.
#[derive(Default)]
pub(super) struct HeldPods(Mutex<BTreeSet<String>>);

impl HeldPods {
    pub(super) fn new(uids: BTreeSet<String>) -> Self {
        Self(Mutex::new(uids))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has(&self, pod: &Pod) -> bool {
        self.lock().contains(&uid(pod))
    }

    pub(super) fn release<'a>(&self, pods: impl IntoIterator<Item = &'a Pod>) {
        for pod in pods {
            self.lock().remove(&uid(pod));
        }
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
    evict_pods(kube, node, settings, control, &HeldPods::default()).await
}

/// Does the work of [`drain`], but evicts a pod only when it is no longer `held`.
pub(super) async fn evict_pods(
    kube: &KubeClient,
    node: &str,
    settings: &DrainSettings,
    control: WaitControl<'_>,
    held: &HeldPods,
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

        for pod in left
            .iter()
            .filter(|pod| !is_terminating(pod) && !held.has(pod))
        {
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
        let waiting = left.iter().find(|pod| held.has(pod));
        let waiting = waiting.map(|pod| (*pod, "its successor is not Ready yet"));
        let (pod, why) = blocked
            .or(waiting)
            .unwrap_or((left[0], "it has not ended yet"));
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

pub(super) fn uid(pod: &Pod) -> String {
    pod.metadata.uid.clone().unwrap_or_default()
}
