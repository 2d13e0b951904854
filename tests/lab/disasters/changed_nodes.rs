//! The only control-plane node moves to another machine, and a rollback follows added and removed nodes.

use super::{SmallCluster, describe_container, proven_set};
use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::TestLab;
use crate::settings::APPLY;
use crate::settings::encryption::{MARKER, ROTATE, WEBHOOK};
use std::fs;

/// The new machine is in no group. The first run is killed when the old etcd member has left.
#[test]
#[ignore = "make test-long"]
fn the_living_control_plane_node_moves_to_another_machine() {
    let mut cluster = SmallCluster::start("moved", "10.99.0.12");
    cluster.lab.more_empty(&["node2"]);
    let lab = &cluster.lab;
    lab.declare(&["node1"], &["node2", "node4"]);
    let inventory = fs::read_to_string(lab.inventory()).expect("an inventory");
    fs::write(lab.inventory(), inventory.replace("node2: {}, ", "")).expect("written");
    lab.patiently(&["kubectl", "label", "--overwrite", "node/node1", "rack=a"]);

    let replace = ["replace-node", "node1", "--with", "node2", "--yes"];
    lab.kill_after(&replace, "remove-member");
    let ran = lab.kopsrun(&replace);
    eprintln!("{ran}");
    ran.says(0, &["node2 runs the control plane", "add node2 to these"]);

    lab.declare(&["node2"], &["node4"]);
    lab.run(&["rm", "node1"]);
    ClusterCheck::of(lab, &["node2"], &["node2", "node4"])
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("the move of the control plane");

    // The label is newer than the backup set, so the new node has it from the live cluster.
    let labelled = lab.patiently(&["kubectl", "get", "nodes", "-l=rack=a", "-o=name"]);
    assert_eq!(labelled.trim(), "node/node2");
    assert_eq!(describe_container(lab), cluster.container);
    let failures = lab.sh("node4", "systemctl stop ask; awk '$2 != 200' answers");
    assert_eq!(failures, "", "the pod did not answer");

    // The old machine of this command is dead, and the other one is no control-plane node.
    lab.run(&["kill", "node2"]);
    lab.kopsrun(&["replace-node", "node2", "--with", "node4", "--yes"])
        .says(5, &["only control-plane node", "kopsrun recover"]);
}

/// Creates a Secret. Returns a set in which a dead webhook keeps it from being written.
fn take_guarded_set(lab: &TestLab) -> String {
    let literal = format!("--from-literal=a={MARKER}");
    lab.patiently(&["kubectl", "create", "secret", "generic", "pin", &literal]);
    lab.patiently(&["kubectl", "label", "secret/pin", "guarded=true"]);
    let file = lab.write("webhook.yml", WEBHOOK);
    let file = file.to_str().expect("a path");
    lab.patiently(&["kubectl", "apply", "--validate=false", "-f", file]);
    let set = proven_set(lab);
    delete_webhook(lab);
    set
}

fn delete_webhook(lab: &TestLab) {
    lab.patiently(&["kubectl", "delete", "validatingwebhookconfiguration/dead"]);
}

fn has_plain_secret(lab: &TestLab) -> bool {
    let search = format!("grep -rl {MARKER} /var/lib/etcd/member; :");
    !lab.sh("node1", &search).is_empty()
}

fn plain_secrets_are_named_with_a_way_out(lab: &TestLab, set: &str) {
    let ran = lab.kopsrun(&["restore", "etcd", set, "--rollback", "--yes"]);
    eprintln!("{ran}");
    ran.says(0, &["dead.example.org", "PLAIN TEXT", "secrets rotate"]);
    assert!(has_plain_secret(lab));
    let doctor = lab.kopsrun(&["doctor"]);
    assert!(doctor.text().contains("Secrets in plain text"), "{doctor}");

    delete_webhook(lab);
    lab.succeed(&ROTATE);
    assert!(!has_plain_secret(lab));
}

/// The sets are from before the encryption of Secrets. One has the cluster lock, as one that an operation takes does. This lock has no lease, so only the restore can end it.
#[test]
#[ignore = "make test-long"]
fn a_rollback_keeps_the_newest_nodes_and_leaves_no_lock() {
    let mut cluster = SmallCluster::start("rolledback", "10.99.0.11");
    cluster.lab.more_empty(&["node2"]);
    let lab = &cluster.lab;
    lab.sh("node4", "systemctl stop ask");
    lab.patiently(&["kubectl", "delete", "pod/web", "--ignore-not-found"]);

    let guarded_set = take_guarded_set(lab);

    let tokens = ["bootstrap-token-kept00", "bootstrap-token-leaked"];
    let system = "-n=kube-system";
    for name in tokens {
        let kind = "--type=bootstrap.kubernetes.io/token";
        lab.patiently(&["kubectl", "create", "secret", "generic", name, system, kind]);
    }
    lab.etcdctl("node1", &["put", "/kopsrun/lock", "an operation"]);
    let set = proven_set(lab);
    lab.etcdctl("node1", &["del", "/kopsrun/lock"]);
    lab.patiently(&["kubectl", "delete", "secret", tokens[1], system]);
    let variables = "kube_encrypt_secret_data: true";
    lab.write("group_vars/k8s_cluster/encryption.yml", variables);
    lab.succeed(&APPLY);

    // The removed worker is still in the inventory during the restore.
    let both = ["node1", "node2"];
    lab.declare(&both, &["node4"]);
    lab.kopsrun(&["secrets", "status"])
        .says(0, &["node2 has no API server"]);
    lab.succeed(&["add-node", "node2", "--yes"]);
    lab.succeed(&["remove-node", "node4", "--yes"]);
    let config = ["-n=kube-system", "configmap/kubelet-config"];
    let patch = r#"-p={"data":{"newer":"kept"}}"#;
    lab.patiently(&["kubectl", "patch", config[0], config[1], patch]);
    // The second run no longer knows which tokens were valid.
    let rollback = ["restore", "etcd", &set, "--rollback", "--yes"];
    lab.kill_after(&rollback, "node-marks");
    let ran = lab.kopsrun(&rollback);
    eprintln!("{ran}");
    ran.says(0, &["2 members with the same", "are encrypted again"]);
    assert!(!has_plain_secret(lab));

    let field = "-o=jsonpath={.data.newer}";
    let newer = lab.patiently(&["kubectl", "get", config[0], config[1], field]);
    assert_eq!(newer.trim(), "kept");

    let secrets = lab.patiently(&["kubectl", "get", "secrets", system, "-o=name"]);
    assert_eq!(tokens.map(|name| secrets.contains(name)), [true, false]);

    let role = "node-role.kubernetes.io/control-plane";
    let names = "-o=jsonpath={.items[*].metadata.name}";
    for selector in ["kubernetes.io/hostname", role] {
        let nodes = lab.patiently(&["kubectl", "get", "nodes", "-l", selector, names]);
        assert_eq!(nodes.trim(), "node1 node2", "{selector}");
    }
    let taints = |node| lab.patiently(&["kubectl", "get", node, "-o=jsonpath={.spec.taints}"]);
    assert!(taints("node/node1").contains(role));
    assert!(taints("node/node2").contains(role));

    lab.declare(&both, &[]);
    let lock = lab.etcdctl("node1", &["get", "/kopsrun/lock"]);
    assert_eq!(lock.trim(), "");
    let status = lab.kopsrun(&["status"]);
    assert!(!status.text().contains("locked"), "{status}");
    // This asks `doctor` too.
    ClusterCheck::of(lab, &both, &both).assert_healthy("a rollback");
    plain_secrets_are_named_with_a_way_out(lab, &guarded_set);
}
