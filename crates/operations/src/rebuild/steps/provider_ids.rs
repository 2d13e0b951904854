//! Takes the provider ID of a lost machine from its node. With that ID, a cloud controller would
//! delete the node, and volumes and load balancers would be given to the lost machine.
//!
//! Kubernetes refuses any change of the ID, so the Node is deleted and created again. A ConfigMap
//! holds it in between, so that an interrupted run loses no label, taint or pod CIDR.

use super::RebuildContext;
use jiff::Timestamp;
use kopsrun_cluster::kube::{ConfigMap, KubeClient, Node};
use kopsrun_facts::settings::{items, merge_over};
use kopsrun_step_engine::OperationError;
use kopsrun_tools::backup::unpacked_set::parse_mapping;
use serde_json::{Value as Json, json};

const NAMESPACE: &str = "kube-system";
/// The ConfigMap with the Node that is being created again.
const SAVED_NODE: &str = "kopsrun-rebuild-node";
const KEY: &str = "node";
const NODES: &str = "/api/v1/nodes";
/// A cloud controller gives an ID only to a node with this taint. A kubelet adds it only to a Node
/// that it creates itself.
const UNINITIALIZED_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";

/// Returns true if the Node was created on data that is restored from a set of this time. Its
/// provider ID is then that of a new machine.
pub(super) fn is_created_since(node: &Node, taken: Timestamp) -> bool {
    let created = node.metadata.creation_timestamp.as_ref();
    created.is_some_and(|created| created.0 > taken)
}

/// Returns true if the new kubelet of the node has `--cloud-provider=external`.
pub(super) fn has_cloud_controller(rebuild_context: &RebuildContext, name: &str) -> bool {
    let hosts = rebuild_context.kubelet_flags.iter();
    let own = hosts.filter(|(host, _)| host.eq_ignore_ascii_case(name));
    own.flat_map(|(_, flags)| flags)
        .any(|flag| flag.0 == "cloud-provider" && flag.1 == "external")
}

/// Returns the Node to create in place of `old`.
fn build_successor(old: &Json, has_cloud_controller: bool) -> Json {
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

    if has_cloud_controller {
        let mut taints: Vec<Json> = items(&old["spec"]["taints"]).cloned().collect();
        taints.retain(|taint| taint["key"] != UNINITIALIZED_TAINT);
        taints.push(json!({ "key": UNINITIALIZED_TAINT, "value": "true", "effect": "NoSchedule" }));
        new["spec"]["taints"] = taints.into();
    }
    new
}

/// Creates the Node `old` again, without its provider ID.
pub(super) async fn remove_provider_id(
    rebuild_context: &RebuildContext,
    kube: &KubeClient,
    old: &Json,
) -> Result<(), OperationError> {
    let name = super::text(&old["metadata"]["name"]);
    let successor = build_successor(old, has_cloud_controller(rebuild_context, name));

    let mut map = ConfigMap::default();
    map.metadata.namespace = Some(NAMESPACE.to_owned());
    map.metadata.name = Some(SAVED_NODE.to_owned());
    map.data = Some([(KEY.to_owned(), successor.to_string())].into());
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
        let old = json!({
            "metadata": { "name": "w1", "uid": "1", "resourceVersion": "7", "labels": { "rack": "a" } },
            "spec": { "providerID": "aws:///i-lost", "podCIDR": "10.5.1.0/24", "unschedulable": true },
        });
        let new = build_successor(&old, false);

        let metadata = json!({ "name": "w1", "labels": { "rack": "a" } });
        assert_eq!(new["metadata"], metadata);
        let spec = json!({ "podCIDR": "10.5.1.0/24", "unschedulable": true });
        assert_eq!(new["spec"], spec);

        let taints = build_successor(&old, true)["spec"]["taints"].take();
        assert_eq!(taints[0]["key"], UNINITIALIZED_TAINT);
    }

    #[test]
    fn a_node_that_a_new_machine_has_registered_keeps_its_id() {
        let node = json!({ "metadata": { "creationTimestamp": "2026-12-02T00:00:00Z" } });
        let node: Node = serde_json::from_value(node).expect("a node");
        let is_new = |taken: &str| is_created_since(&node, taken.parse().expect("a time"));

        assert!(is_new("2026-12-01T00:00:00Z"));
        assert!(!is_new("2026-12-03T00:00:00Z"));
    }
}
