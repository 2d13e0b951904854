//! Reads the webhooks and the aggregated APIs, on which the API servers depend.

use crate::settings::items;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_step_engine::OperationError;
use kube::core::{Selector, SelectorExt};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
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

pub async fn list_webhook_services(
    kube: &KubeClient,
) -> Result<Vec<WebhookService>, OperationError> {
    let mut found = Vec::new();
    for (kind, resource) in WEBHOOK_KINDS {
        let path = format!("{WEBHOOK_API}/{resource}");
        let configurations = kube.objects(&path).await?.use_for_display();
        for configuration in configurations.unwrap_or_default() {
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

/// Returns true if a pod with these labels can't be created while the webhook has no backend. The
/// webhook's `matchConditions` are not evaluated.
pub fn rejects_pod_while_down(webhook: &Json, namespace_labels: &Json, pod_labels: &Json) -> bool {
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
    webhook["failurePolicy"] != "Ignore"
        && items(&webhook["rules"]).any(covers_pods)
        && is_selected(&webhook["namespaceSelector"], namespace_labels)
        && is_selected(&webhook["objectSelector"], pod_labels)
}

async fn has_backend(
    kube: &KubeClient,
    namespace: &str,
    name: &str,
) -> Result<bool, OperationError> {
    // Both names become part of a URL, and a webhook's configuration may have any text there.
    if ![namespace, name]
        .iter()
        .all(|word| word.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
    {
        return Ok(false);
    }

    let Some(service) = kube
        .object(&format!("/api/v1/namespaces/{namespace}/services/{name}"))
        .await?
    else {
        return Ok(false);
    };
    let path = format!(
        "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?labelSelector=kubernetes.io/service-name={name}"
    );
    // Kubernetes 1.20 doesn't serve this API version.
    let Some(slices) = kube.objects(&path).await?.use_for_display() else {
        return Ok(true);
    };

    let mut endpoints = slices.iter().flat_map(|slice| items(&slice["endpoints"]));
    Ok(service["spec"]["type"] == "ExternalName"
        || endpoints.any(|one| one["conditions"]["ready"] != false))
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
