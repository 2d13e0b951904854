//! Finds out with a dry run whether a pod would get a successor. Changes nothing.

use crate::api_extensions::find_own_webhook;
use crate::workloads::workload_name;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kopsrun_cluster::kube::{KubeClient, KubeError, Pod, is_object_name, pod_is_ready};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of pods that are tried at the same time.
pub const AT_ONCE: usize = 16;

/// The reason why a copy of a running pod would not start.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdmissionFault {
    /// A ConfigMap or a Secret is missing. The text is like `secrets/db`.
    MissingObject(String),
    /// The pod never pulls this image, and the other nodes lack it. It is not recorded.
    MissingImage {
        #[serde(skip, default = "crate::unrecorded::name_unrecorded_reason")]
        image: String,
    },
    /// The pod's node has all backends of this webhook, which would reject the successor.
    OwnWebhook(String),
    Rejected {
        is_webhook_down: bool,
        /// The API server's message. It is not recorded, because a policy may quote the pod.
        #[serde(skip, default = "crate::unrecorded::name_unrecorded_reason")]
        message: String,
    },
}

impl AdmissionFault {
    pub fn to_refusal(&self, workload: &str) -> OperationError {
        match self {
            Self::MissingObject(object) => OperationError::new(format!(
                "{workload} could start no new pod, because {object} is missing"
            ))
            .hint("create it again, then run this command again"),
            Self::MissingImage { image } => OperationError::new(format!(
                "{workload} could start no new pod, because it never pulls its image, and the other nodes lack it: {image:.200}"
            ))
            .hint("import the image there with `ctr -n k8s.io images import`, then wait a minute until the nodes report it")
            .hint("or pin the workload to its node, with a nodeSelector"),
            Self::OwnWebhook(name) => OperationError::new(format!(
                "{workload} would get no new pod, because that needs the webhook {name:.200}, which only its old pods serve"
            ))
            .hint("run a replica on another node, or exempt its namespace in the webhook's namespaceSelector"),
            Self::Rejected {
                is_webhook_down,
                message,
            } => OperationError::new(format!(
                "{workload} would get no new pod, because admission rejects it: {message:.400}"
            ))
            .hint(if *is_webhook_down {
                suggest_command("see webhooks without a backend", "kopsrun doctor")
            } else {
                "repair that, then run this command again".into()
            }),
        }
    }
}

/// Returns one Ready pod of each workload, by the workload's name.
pub fn choose_samples(pods: &[Pod]) -> BTreeMap<String, &Pod> {
    let ready = pods.iter().filter(|pod| pod_is_ready(pod));
    ready
        .filter_map(|pod| Some((workload_name(pod)?, pod)))
        .collect()
}

/// Returns why a copy of the pod would not start, or `None` if it would. `webhooks` are those of
/// [`list_webhooks`](crate::api_extensions::list_webhooks).
pub async fn find_fault(
    kube: &KubeClient,
    pod: &Pod,
    webhooks: &[Value],
) -> Result<Option<AdmissionFault>, OperationError> {
    if let Some(name) = find_own_webhook(kube, pod, webhooks).await? {
        return Ok(Some(AdmissionFault::OwnWebhook(name)));
    }
    if let Some(object) = find_missing_object(kube, pod).await? {
        return Ok(Some(AdmissionFault::MissingObject(object)));
    }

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
        // Admission sets these from today's classes, and rejects a pod that brings other values.
        spec.priority = None;
        spec.preemption_policy = None;
        spec.overhead = None;
    }

    match kube.admit_pod(&successor).await {
        Ok(()) => Ok(None),
        // Both are false alarms. The old pod still counts for the quota. And the copy already has
        // what webhooks add to a new pod, so it may get that twice and be invalid (422).
        Err(KubeError::Api { status, .. })
            if status.code == 422 || status.message.contains("exceeded quota") =>
        {
            Ok(None)
        }
        Err(KubeError::Api { status, .. }) if !matches!(status.code, 429 | 503) => {
            Ok(Some(AdmissionFault::Rejected {
                is_webhook_down: status.message.contains("failed calling webhook"),
                message: status.message.clone(),
            }))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns a missing ConfigMap or Secret that the pod needs. A running pod doesn't notice that one
/// was deleted.
async fn find_missing_object(
    kube: &KubeClient,
    pod: &Pod,
) -> Result<Option<String>, OperationError> {
    let spec = json!(pod.spec);
    let mut needed = BTreeSet::new();
    list_references(&spec, &mut needed);
    // The names become part of a URL, so skip those with other characters. The controller manager
    // recreates the ConfigMap with the CA by itself.
    needed.retain(|(_, name)| *name != "kube-root-ca.crt" && is_object_name(name));

    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    for (resource, name) in needed {
        let path = format!("/api/v1/namespaces/{namespace}/{resource}/{name}");
        if kube.object(&path).await?.is_none() {
            return Ok(Some(format!("{resource}/{name}")));
        }
    }
    Ok(None)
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
