//! Clusters whose pods have no other node: one of a single node, and one whose only worker is under pressure.

use super::run;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, OLD};

const QUICKLY: &str = "--yes --soak=0 --skip-check=backup --skip-check=trial-start";
const PIN: &str = r"printf 'Package: kubelet kubeadm kubectl\nPin: version 1.33.*\nPin-Priority: 1000\n' >/etc/apt/preferences.d/kubernetes
apt-mark unhold kubelet kubeadm kubectl";
const BUDGETED: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: registry.k8s.io/pause:3.10.1}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
";

fn start_cluster(name: &str, hosts: &[&str]) -> KubeCluster {
    KubeCluster::of_lab(TestLab::with(name, &format!("packages-{OLD}"), hosts))
}

fn list_ready_pods(cluster: &KubeCluster) -> String {
    cluster.kubectl(&["rollout", "status", "deployment/web"]);
    cluster.kubectl(&["get", "pods", "-l=app=web", "-o=name"])
}

#[test]
#[ignore = "make test-long"]
fn the_only_node_keeps_its_pods_as_long_as_it_can() {
    let cluster = start_cluster("onenode", &["node1"]);
    let lab = &cluster.0;
    let taint = "node-role.kubernetes.io/control-plane";
    cluster.kubectl(&[
        "taint",
        "node",
        "node1",
        "--overwrite",
        &format!("{taint}:NoSchedule"),
    ]);
    cluster.kubectl(&["taint", "node", "node1", &format!("{taint}-")]);
    cluster.apply(BUDGETED);
    let before = list_ready_pods(&cluster);
    lab.sh("node1", PIN);

    run(&cluster, &format!("upgrade --to {NEW} {QUICKLY}"))
        .says(0, &["DOWNTIME: node1 is the only node"]);
    assert_eq!(cluster.kubelets(), NEW);
    let after = list_ready_pods(&cluster);
    assert!(after.lines().all(|pod| !before.contains(pod)), "{after}");
    let by_apt = lab.sh("node1", "apt-get -s upgrade");
    assert!(!by_apt.contains("Inst kube"), "{by_apt}");

    lab.sh(
        "node1",
        concat!("kernel=false\n", include_str!("../patch/updates.sh")),
    );
    run(&cluster, "patch --yes --soak=0 --skip-check=backup").says(0, &["1 node patched"]);
    assert_eq!(list_ready_pods(&cluster), after, "no reboot, so no drain");
}

#[test]
#[ignore = "make test-long"]
fn an_upgrade_needs_no_worker_for_kubeadms_job() {
    let cluster = start_cluster("pressure", &["node1", "node4"]);
    let lab = &cluster.0;
    let upgrade = format!("upgrade --to {NEW} {QUICKLY}");
    cluster.apply(BUDGETED);
    list_ready_pods(&cluster);
    run(&cluster, &upgrade).says(
        5,
        &["requires 1 of 2 pods, and 2 on one node fit on no other"],
    );
    cluster.kubectl(&["delete", "deployment/web", "pdb/web"]);

    // The kubelet's own taint would be removed, because the disk is not really full.
    cluster.kubectl(&[
        "taint",
        "node",
        "node4",
        "example.org/disk-pressure:NoSchedule",
    ]);
    let upgrade = format!("{upgrade} --limit node1");
    let refuse = "echo '[preflight] Some fatal errors occurred' >&2; exit 1";
    let stand_in = format!(r#"[ "$1" != upgrade ] || {{ {refuse}; }}; exec /usr/bin/kubeadm "$@""#);
    let script = format!(
        "cat >/usr/local/bin/kubeadm <<'END'\n#!/bin/sh\n{stand_in}\nEND\nchmod +x /usr/local/bin/kubeadm"
    );
    lab.sh("node1", &script);
    run(&cluster, &upgrade).says(2, &["node1 is uncordoned"]);

    lab.sh("node1", "rm /usr/local/bin/kubeadm");
    run(&cluster, &upgrade).says(0, &[&format!("{NEW} runs on 1 node")]);
}
