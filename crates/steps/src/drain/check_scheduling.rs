//! Checks before a drain that the cluster can start a pod in the ordinary way: through its
//! controller, admission and the scheduler.

use super::{DrainSettings, advise_downtime};
use kopsrun_cluster::kube::{KubeClient, Pod};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::{admission, controllers};
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, StateReader, collect_all};
use kopsrun_step_engine::{OperationError, RunContext, WaitControl};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time limit for the scheduler. After a restart of the control plane, a new leader may have
/// to fill its caches first.
const SCHEDULER_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);
const LABEL: &str = "kopsrun.io/scheduler-probe";

/// Adds the hint about `--skip-check=downtime`, except after Ctrl-C, where no check has failed.
fn offer_downtime(why: OperationError) -> OperationError {
    if why.message == OperationError::STOPPED {
        why
    } else {
        why.hint(advise_downtime())
    }
}

/// Returns one Ready pod of each workload, or no pods if the operator allows downtime.
fn choose_samples<'a>(pods: &'a [Pod], settings: &DrainSettings) -> BTreeMap<String, &'a Pod> {
    if settings.allow_downtime {
        return BTreeMap::new();
    }
    admission::choose_samples(pods)
}

/// Checks that these pods would get successors. Gives one refusal for each workload that would not.
///
/// # Errors
/// No controller manager or scheduler is running, or the successor of one of these pods would be
/// rejected, or would lack a ConfigMap or a Secret.
pub(crate) fn check_successors(
    pods: &[Pod],
    settings: &DrainSettings,
    state: &ClusterState,
) -> PlanResult<()> {
    let samples = choose_samples(pods, settings);
    if samples.is_empty() {
        return Ok(());
    }

    let leaders = state
        .stalled_controllers()
        .and_then(|stalled| match stalled.first() {
            Some(program) => Err(controllers::describe_stalled(program).into()),
            None => Ok(()),
        });
    let admissions =
        samples.iter().map(
            |(workload, pod)| match state.admission_fault(workload, pod)? {
                Some(fault) => Err(fault.to_refusal(workload).into()),
                None => Ok(()),
            },
        );

    let checks = PlanChecks::default()
        .and(&leaders)
        .and(&collect_all(admissions));
    checks.finish().map_refusals(offer_downtime)
}

/// Creates a pod that fits no node, and waits until a scheduler reports that. A Lease would show
/// only that the process is alive, but has to do if the cluster's policy rejects that pod.
///
/// # Errors
/// No scheduler processes the pod, or it can't be created.
pub async fn prove_scheduler(
    kube: &KubeClient,
    node: &str,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let owner = kube.node(node).await?.map(|object| {
        [json!({ "apiVersion": "v1", "kind": "Node", "name": node, "uid": object.metadata.uid, "controller": true })]
    });
    let pod = json!({
        "metadata": { "name": format!("kopsrun-scheduler-probe-{node}"), "namespace": "kube-system", "labels": { LABEL: "" }, "ownerReferences": owner },
        "spec": controllers::describe_unschedulable_pod(&json!({ LABEL: "" })),
    });
    let pod: Pod =
        serde_json::from_value(pod).map_err(|error| OperationError::new(error.to_string()))?;

    // A run that was killed may have left such a pod behind.
    kube.force_delete_pod(&pod).await?;
    match kube.create_pod(&pod).await {
        Err(error) if error.is_rejected_by_policy() => return Ok(()),
        created => created?,
    }

    let probe = async || {
        let listed = kube.system_pods(LABEL).await?;
        let current = listed
            .iter()
            .find(|other| other.metadata.name == pod.metadata.name);
        let is_seen =
            current.is_some_and(|pod| pod.status.iter().any(|status| status.conditions.is_some()));
        Ok(if is_seen { Ok(()) } else { Err(String::new()) })
    };
    let on_timeout = |_| {
        OperationError::new(format!(
            "no scheduler has looked at a test pod within {} s",
            SCHEDULER_LIMIT.as_secs()
        ))
        .hint(controllers::advise_start("kube-scheduler"))
    };
    let proof = wait
        .until("the scheduler", PAUSE, SCHEDULER_LIMIT, probe, on_timeout)
        .await;

    kube.force_delete_pod(&pod).await?;
    proof
}

impl DrainSettings {
    /// Checks the scheduler and admission right before a node is drained. The check of the plan is
    /// not enough, because components may have been restarted since.
    ///
    /// # Errors
    /// An evicted pod would not come back, or that can't be checked.
    pub(crate) async fn check_before_drain(
        &self,
        cx: &RunContext,
        node: &str,
        pods: &[Pod],
    ) -> Result<(), OperationError> {
        if choose_samples(pods, self).is_empty() {
            return Ok(());
        }
        let proof = prove_scheduler(cx.kube().await?, node, cx.wait()).await;
        proof.map_err(offer_downtime)?;

        let mut reader = StateReader::new(cx).with_pods(pods);
        let successors = reader.decide(|state| check_successors(pods, self, state));
        Ok(successors.await?)
    }
}
