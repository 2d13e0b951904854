//! Checks before a drain that the cluster can start a pod in the ordinary way: through its
//! controller, admission and the scheduler.

use super::{DOWNTIME_HINT, DrainSettings};
use crate::engine::{StepFailure, WaitControl};
use crate::facts::controllers;
use crate::facts::workloads::workload_name;
use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kopsrun_cluster::kube::{KubeClient, KubeError, Pod, pod_is_ready};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const AT_ONCE: usize = 16;
/// The time limit for the scheduler. After a restart of the control plane, a new leader may have
/// to fill its caches first.
const SETTLE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);
const LABEL: &str = "kopsrun.io/scheduler-probe";

/// Adds the hint about `--allow-downtime`, except after Ctrl-C, where no check has failed.
fn offer_downtime(why: StepFailure) -> StepFailure {
    if why.message == StepFailure::STOPPED {
        why
    } else {
        why.hint(DOWNTIME_HINT)
    }
}

/// Returns one Ready pod of each workload, or no pods if the operator allows downtime.
fn choose_samples<'a>(pods: &'a [Pod], settings: &DrainSettings) -> BTreeMap<String, &'a Pod> {
    let ready = pods
        .iter()
        .filter(|pod| pod_is_ready(pod) && !settings.allow_downtime);
    ready
        .filter_map(|pod| Some((workload_name(pod)?, pod)))
        .collect()
}

/// Checks that these pods would get successors. Changes nothing, so it can run during planning.
///
/// # Errors
/// No controller manager or scheduler is running, or the successor of one of these pods would be
/// rejected, or would lack a ConfigMap or a Secret.
pub(crate) async fn check_admission(
    kube: &KubeClient,
    pods: &[Pod],
    settings: &DrainSettings,
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    let samples = choose_samples(pods, settings);
    if samples.is_empty() {
        return Ok(());
    }

    let admissions = samples
        .iter()
        .map(|(name, pod)| admit_successor(kube, name, pod));
    let check = async {
        controllers::require_leaders(kube, controllers::TAKEOVER, wait).await?;
        stream::iter(admissions)
            .buffered(AT_ONCE)
            .try_collect()
            .await
    };
    check.await.map_err(offer_downtime)
}

/// Adds to `found` the resource and name of each ConfigMap and Secret without which the kubelet
/// doesn't start a pod of this spec.
fn list_references<'a>(spec: &'a Value, found: &mut BTreeSet<(&'static str, &'a str)>) {
    for item in spec.as_array().into_iter().flatten() {
        list_references(item, found);
    }
    for (key, value) in spec.as_object().into_iter().flatten() {
        let resource = match key.as_str() {
            "configMap" | "configMapRef" | "configMapKeyRef" => "configmaps",
            "secret" | "secretRef" | "secretKeyRef" => "secrets",
            _ => {
                list_references(value, found);
                continue;
            }
        };
        let name = value["name"].as_str().or(value["secretName"].as_str());
        if let Some(name) = name
            && value["optional"] != true
        {
            found.insert((resource, name));
        }
    }
}

/// Refuses if a ConfigMap or Secret that the pod needs is missing. A running pod doesn't notice
/// that one was deleted.
async fn check_references(kube: &KubeClient, workload: &str, pod: &Pod) -> Result<(), StepFailure> {
    let spec = json!(pod.spec);
    let mut needed = BTreeSet::new();
    list_references(&spec, &mut needed);
    // The names become part of a URL, so skip those with other characters. The controller manager
    // recreates the ConfigMap with the CA by itself.
    needed.retain(|(_, name)| {
        *name != "kube-root-ca.crt"
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
    });

    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    for (resource, name) in needed {
        if kube
            .object(&format!("/api/v1/namespaces/{namespace}/{resource}/{name}"))
            .await?
            .is_none()
        {
            return Err(StepFailure::new(format!(
                "{workload} could start no new pod, because {resource}/{name} is missing"
            ))
            .hint("create it again, then run this command again"));
        }
    }
    Ok(())
}

/// Checks with a dry run that admission accepts a copy of the pod.
async fn admit_successor(kube: &KubeClient, workload: &str, pod: &Pod) -> Result<(), StepFailure> {
    check_references(kube, workload, pod).await?;

    let mut successor = Pod {
        metadata: ObjectMeta {
            generate_name: Some("kopsrun-dry-run-".to_owned()),
            namespace: pod.metadata.namespace.clone(),
            labels: pod.metadata.labels.clone(),
            annotations: pod.metadata.annotations.clone(),
            ..ObjectMeta::default()
        },
        spec: pod.spec.clone(),
        status: None,
    };
    if let Some(spec) = &mut successor.spec {
        spec.node_name = None;
        spec.ephemeral_containers = None;
    }

    match kube.admit_pod(&successor).await {
        // Both are false alarms. The old pod still counts for the quota. And the copy already has
        // what webhooks add to a new pod, so it may get that twice and be invalid (422).
        Err(KubeError::Api { status, .. })
            if status.code == 422 || status.message.contains("exceeded quota") =>
        {
            Ok(())
        }
        Err(KubeError::Api { status, .. }) if status.code != 503 => {
            let why = StepFailure::new(format!(
                "{workload} would get no new pod, because admission rejects it: {:.400}",
                status.message
            ));
            let is_webhook = status.message.contains("failed calling webhook");
            Err(why.hint(if is_webhook {
                "see webhooks without a backend: kopsrun doctor"
            } else {
                "repair that, then run this command again"
            }))
        }
        result => Ok(result?),
    }
}

/// Creates a pod that fits no node, and waits until a scheduler reports that. A Lease would show
/// only that the process is alive.
///
/// # Errors
/// No scheduler processes the pod, or it can't be created.
pub(crate) async fn prove_scheduler(
    kube: &KubeClient,
    node: &str,
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    let owner = kube.node(node).await?.map(|object| {
        [json!({ "apiVersion": "v1", "kind": "Node", "name": node, "uid": object.metadata.uid, "controller": true })]
    });
    let pod = json!({
        "metadata": { "name": format!("kopsrun-scheduler-probe-{node}"), "namespace": "kube-system", "labels": { LABEL: "" }, "ownerReferences": owner },
        "spec": controllers::describe_unschedulable_pod(&json!({ LABEL: "" })),
    });
    let pod: Pod =
        serde_json::from_value(pod).map_err(|error| StepFailure::new(error.to_string()))?;

    // A run that was killed may have left such a pod behind.
    kube.forget(&pod).await?;
    kube.create_pod(&pod).await?;

    let probe = async || {
        let listed = kube.system_pods(LABEL).await?;
        let current = listed
            .iter()
            .find(|other| other.metadata.name == pod.metadata.name);
        let is_seen =
            current.is_some_and(|pod| pod.status.iter().any(|status| status.conditions.is_some()));
        Ok(is_seen.then_some(()).ok_or(String::new()))
    };
    let late = |_| {
        StepFailure::new(format!(
            "no scheduler has looked at a test pod within {} s",
            SETTLE.as_secs()
        ))
        .hint(controllers::advise_start("kube-scheduler"))
    };
    let proof = wait
        .until("the scheduler", (PAUSE, SETTLE), probe, late)
        .await;

    kube.forget(&pod).await?;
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
        kube: &KubeClient,
        node: &str,
        pods: &[Pod],
        wait: WaitControl<'_>,
    ) -> Result<(), StepFailure> {
        if choose_samples(pods, self).is_empty() {
            return Ok(());
        }
        let proof = prove_scheduler(kube, node, wait).await;
        proof.map_err(offer_downtime)?;
        check_admission(kube, pods, self, wait).await
    }
}
