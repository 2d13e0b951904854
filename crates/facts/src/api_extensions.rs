//! Reads the webhooks and the aggregated APIs, on which the API servers depend.

use crate::settings::{items, to_text};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kopsrun_cluster::kube::{KubeClient, Pod, node_of};
use kopsrun_step_engine::OperationError;
use kube::core::{Selector, SelectorExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

/// Each kind of admission webhook, with the resource that configures it.
const WEBHOOK_KINDS: [(&str, &str); 2] = [
    ("mutating", "mutatingwebhookconfigurations"),
    ("validating", "validatingwebhookconfigurations"),
];
/// The resources that configure admission webhooks.
pub const WEBHOOK_RESOURCES: [&str; 2] = [WEBHOOK_KINDS[0].1, WEBHOOK_KINDS[1].1];
/// The API path below which [`WEBHOOK_RESOURCES`] are.
pub const WEBHOOK_API: &str = "/apis/admissionregistration.k8s.io/v1";

/// The Service of a webhook whose failure policy rejects all requests that it covers.
#[derive(Debug, Serialize, Deserialize)]
pub struct WebhookService {
    /// Either `mutating` or `validating`.
    pub kind: String,
    /// The name of the webhook's configuration.
    pub webhook: String,
    /// The Service's `namespace/name`.
    pub service: String,
    /// True if the Service has a Ready endpoint or is an ExternalName, or if the cluster is too old
    /// to tell.
    pub has_backend: bool,
}

/// An aggregated API that is not available.
#[derive(Debug, Serialize, Deserialize)]
pub struct UnavailableApi {
    pub name: String,
    pub reason: Option<String>,
}

/// Returns all configurations of webhooks, each with its kind.
async fn list_configurations(
    kube: &KubeClient,
) -> Result<Vec<(&'static str, Json)>, OperationError> {
    let mut found = Vec::new();
    for (kind, resource) in WEBHOOK_KINDS {
        let path = format!("{WEBHOOK_API}/{resource}");
        let configurations = kube.objects(&path).await?.use_to_refuse_or_wait();
        found.extend(configurations.into_iter().flatten().map(|one| (kind, one)));
    }
    Ok(found)
}

pub async fn list_webhook_services(
    kube: &KubeClient,
) -> Result<Vec<WebhookService>, OperationError> {
    let mut found = Vec::new();
    for (kind, configuration) in list_configurations(kube).await? {
        let webhook = configuration["metadata"]["name"].as_str();
        for (namespace, name) in list_strict_services(&configuration) {
            found.push(WebhookService {
                kind: kind.to_owned(),
                webhook: webhook.unwrap_or_default().to_owned(),
                service: format!("{namespace}/{name}"),
                has_backend: has_backend(kube, namespace, name).await?,
            });
        }
    }
    Ok(found)
}

/// Returns the namespace and the name of each Service whose failure is not ignored.
fn list_strict_services(configuration: &Json) -> BTreeSet<(&str, &str)> {
    let webhooks = items(&configuration["webhooks"]);
    let strict = webhooks.filter(|webhook| webhook["failurePolicy"] != "Ignore");
    strict
        .filter_map(|webhook| {
            let service = &webhook["clientConfig"]["service"];
            service["namespace"].as_str().zip(service["name"].as_str())
        })
        .collect()
}

/// Returns true if the label selector matches the labels. A missing selector matches all.
pub fn is_selected(selector: &Json, labels: &Json) -> bool {
    let selector: LabelSelector = serde_json::from_value(selector.clone()).unwrap_or_default();
    let labels: BTreeMap<String, String> =
        serde_json::from_value(labels.clone()).unwrap_or_default();
    Selector::try_from(selector).is_ok_and(|selector| selector.matches(&labels))
}

/// Returns true if the webhook rejects the new pods that it selects while it has no backend.
fn is_strict_for_pods(webhook: &Json) -> bool {
    let covers_pods = |rule: &Json| {
        let has_any = |field: &str, values: &[&str]| {
            items(&rule[field])
                .any(|value| value.as_str().is_some_and(|text| values.contains(&text)))
        };
        has_any("operations", &["CREATE", "*"])
            && has_any("apiGroups", &["", "*"])
            && has_any("resources", &["pods", "pods/*", "*", "*/*"])
            && rule["scope"] != "Cluster"
    };
    webhook["failurePolicy"] != "Ignore" && items(&webhook["rules"]).any(covers_pods)
}

/// Returns true if a pod with these labels can't be created while the webhook has no backend. The
/// webhook's `matchConditions` are not evaluated.
pub fn rejects_pod_while_down(webhook: &Json, namespace_labels: &Json, pod_labels: &Json) -> bool {
    is_strict_for_pods(webhook)
        && is_selected(&webhook["namespaceSelector"], namespace_labels)
        && is_selected(&webhook["objectSelector"], pod_labels)
}

/// Returns the webhooks of all configurations.
pub async fn list_webhooks(kube: &KubeClient) -> Result<Vec<Json>, OperationError> {
    let configurations = list_configurations(kube).await?;
    let all = configurations.iter();
    let webhooks = all.flat_map(|(_, configuration)| items(&configuration["webhooks"]));
    Ok(webhooks.cloned().collect())
}

/// Returns the name of a webhook that the pod serves, that no other node serves, and that rejects the
/// pod's successor while it is down. No pod that it covers could start after a drain.
pub async fn find_own_webhook(
    kube: &KubeClient,
    pod: &Pod,
    webhooks: &[Json],
) -> Result<Option<String>, OperationError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    for webhook in webhooks {
        let service = &webhook["clientConfig"]["service"];
        let name = service["name"].as_str().unwrap_or_default();
        // Conditions may exempt its own pods.
        let has_conditions = items(&webhook["matchConditions"]).next().is_some();
        let is_near = service["namespace"] == namespace && is_url_safe(name);
        if !is_near || has_conditions || !is_strict_for_pods(webhook) {
            continue;
        }

        let endpoints = list_ready_endpoints(kube, namespace, name).await?;
        let endpoints = endpoints.unwrap_or_default();
        let is_own = |one: &Json| one["targetRef"]["name"].as_str() == pod.metadata.name.as_deref();
        let is_beside = |one: &Json| one["nodeName"].as_str() == node_of(pod);
        if !endpoints.iter().any(is_own) || !endpoints.iter().all(is_beside) {
            continue;
        }

        let container = kube
            .object(&format!("/api/v1/namespaces/{namespace}"))
            .await?;
        let labels = &container.unwrap_or_default()["metadata"]["labels"];
        if rejects_pod_while_down(webhook, labels, &json!(pod.metadata.labels)) {
            return Ok(Some(to_text(&webhook["name"])));
        }
    }
    Ok(None)
}

/// A webhook's configuration may have any text as a name, which becomes part of a URL.
fn is_url_safe(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

/// Returns `None` for Kubernetes 1.20, which doesn't serve this API version.
async fn list_ready_endpoints(
    kube: &KubeClient,
    namespace: &str,
    service: &str,
) -> Result<Option<Vec<Json>>, OperationError> {
    let path = format!(
        "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?labelSelector=kubernetes.io/service-name={service}"
    );
    let slices = kube.objects(&path).await?.use_to_refuse_or_wait();
    Ok(slices.map(|slices| {
        let endpoints = slices.iter().flat_map(|slice| items(&slice["endpoints"]));
        let ready = endpoints.filter(|one| one["conditions"]["ready"] != false);
        ready.cloned().collect()
    }))
}

async fn has_backend(
    kube: &KubeClient,
    namespace: &str,
    name: &str,
) -> Result<bool, OperationError> {
    if !is_url_safe(namespace) || !is_url_safe(name) {
        return Ok(false);
    }

    let Some(service) = kube
        .object(&format!("/api/v1/namespaces/{namespace}/services/{name}"))
        .await?
    else {
        return Ok(false);
    };
    let endpoints = list_ready_endpoints(kube, namespace, name).await?;
    Ok(
        service["spec"]["type"] == "ExternalName"
            || endpoints.is_none_or(|ready| !ready.is_empty()),
    )
}

pub async fn list_unavailable_apis(
    kube: &KubeClient,
) -> Result<Vec<UnavailableApi>, OperationError> {
    let path = "/apis/apiregistration.k8s.io/v1/apiservices";
    let services = kube.objects(path).await?.use_for_display();
    let read_unavailable = |service: &Json| {
        let condition = items(&service["status"]["conditions"])
            .find(|one| one["type"] == "Available" && one["status"] == "False")?;
        Some(UnavailableApi {
            name: service["metadata"]["name"].as_str()?.to_owned(),
            reason: condition["reason"].as_str().map(str::to_owned),
        })
    };
    let services = services.iter().flatten();
    Ok(services.filter_map(read_unavailable).collect())
}
