//! etcd as kubeadm sets it up: a static pod, certificates in its own places, no settings, service or program on the host. One cluster
//! goes through all disasters, with kopsrun killed in each. Needs root and the lab.

#![allow(
    clippy::print_stdout,
    reason = "how long each act took is worth knowing"
)]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::{KillMoment, TestLab};
use serde_json::Value;

const NODES: [&str; 3] = ["node1", "node2", "node3"];

#[test]
#[ignore = "make test-full"]
fn an_etcd_of_kubeadm_survives_every_disaster() {
    let lab = TestLab::with_etcd("pods", "35");
    for key in ["one", "two"] {
        lab.run(&["etcdctl", "node1", "put", key, "kept"]);
    }
    lab.run(&[&["pods"], &NODES[..]].concat());
    // The first that comes finds them electing.
    lab.etcdctl("node1", &["get", "one"]);
    let set = run_case!(it_is_looked_at_backed_up_and_renewed(&lab));
    run_case!(a_dead_member_is_replaced(&lab));
    run_case!(a_lost_quorum_is_restored(&lab, &set));
    run_case!(a_survivor_is_enough(&lab));
    run_case!(after_a_full_stop_all_start_together(&lab));
}

/// Returns the name of a proven set.
fn it_is_looked_at_backed_up_and_renewed(lab: &TestLab) -> String {
    lab.succeed(&["etcd", "status", "--hashes"])
        .says(0, &["the same data"]);
    lab.succeed(&["etcd", "move-leader", "node2", "--yes"])
        .says(0, &["node2"]);
    lab.succeed(&["etcd", "defrag", "--yes"]);
    lab.succeed(&["certs", "check", "node2"])
        .says(0, &["pki/etcd/server.crt: ok", "pki/etcd/peer.crt: ok"]);
    lab.succeed(&["certs", "renew", "--only", "etcd", "--yes"])
        .says(
            0,
            &[
                "certificates in 9 files on 3 hosts, the first expires",
                "3 of 3 voters",
            ],
        );
    lab.succeed(&["certs", "list", "--bad"]);
    lab.succeed(&["backup", "create"])
        .says(0, &["2 keys at revision", "3 nodes"]);
    // No program is on this machine's PATH: that of a pod is taken.
    lab.succeed(&["backup", "drill"])
        .says(0, &["VERIFIED", "2 keys"]);
    let list = lab.succeed(&["backup", "list", "--output", "json"]).stdout;
    let list: Value = serde_json::from_str(&list).expect("JSON");
    list[0]["set"].as_str().expect("a name").to_owned()
}

/// All three serve these keys, each from a pod that its kubelet has, laid out as kubeadm does it; nothing of ours is left.
#[track_caller]
fn is_whole(lab: &TestLab, keys: &[&str], when: &str) {
    ClusterCheck::of_etcd(lab, &NODES)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy(when);
    for host in NODES {
        let found = lab.etcdctl(host, &["get", "", "--from-key", "--keys-only"]);
        let found: Vec<&str> = found.split_whitespace().collect();
        assert_eq!(found, keys, "{when}: {host}");
        let look = "stat -c '%U %a %n' /var/lib/etcd /etc/kubernetes/manifests/etcd.yaml; \
             find /etc/kubernetes/kopsrun-restore /var/lib/etcd /usr/local/bin /etc -mindepth 1 -maxdepth 1 \
             \\( -name 'etcd*' -o -name '*restoring*' \\) 2>/dev/null; \
             grep -c -- --name=$(hostname)$ /etc/kubernetes/manifests/etcd.yaml";
        assert_eq!(
            lab.sh(host, look),
            "root 700 /var/lib/etcd\nroot 600 /etc/kubernetes/manifests/etcd.yaml\n1",
            "{when}: {host}"
        );
    }
}

/// kopsrun is killed at the moment; the same command, or after an odd number of milliseconds `resume`, ends what it has begun.
fn killed(lab: &TestLab, words: &[&str], moment: KillMoment<'_>) {
    let when = format!("killed {} ms after {} {}", moment.2, moment.0, moment.1);
    assert!(
        lab.kill_at(words, moment),
        "{words:?} ended before it was {when}"
    );
    let again = match moment.2 % 2 {
        0 => lab.kopsrun(words),
        _ => lab.kopsrun(&["resume", "last", "--yes"]),
    };
    println!("{words:?} {when}: then {:?}", again.took);
    assert_eq!(again.code, 0, "{words:?} {when}: {again}");
}

/// The data of a member are gone, and nothing runs there; the manifest is still in its place.
fn lose(lab: &TestLab, host: &str) {
    let script = "systemctl stop kubelet; pkill -KILL -x etcd; rm -rf /var/lib/etcd/member";
    lab.run(&["sh", host, "sh", "-c", script]);
}

fn a_dead_member_is_replaced(lab: &TestLab) {
    lab.run(&["replace", "node3"]);
    let words = ["replace-node", "node3", "--yes"];
    lab.kopsrun(&[&words[..], &["--accept-new-host-key", "node3"]].concat())
        .says(5, &["node3 has no kubelet"]);
    lab.run(&["kubelet", "node3"]);
    killed(lab, &words, ("step_succeeded", "add-learner", 0));
    is_whole(lab, &["one", "two"], "replaced");
    // The manifest of the first one says nothing of the others: with an empty disk it begins a cluster of its own.
    let script = "pkill -KILL -x etcd; rm -rf /var/lib/etcd/member; \
         until [ -e /var/lib/etcd/member/wal/*.wal ]; do sleep 0.2; done";
    lab.run(&["sh", "node1", "bash", "-c", script]);
    lab.kopsrun(&["etcd", "status"]).says(
        2,
        &["its address belongs to another cluster", "2 of 3 voters"],
    );
    let words = ["replace-node", "node1", "--yes"];
    lab.kopsrun(&words)
        .says(5, &["belongs to another member", "--discard-data"]);
    let words = [&words[..], &["--discard-data"]].concat();
    killed(lab, &words, ("step_started", "start", 51));
    is_whole(lab, &["one", "two"], "replaced again");
}

fn a_lost_quorum_is_restored(lab: &TestLab, set: &str) {
    lab.etcdctl("node1", &["put", "three", "lost"]);
    let words = ["restore", "etcd", set, "--yes"];
    for moment in [
        ("step_started", "stop", 500),
        ("step_succeeded", "restore", 1),
    ] {
        lose(lab, "node2");
        lose(lab, "node3");
        killed(lab, &words, moment);
        is_whole(lab, &["one", "two"], "restored");
    }
    let watch = lab.attempt(&["etcdctl", "node3", "watch", "one", "--rev", "2"]);
    assert!(watch.text().contains("compacted"), "{watch}");
}

fn a_survivor_is_enough(lab: &TestLab) {
    lab.etcdctl("node1", &["put", "three", "kept"]);
    lose(lab, "node1");
    lose(lab, "node3");
    killed(
        lab,
        &["recover", "--from", "node2", "--yes"],
        ("step_started", "rescue", 1200),
    );
    is_whole(lab, &["one", "three", "two"], "recovered");
}

/// k0sctl#561: a tool that starts one and waits for it waits for ever.
fn after_a_full_stop_all_start_together(lab: &TestLab) {
    let off = "systemctl disable -q --now kubelet; pkill -x etcd";
    for host in NODES {
        lab.run(&["sh", host, "sh", "-c", off]);
    }
    killed(lab, &["recover", "--yes"], ("step_started", "start", 100));
    is_whole(lab, &["one", "three", "two"], "started");
    assert_eq!(lab.sh("node2", "systemctl is-enabled kubelet"), "enabled");
}
