//! Reads nodes, cordons them, and changes their labels and taints.

use super::{KubeClient, KubeError, Kubelet, Tenant, WrittenBy, ignore_missing};
use k8s_openapi::api::core::v1::{Node, NodeAddress, NodeCondition, NodeStatus, NodeSystemInfo};
use k8s_openapi::api::storage::v1::CSINode;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

/// The field manager that the API server records for kopsrun's changes.
pub(super) const MANAGER: &str = "kopsrun";
/// The annotation that says who cordoned the node, and why.
pub const CORDON: &str = "kopsrun.io/cordoned";
/// The API path of the Leases that the kubelets renew.
pub const NODE_LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

/// A taint as people write it: `key=value:NoSchedule`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTaint {
    pub key: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
    pub effect: String,
}

impl fmt::Display for NodeTaint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let equals = if self.value.is_empty() { "" } else { "=" };
        write!(f, "{}{equals}{}:{}", self.key, self.value, self.effect)
    }
}

/// The origin of a cordon: who cordoned the node, and since when, if that is known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCordon {
    pub by: String,
    pub since: Option<String>,
    /// True if kopsrun cordoned the node.
    pub ours: bool,
}

impl fmt::Display for NodeCordon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.since {
            Some(since) => write!(f, "{} since {since}", self.by),
            None => f.write_str(&self.by),
        }
    }
}

impl KubeClient {
    /// Lists all nodes without their largest fields: the images, the capacity and, unless the node
    /// is cordoned, the managed fields.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn nodes(&self) -> Result<Vec<Node>, KubeError> {
        self.list("list the nodes", "/api/v1/nodes").await
    }

    /// Like [`Self::nodes`], but lists only the cordoned nodes. The API server filters them.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn cordoned_nodes(&self) -> Result<Vec<Node>, KubeError> {
        let path = "/api/v1/nodes?fieldSelector=spec.unschedulable%3Dtrue";
        self.list("list the cordoned nodes", path).await
    }

    /// Returns the names of the nodes that match a label selector, as for `kubectl --selector`.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn nodes_by_selector(&self, selector: &str) -> Result<Vec<String>, KubeError> {
        let api: Api<Node> = Api::all(self.client.clone());
        let params = ListParams::default().labels(selector);
        let what = format!("list the nodes with {selector}");
        let list = self.call(&what, || api.list_metadata(&params)).await?;
        let names = list.items.into_iter().filter_map(|node| node.metadata.name);
        Ok(names.collect())
    }

    /// Reads a node. Returns `None` if it doesn't exist.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn node(&self, name: &str) -> Result<Option<Node>, KubeError> {
        let api: Api<Node> = Api::all(self.client.clone());
        let what = format!("read the node {name}");
        self.call(&what, || api.get_opt(name)).await
    }

    /// Cordons the node, and records `by` in an annotation.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn cordon(&self, node: &str, by: &str) -> Result<(), KubeError> {
        let note = json!({ "metadata": { "annotations": { CORDON: by } }, "spec": { "unschedulable": true } });
        self.patch_node(&format!("cordon {node}"), node, note).await
    }

    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn uncordon(&self, node: &str) -> Result<(), KubeError> {
        let note = json!({ "metadata": { "annotations": { CORDON: null } }, "spec": { "unschedulable": null } });
        self.patch_node(&format!("uncordon {node}"), node, note)
            .await
    }

    /// Sets labels, and removes those whose value is `None`.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn label(
        &self,
        node: &str,
        labels: &BTreeMap<String, Option<String>>,
    ) -> Result<(), KubeError> {
        let patch = json!({ "metadata": { "labels": labels } });
        self.patch_node(&format!("label {node}"), node, patch).await
    }

    /// Sets or removes an annotation that no other program changes. Use [`Self::annotate`] for one that has
    /// several writers.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn set_annotation(
        &self,
        node: &str,
        key: &str,
        value: Option<&str>,
    ) -> Result<(), KubeError> {
        let patch = json!({ "metadata": { "annotations": { key: value } } });
        let what = format!("annotate {node}");
        self.patch_node(&what, node, patch).await
    }

    /// Gives the node exactly these taints, if it is unchanged since it was read.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. It also fails if the node has changed since it was read.
    pub async fn taint(&self, node: &Node, taints: &[NodeTaint]) -> Result<(), KubeError> {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let patch = json!({
            "metadata": { "resourceVersion": node.metadata.resource_version },
            "spec": { "taints": taints },
        });
        self.patch_node(&format!("taint {name}"), name, patch).await
    }

    async fn patch_node(&self, what: &str, node: &str, patch: Value) -> Result<(), KubeError> {
        let api: Api<Node> = Api::all(self.client.clone());
        let params = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let patch = Patch::Merge(patch);
        let patched = self.call(what, || api.patch(node, &params, &patch));
        patched.await.map(drop)
    }

    /// Deletes the Node object.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A missing node is no error.
    pub async fn delete_node(&self, node: &str) -> Result<(), KubeError> {
        let api: Api<Node> = Api::all(self.client.clone());
        let what = format!("delete the node {node}");
        let params = DeleteParams::default();
        ignore_missing(self.call(&what, || api.delete(node, &params)).await)
    }

    /// Lists the volumes that have a VolumeAttachment for the node. A volume is free only when that object is gone.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn attached_volumes(&self, node: &str) -> Result<Vec<String>, KubeError> {
        Ok(self
            .list_attachments()
            .await?
            .remove(node)
            .unwrap_or_default())
    }

    /// Returns the names of the volumes that have a VolumeAttachment, by node. The API server can't
    /// select them by node.
    pub async fn list_attachments(&self) -> Result<BTreeMap<String, Vec<String>>, KubeError> {
        let path = "/apis/storage.k8s.io/v1/volumeattachments";
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        let keep = |attachment: WrittenBy<Tenant, Value>| {
            let attachment = attachment.trust_as_admin_written();
            let node = attachment["spec"]["nodeName"].as_str().unwrap_or_default();
            let volume = attachment["spec"]["source"]["persistentVolumeName"].as_str();
            let name = volume.or(attachment["metadata"]["name"].as_str());
            let volumes = by_node.entry(node.to_owned()).or_default();
            volumes.push(name.unwrap_or_default().to_owned());
        };
        self.for_each_object(path, keep).await?;
        Ok(by_node)
    }

    /// Returns when the kubelet last renewed its lease. The node's status is no newer than that.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn heartbeat(&self, node: &str) -> Result<Option<String>, KubeError> {
        let renewed = self.lease_renewal("kube-node-lease", node).await?;
        Ok(renewed.map(|time| time.to_string()))
    }

    /// Returns the names of the CSI drivers that are registered on the node.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn drivers(&self, node: &str) -> Result<Vec<String>, KubeError> {
        let api: Api<CSINode> = Api::all(self.client.clone());
        let what = format!("read the CSI drivers of {node}");
        let csi_node = self.call(&what, || api.get_opt(node)).await?;
        let drivers = csi_node.into_iter().flat_map(|node| node.spec.drivers);
        Ok(drivers.map(|driver| driver.name).collect())
    }
}

static NO_ENTRIES: BTreeMap<String, String> = BTreeMap::new();

/// Returns the node's labels. Only an administrator can write those that begin with
/// `node-role.kubernetes.io/`.
pub fn labels(node: &Node) -> WrittenBy<Kubelet, &BTreeMap<String, String>> {
    WrittenBy::new(node.metadata.labels.as_ref().unwrap_or(&NO_ENTRIES))
}

pub fn annotations(node: &Node) -> WrittenBy<Kubelet, &BTreeMap<String, String>> {
    WrittenBy::new(node.metadata.annotations.as_ref().unwrap_or(&NO_ENTRIES))
}

/// Returns the node's provider ID. A kubelet can set it once, if nobody else has.
pub fn provider_id(node: &Node) -> WrittenBy<Kubelet, Option<&str>> {
    WrittenBy::new(
        node.spec
            .as_ref()
            .and_then(|spec| spec.provider_id.as_deref()),
    )
}

pub fn addresses(node: &Node) -> WrittenBy<Kubelet, &[NodeAddress]> {
    read_status(node, |status| status.addresses.as_deref()).map(Option::unwrap_or_default)
}

pub fn conditions(node: &Node) -> WrittenBy<Kubelet, &[NodeCondition]> {
    read_status(node, |status| status.conditions.as_deref()).map(Option::unwrap_or_default)
}

pub fn allocatable(node: &Node) -> WrittenBy<Kubelet, Option<&BTreeMap<String, Quantity>>> {
    read_status(node, |status| status.allocatable.as_ref())
}

pub fn system_info(node: &Node) -> WrittenBy<Kubelet, Option<&NodeSystemInfo>> {
    read_status(node, |status| status.node_info.as_ref())
}

fn read_status<'a, T>(
    node: &'a Node,
    field: impl FnOnce(&'a NodeStatus) -> Option<T>,
) -> WrittenBy<Kubelet, Option<T>> {
    WrittenBy::new(node.status.as_ref().and_then(field))
}

/// Returns the version of the node's kubelet, like `v1.34.2`.
pub fn kubelet_version(node: &Node) -> WrittenBy<Kubelet, &str> {
    system_info(node).map(|info| info.map_or("", |info| info.kubelet_version.as_str()))
}

/// Returns the id (`/etc/machine-id`) of the machine that the node was last seen on, or `None` if
/// the kubelet has reported none.
pub fn machine_id(node: &Node) -> WrittenBy<Kubelet, Option<&str>> {
    system_info(node).map(|info| Some(info?.machine_id.as_str()).filter(|id| !id.is_empty()))
}

/// Returns true if the node was last seen on the machine with this id, or reports no machine id.
pub fn is_on(node: &Node, machine: &str) -> bool {
    machine_id(node)
        .use_with_cross_check()
        .is_none_or(|id| id == machine)
}

/// Returns the node's taints. Only an administrator can change them.
pub fn taints(node: &Node) -> Vec<NodeTaint> {
    let spec = node.spec.as_ref();
    let taints = spec.and_then(|s| s.taints.as_deref()).unwrap_or_default();
    let convert = |taint: &k8s_openapi::api::core::v1::Taint| NodeTaint {
        key: taint.key.clone(),
        value: taint.value.clone().unwrap_or_default(),
        effect: taint.effect.clone(),
    };
    taints.iter().map(convert).collect()
}

/// Returns the status of the node's Ready condition: `True`, `False`, or `Unknown` if its kubelet doesn't report.
pub fn ready(node: &Node) -> &str {
    conditions(node)
        .use_for_this_node_only()
        .iter()
        .find(|c| c.type_ == "Ready")
        .map_or("Unknown", |c| c.status.as_str())
}

pub fn is_ready(node: &Node) -> bool {
    ready(node) == "True"
}

/// Returns true if Kubernetes has had no report from the node's kubelet for a while.
pub fn is_unreachable(node: &Node) -> bool {
    ready(node) == "Unknown"
}

/// Returns who cordoned the node, or `None` if it is schedulable.
pub fn cordoned_by(node: &Node) -> Option<NodeCordon> {
    if node.spec.as_ref()?.unschedulable != Some(true) {
        return None;
    }

    let entry = cordon_entry(node);
    let manager = entry.and_then(|entry| entry.manager.clone());
    let since = cordoned_at(node).map(|time| time.strftime("%F %T UTC").to_string());
    let note = annotations(node).use_for_this_node_only().get(CORDON);
    let ours = note.is_some() && manager.as_deref().is_none_or(|m| m == MANAGER);
    let by = match (note, manager) {
        (Some(note), _) if ours => note.clone(),
        (_, Some(manager)) => manager,
        _ => "somebody".to_owned(),
    };
    Some(NodeCordon { by, since, ours })
}

/// Returns when the node was cordoned, by the API server's clock, in whole seconds. Returns `None`
/// if the node is schedulable or the time is unknown.
pub fn cordoned_at(node: &Node) -> Option<jiff::Timestamp> {
    if node.spec.as_ref()?.unschedulable != Some(true) {
        return None;
    }
    Some(cordon_entry(node)?.time.as_ref()?.0)
}

/// Returns the newest entry of the managed fields that covers `spec.unschedulable`.
fn cordon_entry(node: &Node) -> Option<&ManagedFieldsEntry> {
    // The API server notes for each field who set it, and when.
    let managers = node.metadata.managed_fields.iter().flatten();
    managers
        .filter(|entry| {
            let fields = entry.fields_v1.as_ref().map(|f| &f.0);
            fields.is_some_and(|f| f.pointer("/f:spec/f:unschedulable").is_some())
        })
        .max_by_key(|entry| entry.time.as_ref().map(|t| t.0))
}
