//! Made-up nodes, pods, volumes and backup sets for the tests of pure rules.

use k8s_openapi::api::core::v1::PersistentVolume;
use kopsrun_backup::{BackupSet, SetDirectory};
use kopsrun_cluster::kube::{Node, Pod, TEMPLATE_HASH};
use serde_json::{Value, json};

/// Returns a Ready node with 4 GiB of memory.
pub fn make_node(name: &str, spec: Value) -> Node {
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
pub fn make_pod(app: &str, node: &str, mut spec: Value) -> Pod {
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

/// Returns the same pod, but of the Deployment `app`.
pub fn make_replica(app: &str, node: &str, spec: Value) -> Pod {
    let mut pod = make_pod(app, node, spec);
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(TEMPLATE_HASH.to_owned(), "5d4f".to_owned());
    for owner in pod.metadata.owner_references.iter_mut().flatten() {
        "ReplicaSet".clone_into(&mut owner.kind);
        owner.name.push_str("-5d4f");
    }
    pod
}

/// Returns the spec of a pod that uses the claim `data`.
pub fn use_claim() -> Value {
    json!({ "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }] })
}

/// Returns a volume that is bound to the claim `data`, and only for nodes labeled `key=value`.
pub fn make_volume(mut spec: Value, key: &str, value: &str) -> PersistentVolume {
    let term = json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": [value] }] });
    spec["nodeAffinity"] = json!({ "required": { "nodeSelectorTerms": [term] } });
    spec["claimRef"] = json!({ "namespace": "default", "name": "data" });
    serde_json::from_value(json!({ "metadata": { "name": "pv" }, "spec": spec })).expect("a volume")
}

/// Returns the backup set cluster-1, which exists only as a manifest. It has a snapshot, and for
/// each of the control-plane `nodes` an archive with the same files at `paths`.
pub fn make_backup_set(nodes: &[&str], paths: &[&str]) -> BackupSet {
    let make_file = |path: &&str| json!({ "path": path, "kind": "file", "size": 1, "sha256": "aa", "mode": "0600", "owner": "root", "group": "root" });
    let files: Vec<_> = paths.iter().map(make_file).collect();
    let roles = json!({ "control_plane": true, "etcd": true });
    let make_archive = |node: &&str| json!({ "node": node, "roles": roles, "archive": format!("{node}.tar"), "sha256": "aa", "size": 1, "files": files });
    let nodes: Vec<_> = nodes.iter().map(make_archive).collect();

    let snapshot = json!({
        "file": "snapshot.db", "size": 1, "sha256": "aa", "cluster_id": "1", "member_id": "1", "member": "etcd1",
        "etcd_version": "3.5.16", "revision_before": 100, "raft_index": 100, "without_majority": false,
        "summary": { "revision": 100, "pairs": 40, "keys": 40, "hash": "aa", "resources": {} },
    });
    let manifest = json!({
        "version": 1, "set": "cluster-1", "taken": "2026-12-01T10:00:00Z", "paths": [], "nodes": nodes, "snapshot": snapshot,
    });
    BackupSet {
        dir: "/nowhere".into(),
        manifest: serde_json::from_value(manifest).expect("a manifest"),
        directory: SetDirectory::in_state("/nowhere".as_ref()),
    }
}
