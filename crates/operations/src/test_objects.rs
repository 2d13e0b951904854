//! Made-up nodes, pods and volumes for the tests of pure rules.

use k8s_openapi::api::core::v1::PersistentVolume;
use kopsrun_cluster::kube::{Node, Pod};
use serde_json::{Value, json};

/// Returns a Ready node with 4 GiB of memory.
pub(crate) fn make_node(name: &str, spec: Value) -> Node {
    let node = json!({
        "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": name } },
        "spec": spec,
        "status": {
            "allocatable": { "cpu": "2", "memory": "4Gi", "pods": "9" },
            "conditions": [{ "type": "Ready", "status": "True" }],
        },
    });
    serde_json::from_value(node).expect("a node")
}

/// Returns a Ready pod of the StatefulSet `app`, with the fields of `spec`.
pub(crate) fn make_pod(app: &str, node: &str, mut spec: Value) -> Pod {
    spec["nodeName"] = node.into();
    if spec["containers"].is_null() {
        spec["containers"] = json!([{ "name": app }]);
    }
    let owner = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": app, "uid": app, "controller": true });
    let pod = json!({
        "metadata": { "name": format!("{app}-{node}"), "namespace": "default", "labels": { "app": app }, "ownerReferences": [owner] },
        "spec": spec,
        "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
    });
    serde_json::from_value(pod).expect("a pod")
}

/// Returns the spec of a pod that uses the claim `data`.
pub(crate) fn use_claim() -> Value {
    json!({ "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }] })
}

/// Returns a volume that is bound to the claim `data`, and only for nodes labeled `key=value`.
pub(crate) fn make_volume(mut spec: Value, key: &str, value: &str) -> PersistentVolume {
    let term = json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": [value] }] });
    spec["nodeAffinity"] = json!({ "required": { "nodeSelectorTerms": [term] } });
    spec["claimRef"] = json!({ "namespace": "default", "name": "data" });
    serde_json::from_value(json!({ "metadata": { "name": "pv" }, "spec": spec })).expect("a volume")
}
