//! Takes a pod from its ReplicaSet for a while, so that the ReplicaSet starts its successor.
//!
//! A detached pod keeps every label but [`TEMPLATE_HASH`], so its Services, policies and budgets
//! still select it. The ReplicaSet stays its owner, though not its controller: the pod goes when its
//! Deployment is deleted, and no GitOps tool takes it for a stray object.

use super::list::ListItem;
use super::pod::namespace_and_name;
use super::{KubeClient, KubeError, Tenant, WrittenBy, ignore_missing};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::core::{ResourceExt, Selector};
use serde_json::json;

/// The label by which a Deployment's ReplicaSet selects its pods. Cilium leaves it out of a pod's
/// identity, so a change interrupts no traffic. A label of our own would.
pub const TEMPLATE_HASH: &str = "pod-template-hash";
/// The value of that label on a detached pod.
const DETACHED: &str = "kopsrun-leaving";

/// Returns the ReplicaSet that owns the pod, with the name of its Deployment and its hash.
fn find_replica_set(pod: &Pod) -> Option<(&OwnerReference, &str, &str)> {
    let mut owners = pod.owner_references().iter();
    let owner = owners.find(|owner| owner.kind == "ReplicaSet")?;
    let (deployment, hash) = owner.name.rsplit_once('-')?;
    Some((owner, deployment, hash))
}

/// Returns the name of the Deployment from which the pod is detached, or `None` for any other pod.
pub(super) fn find_former_deployment(pod: &Pod) -> Option<&str> {
    let (_, deployment, _) = find_replica_set(pod)?;
    (pod.labels().get(TEMPLATE_HASH)? == DETACHED).then_some(deployment)
}

pub fn is_detached(pod: &Pod) -> bool {
    find_former_deployment(pod).is_some()
}

impl KubeClient {
    /// Takes a Deployment's pod from its ReplicaSet. The pod keeps running.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A missing pod is no error.
    pub async fn detach_pod(&self, pod: &Pod) -> Result<(), KubeError> {
        self.set_attached(pod, false).await
    }

    /// Gives a detached pod back to its ReplicaSet. If that then has a pod too many, it deletes one
    /// that is not Ready before any other.
    ///
    /// # Errors
    /// As [`Self::detach_pod`].
    pub async fn attach_pod(&self, pod: &Pod) -> Result<(), KubeError> {
        self.set_attached(pod, true).await
    }

    async fn set_attached(&self, pod: &Pod, is_attached: bool) -> Result<(), KubeError> {
        let Some((owner, _, hash)) = find_replica_set(pod) else {
            return Ok(());
        };
        let patch = Patch::Strategic(json!({ "metadata": {
            "uid": pod.metadata.uid,
            "labels": { TEMPLATE_HASH: if is_attached { hash } else { DETACHED } },
            "ownerReferences": [{ "uid": owner.uid, "controller": is_attached }],
        } }));

        let (namespace, name) = namespace_and_name(pod);
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let params = PatchParams::default();
        let what = format!("label the pod {namespace}/{name}");
        ignore_missing(self.call(&what, || api.patch(name, &params, &patch)).await)
    }

    /// Lists the detached pods of all namespaces.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn detached_pods(&self) -> Result<WrittenBy<Tenant, Vec<Pod>>, KubeError> {
        let api: Api<Pod> = Api::all(self.client.clone());
        let params = ListParams::default().labels(&format!("{TEMPLATE_HASH}={DETACHED}"));
        let mut pods = self.call("list pods", || api.list(&params)).await?.items;
        pods.retain(is_detached);
        Ok(WrittenBy::new(pods))
    }

    /// Lists the pods that match the selector, in the namespace of `pod`.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn pods_beside(
        &self,
        pod: &Pod,
        selector: &Selector,
    ) -> Result<WrittenBy<Tenant, Vec<Pod>>, KubeError> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace_and_name(pod).0);
        let params = ListParams::default().labels_from(selector);
        let mut pods = self.call("list pods", || api.list(&params)).await?.items;
        pods.iter_mut().for_each(ListItem::trim);
        Ok(WrittenBy::new(pods))
    }
}
