//! Lists and evicts pods, and reads their PodDisruptionBudgets (PDBs).

use super::detached_pod::{TEMPLATE_HASH, find_former_deployment};
use super::list::{ListItem, MAX_STREAM_BYTES};
use super::{KubeClient, KubeError, Redact, Tenant, WrittenBy, ignore_missing, none_if_missing};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::{Api, DeleteParams, EvictParams, ListParams, WatchParams};
use kube::core::{ResourceExt, Selector, SelectorExt};
use serde::{Deserialize, Serialize};

/// The API server's answer to an eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EvictionResult {
    /// The pod is terminating, or gone.
    Yes,
    /// A PDB forbids the eviction now.
    NotNow(String),
}

/// The selectors and the `resourceVersion` of a pod list, from which a watch continues.
#[derive(Debug, Clone, Default)]
pub struct PodListVersion {
    params: WatchParams,
    resource_version: String,
}

/// A PodDisruptionBudget.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DisruptionBudget {
    pub metadata: ObjectMeta,
    #[serde(default)]
    pub spec: BudgetSpec,
    #[serde(default)]
    pub status: BudgetStatus,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BudgetSpec {
    pub selector: Option<LabelSelector>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unhealthy_pod_eviction_policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_available: Option<IntOrString>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_unavailable: Option<IntOrString>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BudgetStatus {
    pub disruptions_allowed: i32,
    pub current_healthy: i32,
    pub desired_healthy: i32,
    pub expected_pods: i32,
    /// Kubernetes has only one, `DisruptionAllowed`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<BudgetCondition>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BudgetCondition {
    pub last_transition_time: Option<Time>,
}

impl Redact for DisruptionBudget {
    fn redact(self) -> Self {
        Self {
            metadata: self.metadata.redact(),
            ..self
        }
    }
}

impl ListItem for DisruptionBudget {
    fn trim(&mut self) {
        self.metadata.managed_fields = None;
    }
}

impl DisruptionBudget {
    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    /// Returns true if the PDB allows no disruption, however many replicas there are.
    pub fn is_veto(&self) -> bool {
        let is = |field: &Option<IntOrString>, text: &str| matches!(field, Some(IntOrString::String(value)) if value == text);
        self.spec.max_unavailable == Some(IntOrString::Int(0))
            || is(&self.spec.max_unavailable, "0%")
            || is(&self.spec.min_available, "100%")
    }

    /// Returns true if the PDB needs the number of replicas of each pod's controller.
    pub fn counts_replicas(&self) -> bool {
        !matches!(self.spec.min_available, Some(IntOrString::Int(_)))
    }

    /// Returns whether this PDB selects the pod.
    pub fn guards(&self, pod: &Pod) -> bool {
        self.metadata.namespace == pod.metadata.namespace
            && Selector::try_from(self.spec.selector.clone().unwrap_or_default())
                .is_ok_and(|selector| selector.matches(pod.labels()))
    }
}

impl KubeClient {
    /// Calls `visit` for each pod of a namespace, or of all namespaces if that is `None`. Only one
    /// page of pods is in memory at a time.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. `visit` may have seen some of the pods then.
    pub async fn for_each_pod(
        &self,
        namespace: Option<&str>,
        mut visit: impl FnMut(WrittenBy<Tenant, Pod>),
    ) -> Result<(), KubeError> {
        let visit = |pod| visit(WrittenBy::new(pod));
        let scope = namespace.map(|name| format!("namespaces/{name}/"));
        let path = format!("/api/v1/{}pods", scope.unwrap_or_default());
        self.visit_list("list pods", &path, MAX_STREAM_BYTES, visit)
            .await
    }

    /// Lists the pods of a node, in all namespaces, that match the label selector.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn pods_on(
        &self,
        node: &str,
        selector: &str,
    ) -> Result<WrittenBy<Tenant, Vec<Pod>>, KubeError> {
        Ok(self.pods_with_version(node, selector).await?.0)
    }

    /// Like [`Self::pods_on`], but also returns the version that [`Self::watch_pods`] needs.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn pods_with_version(
        &self,
        node: &str,
        selector: &str,
    ) -> Result<(WrittenBy<Tenant, Vec<Pod>>, PodListVersion), KubeError> {
        let api: Api<Pod> = Api::all(self.client.clone());
        let fields = format!("spec.nodeName={node}");
        let params = ListParams::default().fields(&fields).labels(selector);
        let mut list = self.call("list pods", || api.list(&params)).await?;
        list.items.iter_mut().for_each(ListItem::trim);

        let version = PodListVersion {
            params: WatchParams::default()
                .fields(&fields)
                .labels(selector)
                .disable_bookmarks(),
            resource_version: list.metadata.resource_version.unwrap_or_default(),
        };
        Ok((WrittenBy::new(list.items), version))
    }

    /// Waits until the list may be out of date: one of its pods has changed, a pod was added, or
    /// the watch has failed. A dead connection goes unnoticed, so the caller sets a timeout.
    pub async fn watch_pods(&self, since: &PodListVersion) {
        let api: Api<Pod> = Api::all(self.client.clone());
        if let Ok(events) = api.watch(&since.params, &since.resource_version).await {
            std::pin::pin!(events).next().await;
        }
    }

    /// Sends a pod through admission and stores nothing, as `kubectl create --dry-run=server` does.
    ///
    /// # Errors
    /// No API server answers, or admission rejects the pod.
    pub async fn admit_pod(&self, pod: &Pod) -> Result<(), KubeError> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace_and_name(pod).0);
        let params = kube::api::PostParams {
            dry_run: true,
            field_manager: None,
        };
        let admitted = self.call("create a pod", || api.create(&params, pod));
        admitted.await.map(drop)
    }

    /// Creates a pod. An existing pod with that name counts as success.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn create_pod(&self, pod: &Pod) -> Result<(), KubeError> {
        let (namespace, name) = namespace_and_name(pod);
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let what = format!("create the pod {namespace}/{name}");
        let params = kube::api::PostParams::default();
        super::made_once(self.call(&what, || api.create(&params, pod)).await)
    }

    /// Lists the pods in kube-system that match the label selector.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn system_pods(&self, selector: &str) -> Result<Vec<Pod>, KubeError> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), "kube-system");
        let params = ListParams::default().labels(selector);
        Ok(self.call("list pods", || api.list(&params)).await?.items)
    }

    /// Evicts a pod, if its PDBs allow it. `grace` overrides the pod's grace period, in seconds.
    ///
    /// The request names no version of the policy API, so that each API server (from 1.20 on) reads
    /// it as its own version.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. An eviction that a PDB forbids is no error: see [`EvictionResult`].
    pub async fn evict(&self, pod: &Pod, grace: Option<u32>) -> Result<EvictionResult, KubeError> {
        let (namespace, name) = namespace_and_name(pod);
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let params = EvictParams {
            delete_options: Some(DeleteParams {
                grace_period_seconds: grace,
                preconditions: Some(kube::api::Preconditions {
                    uid: pod.metadata.uid.clone(),
                    resource_version: None,
                }),
                ..DeleteParams::default()
            }),
            ..EvictParams::default()
        };

        let what = format!("evict {namespace}/{name}");
        // A budget's 429 is an answer, and is not repeated like that of a busy API server.
        let ask = || async {
            match api.evict(name, &params).await {
                Err(kube::Error::Api(status))
                    if is_eviction_blocked(status.code, &status.message) =>
                {
                    Ok(Some(status))
                }
                answer => answer.map(|_| None),
            }
        };
        match self.call(&what, ask).await {
            Ok(None) => Ok(EvictionResult::Yes),
            Ok(Some(status)) => {
                let causes = status.details.iter().flat_map(|d| &d.causes);
                let why: Vec<&str> = causes.map(|c| c.message.as_str()).collect();
                Ok(EvictionResult::NotNow(match why.as_slice() {
                    [] => status.message,
                    why => why.join("; "),
                }))
            }
            // The pod is gone, or is being deleted with its namespace.
            Err(KubeError::Api { status, .. })
                if status.code == 404
                    || status.code == 403 && status.message.contains("being terminated") =>
            {
                Ok(EvictionResult::Yes)
            }
            Err(error) => Err(error),
        }
    }

    /// Force-deletes a pod, without its kubelet and without asking a PDB. Use it only for machines that are powered off, and for kopsrun's
    /// own pods.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A missing pod is no error.
    pub async fn force_delete_pod(&self, pod: &Pod) -> Result<(), KubeError> {
        self.delete_pod_within(pod, Some(0)).await
    }

    /// Deletes a pod with its grace period, without asking a PDB.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A missing pod is no error.
    pub async fn delete_pod(&self, pod: &Pod) -> Result<(), KubeError> {
        self.delete_pod_within(pod, None).await
    }

    /// Like [`Self::delete_pod`]. `grace` overrides the pod's grace period, in seconds.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A missing pod is no error.
    pub async fn delete_pod_within(&self, pod: &Pod, grace: Option<u32>) -> Result<(), KubeError> {
        let (namespace, name) = namespace_and_name(pod);
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let params = DeleteParams {
            grace_period_seconds: grace,
            preconditions: Some(kube::api::Preconditions {
                uid: pod.metadata.uid.clone(),
                resource_version: None,
            }),
            ..DeleteParams::default()
        };

        let what = format!("delete the pod {namespace}/{name}");
        match self.call(&what, || api.delete(name, &params)).await {
            // A new pod has the name by now, such as a StatefulSet's pod on another node.
            Err(KubeError::Api { status, .. }) if status.code == 409 => Ok(()),
            result => ignore_missing(result),
        }
    }

    /// Lists all PDBs of the cluster, from `policy/v1` since 1.21 and from `policy/v1beta1` before.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. It also fails if a PDB can't be parsed.
    pub async fn budgets(&self) -> Result<WrittenBy<Tenant, Vec<DisruptionBudget>>, KubeError> {
        for version in ["v1", "v1beta1"] {
            let path = format!("/apis/policy/{version}/poddisruptionbudgets");
            let all = self.list("read the poddisruptionbudgets", &path).await;
            if let Some(all) = none_if_missing(all)? {
                return Ok(WrittenBy::new(all));
            }
        }
        Ok(WrittenBy::new(Vec::new()))
    }
}

/// Returns true if the pod is Ready: its containers run and their probes succeed.
pub fn pod_is_ready(pod: &Pod) -> bool {
    let conditions = pod
        .status
        .iter()
        .flat_map(|s| s.conditions.iter().flatten());
    let mut ready = conditions.filter(|c| c.type_ == "Ready");
    ready.any(|c| c.status == "True")
}

/// Returns true if this answer means "not now". 429 means that a PDB forbids the eviction, and 409
/// that the pod has just changed. A pod with two PDBs gives 500. A webhook may deny with any code,
/// as Strimzi's Drain Cleaner does while it moves the pod itself.
fn is_eviction_blocked(code: u16, message: &str) -> bool {
    matches!(code, 409 | 429) && !super::error::is_shutting_down(message)
        || code == 500 && message.contains("PodDisruptionBudget")
        || message.starts_with("admission webhook ") && message.contains("denied the request")
}

pub(super) fn namespace_and_name(pod: &Pod) -> (&str, &str) {
    let meta = &pod.metadata;
    (
        meta.namespace.as_deref().unwrap_or("default"),
        meta.name.as_deref().unwrap_or_default(),
    )
}

/// Returns the node that the pod is bound to, or `None` if it isn't scheduled.
pub fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// Returns the kind and name of the controller that would recreate the pod. For a Deployment's ReplicaSet, that is the Deployment.
/// A detached pod still belongs to its Deployment.
pub fn controller(pod: &Pod) -> Option<(String, String)> {
    if let Some(name) = find_former_deployment(pod) {
        return Some(("Deployment".to_owned(), name.to_owned()));
    }
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let owner = owners.find(|owner| owner.controller == Some(true))?;
    let labels = pod.metadata.labels.as_ref();
    let hash = labels.and_then(|labels| labels.get(TEMPLATE_HASH));
    let deployment = hash.and_then(|hash| owner.name.strip_suffix(&format!("-{hash}")));
    Some(match deployment {
        Some(name) if owner.kind == "ReplicaSet" => ("Deployment".to_owned(), name.to_owned()),
        _ => (owner.kind.clone(), owner.name.clone()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{Method, Request, Response};
    use kube::Client;
    use kube::client::Body;
    use std::convert::Infallible;

    #[test]
    fn a_webhooks_denial_is_asked_again() {
        let denial = r#"admission webhook "drain.example.com" denied the request: not yet"#;
        assert!(is_eviction_blocked(500, denial));
        assert!(is_eviction_blocked(400, denial));
        assert!(!is_eviction_blocked(403, "pods is forbidden"));
    }

    /// The server is a stand-in for one whose cache still fills.
    #[tokio::test]
    async fn a_list_is_asked_again_while_the_server_is_busy() {
        let mut tries = 0;
        let server = tower::service_fn(move |_: Request<Body>| {
            tries += 1;
            let (code, body) = if tries < 4 {
                (
                    429,
                    r#"{"kind": "Status", "status": "Failure", "code": 429, "message": "storage is (re)initializing"}"#,
                )
            } else {
                (200, r#"{"kind": "PodList", "metadata": {}, "items": []}"#)
            };
            let answer = Response::builder()
                .status(code)
                .body(Body::from(body.as_bytes().to_vec()));
            std::future::ready(answer)
        });
        let kube = KubeClient {
            client: Client::new(server, "default"),
            ..KubeClient::without_server()
        };

        let pods = kube.pods_on("node1", "").await.expect("an answer");

        assert!(pods.use_to_refuse_or_wait().is_empty());
    }

    /// KubeKey drains with `--disable-eviction`, which deletes pods without regard to their PDBs.
    #[tokio::test]
    async fn kubekey_deletes_pods_past_their_budgets() {
        let server = tower::service_fn(|request: Request<Body>| async move {
            let path = "/api/v1/namespaces/shop/pods/web-1/eviction";
            let evicts = (request.method(), request.uri().path()) == (&Method::POST, path);
            let status = serde_json::json!({
                "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "TooManyRequests",
                "message": "Cannot evict pod", "code": if evicts { 429 } else { 400 },
                "details": { "causes": [{ "message": "The disruption budget web needs 2 healthy pods" }] },
            });
            let answer = Response::builder().status(if evicts { 429 } else { 400 });
            Ok::<_, Infallible>(
                answer
                    .body(Body::from(status.to_string().into_bytes()))
                    .expect("an answer"),
            )
        });

        let kube = KubeClient {
            client: Client::new(server, "default"),
            ..KubeClient::without_server()
        };

        let pod =
            serde_json::json!({ "metadata": { "name": "web-1", "namespace": "shop", "uid": "1" } });
        let pod: Pod = serde_json::from_value(pod).expect("a pod");
        let EvictionResult::NotNow(why) = kube.evict(&pod, None).await.expect("an answer") else {
            panic!("a budget forbids it");
        };
        assert!(why.contains("needs 2 healthy pods"), "{why}");
    }
}
