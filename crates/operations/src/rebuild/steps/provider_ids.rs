//! Takes the provider ID of a lost machine from its node. With that ID, a cloud controller would
//! delete the node, and volumes and load balancers would be given to the lost machine.
//!
//! Kubernetes refuses any change of the ID, so the Node is deleted and created again. A ConfigMap
//! holds it in between, so that an interrupted run loses no label, taint or pod CIDR.

use super::RebuildContext;
use kopsrun_cluster::kube::{ConfigMap, KubeClient};
use kopsrun_facts::settings::merge_over;
use kopsrun_step_engine::OperationError;
use kopsrun_tools::backup::unpacked_set::parse_mapping;
use serde_json::{Value as Json, json};

const NAMESPACE: &str = "kube-system";
/// The ConfigMap with the Node that is being created again.
const SAVED_NODE: &str = "kopsrun-rebuild-node";
const KEY: &str = "node";
const NODES: &str = "/api/v1/nodes";

/// Returns the Node to create in place of `old`.
fn build_successor(old: &Json) -> Json {
    let mut new = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {},
        "spec": old["spec"],
        "status": old["status"],
    });
    for key in ["name", "labels", "annotations", "finalizers"] {
        if let Some(value) = old["metadata"].get(key) {
            new["metadata"][key] = value.clone();
        }
    }
    if let Some(spec) = new["spec"].as_object_mut() {
        spec.remove("providerID");
    }
    new
}

/// Creates the Node `old` again, without its provider ID.
pub(super) async fn remove_provider_id(
    rebuild_context: &RebuildContext,
    kube: &KubeClient,
    old: &Json,
) -> Result<(), OperationError> {
    let mut map = ConfigMap::default();
    map.metadata.namespace = Some(NAMESPACE.to_owned());
    map.metadata.name = Some(SAVED_NODE.to_owned());
    map.data = Some([(KEY.to_owned(), build_successor(old).to_string())].into());
    kube.create_config_map(&map).await?;
    create_saved_node(rebuild_context, kube).await
}

/// Puts the saved Node in place of the old one. Does nothing if none is saved.
pub(super) async fn create_saved_node(
    rebuild_context: &RebuildContext,
    kube: &KubeClient,
) -> Result<(), OperationError> {
    let map = kube.config_map(NAMESPACE, SAVED_NODE).await?;
    let Some(text) = map.and_then(|map| map.data?.remove(KEY)) else {
        return Ok(());
    };
    let saved = parse_mapping(text.as_bytes(), SAVED_NODE)?;
    let name = super::text(&saved["metadata"]["name"]);
    let path = format!("{NODES}/{name}");

    let present = kube.object(&path).await?.unwrap_or_default();
    if present["spec"]["providerID"].is_string() {
        // The controllers that own the finalizers don't run yet.
        let release = |node: &mut Json| node["metadata"]["finalizers"] = json!([]);
        rebuild_context.update_object(kube, &path, &release).await?;
        kube.delete_node(name).await?;
    }

    let create = ["create", "--raw", NODES, "-f", "-"];
    match rebuild_context.kubectl(&create, &saved).await {
        // An earlier run was faster, or the kubelet of the first machine.
        Err(why) if why.message.contains("AlreadyExists") => {
            let labels = &saved["metadata"]["labels"];
            let marks = json!({ "metadata": { "labels": labels }, "spec": saved["spec"] });
            let merge = |node: &mut Json| merge_over(node, &marks);
            rebuild_context.update_object(kube, &path, &merge).await?;
        }
        result => result?,
    }

    let map_path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps/{SAVED_NODE}");
    rebuild_context.delete_object(&map_path).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_loses_only_the_identity_of_its_machine() {
        let new = build_successor(&json!({
            "metadata": { "name": "w1", "uid": "1", "resourceVersion": "7", "labels": { "rack": "a" } },
            "spec": { "providerID": "aws:///i-lost", "podCIDR": "10.5.1.0/24", "unschedulable": true },
        }));

        let metadata = json!({ "name": "w1", "labels": { "rack": "a" } });
        assert_eq!(new["metadata"], metadata);
        let spec = json!({ "podCIDR": "10.5.1.0/24", "unschedulable": true });
        assert_eq!(new["spec"], spec);
    }
}
