//! Compares what runs on the hosts with the objects of a restored cluster. A restore sets the API
//! back, while sandboxes, their addresses and mounted volumes stay as they are.

pub mod addresses;
pub mod host_pods;
pub mod volumes;

use crate::node;
use crate::workloads::{has_finished, is_terminating, pod_label};
use host_pods::{HostPods, parse_address};
use kopsrun_cluster::kube::{KubeClient, Node, Pod, node_of, pod_is_ready};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Calico writes a pod's addresses here when it gives them out. No kubelet overwrites them.
const CALICO_ADDRESSES: &str = "cni.projectcalico.org/podIPs";

/// The pods of the API, by UID.
pub type PodsByUid = BTreeMap<String, PodRecord>;

/// The fields of a pod that are compared with its host.
#[derive(Debug, Clone, Default)]
pub struct PodRecord {
    /// The pod's `namespace/name`.
    pub label: String,
    pub node: Option<String>,
    pub addresses: BTreeSet<IpAddr>,
    pub is_running: bool,
    pub is_ready: bool,
    pub has_host_network: bool,
    /// True if the kubelet would start the pod again in a new sandbox.
    pub can_restart: bool,
    /// The pod's PersistentVolumeClaims, as `namespace/name`.
    pub claims: Vec<String>,
    /// The names of the volumes in the pod's spec.
    pub volumes: Vec<String>,
}

impl PodRecord {
    pub fn new(pod: &Pod) -> Self {
        let spec = pod.spec.as_ref();
        let status = json!(pod.status);
        let annotations = pod.metadata.annotations.as_ref();
        let addresses: Vec<&str> = match annotations.and_then(|all| all.get(CALICO_ADDRESSES)) {
            Some(list) => list.split(',').collect(),
            None => {
                let entries = status["podIPs"].as_array().into_iter().flatten();
                entries.filter_map(|entry| entry["ip"].as_str()).collect()
            }
        };

        let policy = spec.and_then(|spec| spec.restart_policy.as_deref());
        let volumes = spec
            .into_iter()
            .flat_map(|spec| spec.volumes.iter().flatten());
        Self {
            label: pod_label(pod),
            node: node_of(pod).map(str::to_owned),
            addresses: addresses.into_iter().filter_map(parse_address).collect(),
            is_running: status["phase"] == "Running",
            is_ready: pod_is_ready(pod),
            has_host_network: spec.and_then(|spec| spec.host_network) == Some(true),
            can_restart: policy != Some("Never") && !has_finished(pod) && !is_terminating(pod),
            claims: crate::volumes::list_claims(pod).collect(),
            volumes: volumes.map(|volume| volume.name.clone()).collect(),
        }
    }
}

pub async fn read_pods(kube: &KubeClient) -> Result<PodsByUid, OperationError> {
    let mut pods = PodsByUid::new();
    kube.for_each_pod(None, |pod| {
        let pod = pod.use_for_this_object_only();
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        pods.insert(uid, PodRecord::new(&pod));
    })
    .await?;
    Ok(pods)
}

/// A host that was read, with its Node.
#[derive(Debug, Clone)]
pub struct NodeSandboxes {
    pub host: String,
    /// The host's Node, or `None` if the API has none.
    pub node: Option<Node>,
    pub found: HostPods,
}

impl NodeSandboxes {
    pub fn new(site: &ClusterSite, nodes: &[Node], host: &str, found: HostPods) -> Self {
        Self {
            host: host.to_owned(),
            node: node::find(site, nodes, host).cloned(),
            found,
        }
    }

    pub fn node_name(&self) -> Option<&str> {
        self.node.as_ref().map(node::name)
    }

    fn is_node_of(&self, pod: &PodRecord) -> bool {
        pod.node.is_some() && pod.node.as_deref() == self.node_name()
    }

    /// Returns the pod with this UID, or `None` if the API doesn't have it on this node.
    fn find_pod<'a>(&self, pods: &'a PodsByUid, uid: &str) -> Option<&'a PodRecord> {
        pods.get(uid).filter(|pod| self.is_node_of(pod))
    }
}

#[cfg(test)]
mod tests;
