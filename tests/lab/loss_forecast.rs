//! What `doctor` predicts for the loss of a machine is what happens when it is killed and replaced.
//! Needs root and the lab.
#![allow(clippy::print_stdout, reason = "the table is worth reading")]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, ONE_PLANE, PLANES};
use crate::machines::{FinishedCommand, TestLab};
use crate::workloads::{DATABASE, WANDERER, copies, wait_for_replicas};
use serde_json::{Value, json};

const OWN_SETTING: &str = "/etc/systemd/system/kubelet.service.d/gpu.conf";
const ETCD_KEY: &str = "/etc/kubernetes/pki/etcd/ca.key";

/// Returns the forecast for the host. Panics unless it has this recovery path and this effect.
#[track_caller]
pub fn assert_predicted(lab: &TestLab, host: &str, recovery_path: &str, effect: &str) -> Value {
    let ran = lab.kopsrun(&["doctor", "--output", "json"]);
    let findings: Vec<Value> = serde_json::from_str(&ran.stdout).expect("JSON");
    let is_forecast = |one: &Value| one["what"] == "loss" && one["about"] == host;
    let forecast = findings.into_iter().find(is_forecast);
    let forecast = forecast.unwrap_or_else(|| panic!("no forecast for {host}: {ran}"));

    assert_eq!(forecast["recovery_path"], recovery_path, "{forecast}");
    let effects = forecast["effects"].to_string();
    assert!(effects.contains(effect), "{forecast}");
    forecast
}

/// Puts an empty machine in the host's place, and types the command of the forecast.
fn lose_and_replace(lab: &TestLab, host: &str) -> FinishedCommand {
    lab.run(&["replace", host]);
    lab.kopsrun(&["replace-node", host, "--yes", "--accept-new-host-key", host])
}

fn has_file(lab: &TestLab, host: &str, path: &str) -> bool {
    lab.sh(host, &format!("[ ! -e {path} ] || echo yes")) == "yes"
}

fn assert_small_cluster_works(cluster: &KubeCluster) {
    ClusterCheck::new(cluster, &["node1"], &ONE_PLANE).assert_healthy("the replacement");
}

fn a_plain_worker_loses_nothing(cluster: &KubeCluster) {
    let forecast = assert_predicted(&cluster.0, "node6", "replace-node", "no volume is lost");
    assert_eq!(forecast["lost_data"], json!([]));

    let ran = lose_and_replace(&cluster.0, "node6");
    assert!(!ran.says(0, &[]).text().contains("LOST"), "{ran}");
    assert_small_cluster_works(cluster);
}

fn a_local_volume_is_lost(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.sh("node4", "mkdir /srv/db; echo row >/srv/db/table");
    cluster.apply(DATABASE);
    wait_for_replicas(cluster, "statefulset/db", "1");
    assert_predicted(lab, "node4", "replace-node", "default/data-db-0 is lost");

    lose_and_replace(lab, "node4").says(0, &["LOST", "claim default/data-db-0"]);
    assert!(!has_file(lab, "node4", "/srv/db/table"));
    cluster.kubectl(&["delete", "statefulset/db", "pvc/data-db-0", "pv/db"]);
    assert_small_cluster_works(cluster);
}

fn a_host_path_is_lost(cluster: &KubeCluster) {
    let lab = &cluster.0;
    cluster.apply(WANDERER);
    wait_for_replicas(cluster, "deployment/wanderer", "1");
    let path = "-o=jsonpath={.items[0].spec.nodeName}";
    let host = cluster.kubectl(&["get", "pods", "-l", "app=wanderer", path]);
    lab.sh(&host, "echo note >/srv/notes/first");
    assert_predicted(lab, &host, "replace-node", "hostPath /srv/notes is lost");

    lose_and_replace(lab, &host).says(0, &["LOST", "hostPath /srv/notes"]);
    assert!(!has_file(lab, &host, "/srv/notes/first"));
    cluster.kubectl(&["delete", "deployment/wanderer"]);
    assert_small_cluster_works(cluster);
}

fn a_replicated_volume_keeps_a_copy(cluster: &KubeCluster) {
    let lab = &cluster.0;
    copies::define_resources(cluster);
    copies::write_volume(cluster, Some("node4"), 0);
    assert_predicted(lab, "node5", "replace-node", "shop/db is lost");
    copies::write_volume(cluster, None, 0);
    assert_predicted(lab, "node5", "replace-node", "shop/db keeps 1 of 2");

    lab.write("group_vars/all.yml", "kopsrun_ignored_copies: [shop/bd]");
    lab.kopsrun(&["doctor"])
        .says(2, &["shop/bd", "has no effect"]);
    lose_and_replace(lab, "node5").says(0, &["shop/db", "1 without node5"]);
    lab.write("group_vars/all.yml", "{}");
    assert_small_cluster_works(cluster);
}

fn own_settings_come_back_only_from_a_set(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let plant = format!(
        "mkdir -p $(dirname {OWN_SETTING}); printf '[Service]\\nEnvironment=GPU=1\\n' >{OWN_SETTING}; systemctl daemon-reload"
    );
    lab.sh("node6", &plant);
    assert_predicted(lab, "node6", "none", "its own settings are lost");
    lose_and_replace(lab, "node6").says(0, &[]);
    assert!(!has_file(lab, "node6", OWN_SETTING));

    // This set is older than the setting.
    lab.succeed(&["backup", "create"]);
    lab.sh("node6", &plant);
    let report = lab.kopsrun(&["doctor"]);
    println!("{report}");
    assert!(report.text().contains("run first: backup create"));

    // Another backup doesn't help while it leaves the node out.
    lab.sh("node6", "systemctl stop ssh");
    lab.kopsrun(&["backup", "create", "--drill"])
        .says(2, &["PARTIAL", "was taken, but the backup is incomplete"]);
    lab.sh("node6", "systemctl start ssh");
    let report = lab.kopsrun(&["doctor"]).text();
    assert!(
        report.contains("the last backup failed on this host"),
        "{report}"
    );
    assert!(!report.contains("run first"), "{report}");

    lab.succeed(&["backup", "create"]);
    assert_predicted(lab, "node6", "replace-node", "");
    lose_and_replace(lab, "node6").says(0, &["programs that only node6 had"]);
    assert!(has_file(lab, "node6", OWN_SETTING));
    assert_small_cluster_works(cluster);
}

/// Its API server is a systemd unit, which no backup set can install.
fn the_only_control_plane_node_has_no_recovery_path(lab: &TestLab) {
    assert_predicted(lab, "node1", "none", "no etcd member is left");

    lab.run(&["replace", "node1"]);
    let ran = lab.kopsrun(&["recover", "--yes", "--accept-new-host-key", "node1"]);
    assert_ne!(ran.code, 0, "{ran}");
}

#[test]
#[ignore = "make test-long"]
fn workers_end_as_predicted() {
    let cluster = KubeCluster::with_one_plane("forecast");
    run_case!(a_plain_worker_loses_nothing(&cluster));
    run_case!(a_local_volume_is_lost(&cluster));
    run_case!(a_host_path_is_lost(&cluster));
    run_case!(a_replicated_volume_keeps_a_copy(&cluster));
    run_case!(own_settings_come_back_only_from_a_set(&cluster));
    run_case!(the_only_control_plane_node_has_no_recovery_path(&cluster.0));
}

#[test]
#[ignore = "make test-long"]
fn control_plane_nodes_end_as_predicted() {
    let cluster = KubeCluster::of_kubeadm("forecast-planes", NEW, &NODES[..4]);
    let lab = &cluster.0;
    let assert_cluster_works = || {
        let check = ClusterCheck::new(&cluster, &PLANES, &NODES[..4]);
        check
            .with_known_fault(STORED_LEARNER)
            .assert_healthy("the loss");
    };
    assert_predicted(lab, "node1", "replace-node", "etcd keeps its quorum");
    lose_and_replace(lab, "node1").says(0, &[]);
    assert_cluster_works();

    // Only node3 can issue the certificates of a member.
    for host in ["node1", "node2"] {
        lab.sh(host, &format!("mv {ETCD_KEY} /root/ca.key"));
    }
    let forecast = assert_predicted(lab, "node3", "none", "etcd keeps its quorum");
    let reason = "no usable certificates for node3";
    assert!(
        forecast["message"].to_string().contains(reason),
        "{forecast}"
    );
    lose_and_replace(lab, "node3").says(5, &[reason]);
    for host in ["node1", "node2"] {
        lab.sh(host, &format!("mv /root/ca.key {ETCD_KEY}"));
    }

    // node3 is still empty.
    assert_predicted(lab, "node2", "recover", "etcd loses its quorum");
    lab.run(&["replace", "node2"]);
    lab.succeed(&["recover", "--yes", "--accept-new-host-key", "node2"]);
    assert_cluster_works();
}
