//! A cluster that kubeadm has made: control planes and members of etcd are static pods. Needs root; required, never skipped.

#![allow(
    clippy::print_stdout,
    reason = "how long each act took is worth knowing"
)]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::{NEW, OLD};
use crate::machines::{TestLab, every_step};
use std::fs;
use std::time::Instant;

const HOSTS: [&str; 4] = ["node1", "node2", "node3", "node4"];

/// One that kubeadm has made on the first of these hosts.
fn cluster(name: &str, made: &[&str]) -> TestLab {
    let mut lab = TestLab::with(name, &format!("kubeadm-{OLD}"), made);
    let others = &HOSTS[made.len()..];
    if !others.is_empty() {
        lab.more(others);
        lab.run(&[&["containers"], others].concat());
        lab.write_inventory();
    }
    lab.write(
        "group_vars/all.yml",
        "kubeadm_ignore_preflight_errors: [all]\n",
    );
    lab
}

#[test]
fn a_cluster_of_kubeadm_grows() {
    let lab = cluster("kubeadm", &HOSTS[..1]);
    let begin = Instant::now();
    let told = |what: &str| println!("{:.1} s: {what}", begin.elapsed().as_secs_f32());

    a_first_worker_joins_and_gets_no_keys_of_the_control_plane(&lab);
    told("a worker");
    for planes in 2..=3 {
        a_control_plane_joins_with_its_member_of_etcd(&lab, &HOSTS[..planes]);
        told(HOSTS[planes - 1]);
    }
    ClusterCheck::of(&lab, &HOSTS[..3], &HOSTS)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("its growth");
}

#[test]
fn a_cluster_of_kubeadm_is_repaired_and_upgraded() {
    let lab = cluster("kubeadm-repair", &HOSTS);
    arrange(&lab, &HOSTS[..3]);
    let begin = Instant::now();
    let told = |what: &str| println!("{:.1} s: {what}", begin.elapsed().as_secs_f32());

    a_dead_control_plane_is_replaced_by_an_empty_machine(&lab);
    ClusterCheck::of(&lab, &HOSTS[..3], &HOSTS)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("a replacement");
    told("another machine");
    it_is_upgraded_by_kubeadm(&lab);
    told("an upgrade");
    ClusterCheck::of(&lab, &HOSTS[..3], &HOSTS)
        .with_known_fault(STORED_LEARNER)
        // While the other two wait for their turn.
        .with_known_fault("its kubelet of v1.34.3 doesn't go with an API server of v1.33.4")
        .assert_healthy("an upgrade");
}

/// Its static pods are taken away and come back, also when kopsrun is killed in between.
#[test]
fn a_cluster_of_kubeadm_is_restored() {
    let lab = cluster("kubeadm-restore", &HOSTS);
    let set = crate::disasters::proven_set(&lab);
    // With an empty disk, a member that its kubelet starts again may find its way back.
    for host in &HOSTS[1..3] {
        lab.sh(
            host,
            "pkill -STOP -x etcd; shred -n 1 /var/lib/etcd/member/snap/db; pkill -KILL -x etcd",
        );
    }
    let restore = ["restore", "etcd", &set, "--yes"];
    lab.kill_at(&restore, ("step_succeeded", "aside", 0));
    lab.kopsrun(&restore).says(0, &["3 members serve the same"]);
    ClusterCheck::of(&lab, &HOSTS[..3], &HOSTS).assert_healthy("a restore");
    lab.has_nothing_to_do(&restore, &[]);
}

/// The lab's inventory with other groups.
fn arrange(lab: &TestLab, planes: &[&str]) {
    let text = fs::read_to_string(lab.inventory()).expect("an inventory");
    let (hosts, _) = text.split_once("\n  children:\n").expect("groups");
    let group = |name: &str, hosts: &[&str]| {
        let hosts = hosts.iter().map(|host| format!("        {host}:\n"));
        format!("    {name}:\n      hosts:\n{}", hosts.collect::<String>())
    };
    let groups = [
        group("etcd", planes),
        group("kube_control_plane", planes),
        group("kube_node", &HOSTS[3..]),
    ];
    let text = format!("{hosts}\n  children:\n{}", groups.concat());
    fs::write(lab.inventory(), text).expect("written");
}

fn a_first_worker_joins_and_gets_no_keys_of_the_control_plane(lab: &TestLab) {
    arrange(lab, &HOSTS[..1]);
    lab.kopsrun(&["add-node", "node4", "--yes"])
        .says(0, &["joined by kubeadm", "node4: ready"]);
    let keys = "find /etc/kubernetes -name '*.key' -o -name 'kube-*.yaml'";
    assert_eq!(lab.sh("node4", keys), "");
    // The control plane takes no pods, so this one can go nowhere else.
    lab.run(&["kubectl", "run", "first", "--image", "lab/idle:1"]);
    let scheduled = ["wait", "pod/first", "--for", "condition=PodScheduled"];
    lab.run(&[&["kubectl"], &scheduled[..], &["--timeout", "30s"]].concat());
    let node = ["get", "pod", "first", "-o", "jsonpath={.spec.nodeName}"];
    assert_eq!(lab.run(&[&["kubectl"], &node[..]].concat()), "node4");
    let delete = ["delete", "pod", "first", "--grace-period", "0", "--force"];
    lab.run(&[&["kubectl"], &delete[..]].concat());
}

/// Its static pods are made as those of the first are, with certificates of its own.
fn a_control_plane_joins_with_its_member_of_etcd(lab: &TestLab, planes: &[&str]) {
    arrange(lab, planes);
    let node = planes[planes.len() - 1];
    let add = ["add-node", node, "--yes", "--without-backup"];
    // Its kubelet is ready long before its API server is: who goes on may not take it for done.
    lab.kill_at(&add, ("step_started", &format!("join-{node}"), 0));
    lab.succeed(&add);
    let line = lab.run(&["kubectl", "get", "node", node, "--no-headers"]);
    assert!(!line.contains("SchedulingDisabled"), "{line}");
    let voters = format!("{0} of {0} voters healthy", planes.len());
    lab.kopsrun(&["status"]).says(0, &[&voters]);
    let api = lab.sh(node, "curl -fsk https://127.0.0.1:6443/readyz");
    assert_eq!(api, "ok");
    // There is nothing to do any more, and nothing to refuse.
    lab.succeed(&add);
}

/// It has an operating system and nothing else: no kubelet that could run a member of etcd.
fn a_dead_control_plane_is_replaced_by_an_empty_machine(lab: &TestLab) {
    lab.run(&["replace", "node3"]);
    let replace = ["replace-node", "node3", "--yes", "--accept-new-host-key"];
    lab.kopsrun(&[&replace[..], &["node3"]].concat())
        .says(0, &["3 voters, all healthy"]);
}

/// kubeadm takes a minute and a half for a control plane: usually one is enough.
fn it_is_upgraded_by_kubeadm(lab: &TestLab) {
    let variables = "provisioner: kubeadm\nkubeadm_ignore_preflight_errors: [all]\n";
    lab.write("group_vars/all.yml", variables);
    let (hosts, limit, count): (&[&str], _, _) = match every_step() {
        true => (&HOSTS, "all", "4 nodes"),
        false => (&HOSTS[1..2], "node2", "1 node"),
    };
    for host in hosts {
        lab.run(&["kubernetes-packages", host]);
    }
    let upgrade = ["upgrade", "--to", NEW, "--yes", "--soak", "0"];
    lab.kopsrun(&[&upgrade[..], &["--without-backup", "--limit", limit]].concat())
        .says(0, &[&format!("v1.34.3 runs on {count}, fit for work")]);
    let image = "grep -h image: /etc/kubernetes/manifests/kube-*.yaml";
    let images = lab.sh("node2", image);
    assert_eq!(images.matches(NEW).count(), 3, "{images}");
}
