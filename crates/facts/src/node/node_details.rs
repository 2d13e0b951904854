//! Reads all that the cluster knows about the labels, annotations and taints of one node.

use super::{HEALING_CONFIG_MAP, HEALING_KEY, name};
use crate::settings::items;
use kopsrun_cluster::kube::{KubeClient, Node, Redacted};
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value as Json;

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeDetails {
    /// The node with its managed fields and the values of its annotations, which a list of nodes
    /// lacks. A recording has it redacted.
    #[serde(serialize_with = "record_node")]
    pub node: Node,
    /// The labels by which the node's storage drivers locate it.
    pub topology_keys: Vec<String>,
    /// The result of [`find_healing_taint`].
    pub healing_taint: Option<String>,
}

fn record_node<S: Serializer>(node: &Node, record: S) -> Result<S::Ok, S::Error> {
    let mut nodes = Redacted::new(vec![node.clone()]);
    nodes.hide_cordon_authors();
    nodes[0].serialize(record)
}

impl NodeDetails {
    /// Reads the node `listed` again. If it has just been deleted, `listed` stands for it.
    pub async fn read(kube: &KubeClient, listed: Node) -> Result<Self, OperationError> {
        let path = format!("/apis/storage.k8s.io/v1/csinodes/{}", name(&listed));
        // Trust only kube-system: a tenant may be able to write in another namespace.
        let healing = kube.config_map("kube-system", HEALING_CONFIG_MAP);
        let (whole, storage, healing) =
            tokio::try_join!(kube.node(name(&listed)), kube.object(&path), healing)?;
        let healing: Option<Json> =
            healing.and_then(|map| serde_json::from_str(map.data?.get(HEALING_KEY)?).ok());

        let node = whole.unwrap_or(listed);
        let storage = storage.unwrap_or_default();
        let drivers = items(&storage["spec"]["drivers"]);
        let keys = drivers.flat_map(|driver| items(&driver["topologyKeys"]));
        Ok(Self {
            topology_keys: keys.filter_map(Json::as_str).map(str::to_owned).collect(),
            healing_taint: find_healing_taint(&node, &healing.unwrap_or_default()),
            node,
        })
    }
}

/// Returns the taint with which healing has isolated the node, as `key=value:Effect` or
/// `key:Effect`. The managed fields name no writer for a single taint, but healing records its own
/// in the incident.
pub fn find_healing_taint(node: &Node, healing: &Json) -> Option<String> {
    let incident = &healing["slots"][name(node)]["incident"];
    if incident["uid"].as_str() != node.metadata.uid.as_deref() {
        return None;
    }
    Some(
        incident["record"]["ours"]["taint"]
            .as_str()?
            .replace("=:", ":"),
    )
}
