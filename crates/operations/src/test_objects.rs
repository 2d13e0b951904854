//! Nodes, pods and volumes that are made up, for the tests of pure rules.

use k8s_openapi::api::core::v1::PersistentVolume;
use kopsrun_cluster::kube::{Node, Pod};
use serde_json::{Value, json};

/// It is Ready, and has 4 GiB.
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

/// A Ready pod of the StatefulSet `app`, with these fields in its spec.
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

/// The spec of a pod that uses the claim `data`.
pub(crate) fn use_claim() -> Value {
    json!({ "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }] })
}

/// It is bound to the claim `data`, and only for nodes with this label.
pub(crate) fn make_volume(mut spec: Value, (key, value): (&str, &str)) -> PersistentVolume {
    let term = json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": [value] }] });
    spec["nodeAffinity"] = json!({ "required": { "nodeSelectorTerms": [term] } });
    spec["claimRef"] = json!({ "namespace": "default", "name": "data" });
    serde_json::from_value(json!({ "metadata": { "name": "pv" }, "spec": spec })).expect("a volume")
}
