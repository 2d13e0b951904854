//! `kopsrun restore etcd` on real machines with real etcd: quorum lost, machines replaced, kopsrun killed at every step. Needs
//! root and the lab.

#![allow(
    clippy::print_stdout,
    reason = "how long a restore took is worth knowing"
)]

use crate::cluster_check::ClusterCheck;
use crate::machines::{FinishedCommand, KillMoment, TestLab, some_of};
use serde_json::Value;
use std::fs;
use std::time::Duration;

const NODES: [&str; 3] = ["node1", "node2", "node3"];

fn put(lab: &TestLab, key: &str, value: &str) {
    lab.etcdctl("node1", &["put", key, value]);
}

/// A cluster with data, a set of it that a drill has proven, and one write since. Returns the name of the set.
fn cluster(name: &str, version: &str) -> (TestLab, String) {
    let lab = TestLab::with_etcd(name, version);
    for number in 0..5 {
        put(&lab, &format!("before{number}"), "kept");
    }
    let set = crate::disasters::proven_set(&lab);
    put(&lab, "after", "lost");
    (lab, set)
}

fn restore(lab: &TestLab, set: &str, more: &[&str]) -> FinishedCommand {
    lab.kopsrun(&[&["restore", "etcd", set, "--yes"], more].concat())
}

/// These members serve what was in the set and nothing else, and the past is closed.
#[track_caller]
fn is_restored(lab: &TestLab, hosts: &[&str], when: &str) {
    ClusterCheck::of_etcd(lab, hosts).assert_healthy(when);
    for host in hosts {
        let keys = lab.etcdctl(host, &["get", "", "--from-key", "--keys-only"]);
        let keys: Vec<&str> = keys.split_whitespace().collect();
        assert_eq!(
            keys,
            ["before0", "before1", "before2", "before3", "before4"],
            "{when}: {host}"
        );
        let enabled = lab.sh(host, "systemctl is-enabled etcd; ls /var/lib/etcd");
        assert!(enabled.starts_with("enabled"), "{when}: {host}: {enabled}");
        assert!(!enabled.contains("restoring"), "{when}: {host}: {enabled}");
    }
    rke_restores_at_the_old_revision(lab, hosts[0], when);
}

/// Watchers of before would see a past that never was. Here they are told that it's gone.
#[track_caller]
fn rke_restores_at_the_old_revision(lab: &TestLab, host: &str, when: &str) {
    let old = lab.attempt(&["etcdctl", host, "get", "before0", "--rev", "3"]);
    assert!(old.text().contains("compacted"), "{when}: {old}");
    // As an API server does that has watched since before the disaster and comes back.
    let watch = lab.attempt(&["etcdctl", host, "watch", "before0", "--rev", "3"]);
    assert!(watch.text().contains("compacted"), "{when}: {watch}");
}

#[test]
#[ignore = "make test-full"]
fn a_rollback_copies_the_snapshot_while_etcd_still_serves() {
    let (lab, set) = cluster("rollback", "35");
    let rollback = ["restore", "etcd", &set, "--rollback", "--yes"];
    let count_copies = |host| lab.sh(host, "ls /var/lib/etcd | grep -c 'restoring-.*db'; true");

    // A copy that fails on one member is removed from the others, and nothing was stopped.
    let process = lab.sh("node1", "systemctl show -p MainPID etcd");
    lab.sh(
        "node3",
        "mkdir /var/lib/etcd/restoring-old; mount -t tmpfs none /var/lib/etcd/restoring-old",
    );
    assert_ne!(lab.kopsrun(&rollback).code, 0);
    assert_eq!(NODES.map(count_copies), ["0"; 3]);
    assert_eq!(lab.sh("node1", "systemctl show -p MainPID etcd"), process);
    lab.sh("node3", "umount /var/lib/etcd/restoring-old");

    assert!(lab.kill_at(&rollback, ("step_succeeded", "copy", 0)));
    assert_eq!(NODES.map(count_copies), ["1"; 3]);

    lab.succeed(&rollback);
    is_restored(&lab, &NODES, "a rollback");
}

#[test]
#[ignore = "make test-full"]
fn a_cluster_comes_back_on_new_machines() {
    let (lab, set) = cluster("restore35", "35");
    restore(&lab, &set, &["--rollback", "--plan"]).says(
        0,
        &[
            "LOST: everything since",
            "at least 1 write (found on etcd",
            "undone: 1 key created, 0 changed, 0 deleted",
        ],
    );
    restore(&lab, &set, &[]).says(5, &["has quorum: 3 of 3"]);
    lab.run(&["kill", "node2"]);
    restore(&lab, &set, &[]).says(5, &["has quorum: 2 of 3", "kopsrun replace-node"]);
    rke_clears_the_nodes_before_it_looks_at_the_snapshot(&lab, &set);
    lab.run(&["kill", "node3"]);
    another_clusters_set_is_refused(&lab, &set);
    restore(&lab, &set, &[]).says(
        5,
        &["is unreachable", "may still be running", "--fenced node2"],
    );
    restore(&lab, "cluster-nope", &[]).says(5, &["there is no backup set cluster-nope"]);
    restore(&lab, &set, &["--fenced", "node1"])
        .says(5, &["node1 is given as --fenced", "is not powered off"]);

    for host in ["node2", "node3"] {
        lab.run(&["replace", host]);
    }
    let keys = [
        "--accept-new-host-key",
        "node2",
        "--accept-new-host-key",
        "node3",
    ];
    let plan = restore(&lab, &set, &[&keys[..], &["--plan", "-v"]].concat());
    plan.says(
        0,
        &[
            "LOST: everything since",
            "at least 1 write (found on etcd1)",
            "marked as compacted",
            "nothing was changed",
        ],
    );
    assert_eq!(
        lab.sh("node1", "systemctl is-active etcd || true"),
        "active",
        "a plan stops nothing"
    );

    let done = restore(&lab, &set, &keys);
    done.says(
        0,
        &["3 members with the same 5 keys", "restore etcd --commit"],
    );
    println!("restored on two new machines in {:?}", done.took);
    is_restored(&lab, &NODES, "new machines");
    let modes = "stat -c '%U %a' /var/lib/etcd /etc/ssl/etcd/ssl/member-node2-key.pem";
    assert_eq!(lab.sh("node2", modes), "root 700\netcd 640");
    // The new cluster has a proven set, the old sets are still its own, and the old data lie aside.
    lab.succeed(&["backup", "drill", &set])
        .says(0, &["VERIFIED"]);
    let list = lab.succeed(&["backup", "list"]).stdout;
    assert_eq!(list.matches("VERIFIED").count(), 2, "{list}");
    assert!(
        lab.sh("node1", "ls /var/lib/etcd")
            .contains("member.before-")
    );
    restore(&lab, &set, &[]).says(5, &["has quorum: 3 of 3"]);
    // The restore has raised the revision, which says nothing about writes.
    let again = restore(&lab, &set, &["--rollback", "--plan"]);
    again.says(0, &["undone: 0 keys created, 0 changed, 0 deleted"]);
    assert!(!again.text().contains("at least"), "{again}");
    lab.kopsrun(&["restore", "etcd", "--commit"])
        .says(5, &["not confirmed", "node1: /var/lib/etcd/member.before-"]);
    lab.succeed(&["restore", "etcd", "--commit", "--yes"])
        .says(0, &["removed node1"]);
    assert_eq!(lab.sh("node1", "ls /var/lib/etcd"), "member");
    // A member can be replaced afterwards as in any cluster.
    lab.succeed(&["backup", "create", "--only=certs"]);
}

/// KubeKey removes the data. Here, whatever state the cluster is in, nothing is begun from a set that isn't whole.
fn rke_clears_the_nodes_before_it_looks_at_the_snapshot(lab: &TestLab, set: &str) {
    let path = lab
        .state()
        .join("backups")
        .join(set)
        .join("snapshot.db.zst.age");
    let whole = fs::read(&path).expect("read");
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    fs::write(&path, flipped).expect("written");
    restore(lab, set, &[]).says(5, &["can't be restored", "changed or damaged"]);
    fs::write(&path, whole).expect("written");
    // The damage has cost the set its proof.
    restore(lab, set, &["--plan"]).says(5, &["has quorum"]);
    lab.succeed(&["backup", "drill", set])
        .says(0, &["VERIFIED"]);
}

fn another_clusters_set_is_refused(lab: &TestLab, set: &str) {
    let path = lab.state().join("backups").join(set).join("manifest.json");
    crate::machines::remove_signature(path.parent().expect("a set"));
    let whole = fs::read_to_string(&path).expect("read");
    let mut recorded: Value = serde_json::from_str(&whole).expect("JSON");
    recorded["cluster"]["authorities"]["/etc/ssl/etcd/ssl/ca.pem"] = "0000".into();
    fs::write(&path, recorded.to_string()).expect("written");
    restore(lab, set, &[]).says(
        5,
        &["is from another cluster", "--skip-check=cluster-identity"],
    );
    fs::write(&path, whole).expect("written");
}

#[test]
#[ignore = "make test-full"]
fn an_alarm_of_a_former_member_does_not_come_back() {
    let lab = TestLab::with_etcd("restorealarm", "35");
    let set_quota = |bytes: u64| {
        format!(
            "sed -i '/^ETCD_QUOTA_BACKEND_BYTES=/d' /etc/etcd.env; echo ETCD_QUOTA_BACKEND_BYTES={bytes} >>/etc/etcd.env"
        )
    };
    for host in NODES {
        lab.sh(
            host,
            &format!("{}; systemctl restart etcd", set_quota(4 << 20)),
        );
    }
    lab.etcdctl("node1", &["put", "before", "kept"]);
    crate::etcd_members::fill_database(&lab);
    lab.kopsrun(&["backup", "create"]);
    let set = crate::disasters::drilled_set(&lab);
    for host in NODES {
        lose(&lab, host);
        lab.sh(host, &set_quota(1 << 30));
    }
    restore(&lab, &set, &[]).says(0, &[]);
    assert_eq!(lab.etcdctl("node2", &["alarm", "list"]).trim(), "");
    put(&lab, "after", "writable");
}

#[test]
#[ignore = "make test-full"]
fn without_the_tool_the_revision_is_raised_by_writing() {
    let (lab, set) = cluster("restore34", "34");
    lab.run(&["kill", "node3"]);
    lose(&lab, "node2");
    // Of a try with another token, during which the power went off.
    lab.sh(
        "node2",
        "cd /var/lib/etcd; mkdir restoring-old; touch restoring-old.db .restoring-old.db.kopsrun-1",
    );
    let (done, beside_the_data) = std::thread::scope(|threads| {
        let restoring = threads.spawn(|| restore(&lab, &set, &["--fenced", "node3", "-v"]));
        // A run that is killed at this moment doesn't come to this step again: the snapshot would stay, with all Secrets.
        let data = lab.disk("node2").join("var/lib/etcd");
        while !data.join("member").exists() && !restoring.is_finished() {
            std::thread::sleep(Duration::from_millis(2));
        }
        let entries = fs::read_dir(data).expect("a directory").flatten();
        let names: Vec<_> = entries.map(|entry| entry.file_name()).collect();
        (restoring.join().expect("it ends"), names)
    });
    done.says(
        0,
        &[
            "2 members with the same 5 keys",
            "by dummy writes",
            "node3 is left out",
        ],
    );
    assert_eq!(beside_the_data, ["member"]);
    is_restored(&lab, &NODES[..2], "3.4");
}

/// The data of a member are gone, the machine lives on.
fn lose(lab: &TestLab, host: &str) {
    let script = "systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf /var/lib/etcd/*; systemctl reset-failed etcd || true";
    lab.run(&["sh", host, "sh", "-c", script]);
}

/// An etcdutl that can restore, by its help, and doesn't.
const BROKEN_TOOL: &str = r#"cd /usr/local/bin; rm -f etcdutl
printf '#!/bin/sh\necho data-dir bump-revision; [ "$3" = --help ]\n' >etcdutl; chmod +x etcdutl"#;

#[test]
#[ignore = "rarer troubles of a restore: make test-long"]
fn a_restore_is_undone_and_then_gets_machines_at_new_addresses() {
    let (lab, set) = cluster("restoremoved", "35");
    lose(&lab, "node2");
    lose(&lab, "node3");
    lab.sh("node3", BROKEN_TOOL);
    restore(&lab, &set, &[]).says(2, &["the old data is back in place"]);
    for host in NODES {
        let left = lab.sh(host, "ls -A /var/lib/etcd");
        assert!(!left.contains("restoring"), "{host}: {left}");
        let has_member = left.lines().any(|name| name == "member");
        assert_eq!(has_member, host == "node1", "{host}: {left}");
    }

    lab.run(&["replace", "node2", "node3"]);
    lab.change_address("node2", 12, 92);
    lab.change_address("node3", 13, 93);
    let keys = ["--accept-new-host-key=node2", "--accept-new-host-key=node3"];
    restore(&lab, &set, &keys).says(5, &["may still be running", "--fenced etcd"]);
    let fenced = [&keys[..], &["--fenced=etcd2", "--fenced=etcd3"]].concat();
    restore(&lab, &set, &fenced).says(0, &["1 member with the same 5 keys", "replace-node node3"]);
    lab.kopsrun(&["recover", "--yes"])
        .says(0, &["3 of 3 voters are healthy"]);

    // With their data, the two can neither start nor be left out.
    for host in NODES {
        lab.sh(host, "systemctl stop etcd");
    }
    lab.change_address("node2", 92, 82);
    lab.change_address("node3", 93, 83);
    let moved = ["no longer has the address", "its old address again"];
    lab.kopsrun(&[&["recover", "--yes"], &keys[..]].concat())
        .says(5, &moved);
    restore(&lab, &set, &fenced).says(5, &moved);
    lab.change_address("node2", 82, 92);
    lab.kopsrun(&[&["recover", "--yes"], &keys[..]].concat())
        .says(
            0,
            &["2 of 3 voters are healthy", "3 of 3 voters are healthy"],
        );
}

const MOMENTS: [KillMoment<'_>; 9] = [
    ("plan", "", 0),
    ("step_started", "stop", 300),
    ("step_started", "aside", 100),
    ("step_succeeded", "aside", 0),
    ("step_started", "restore", 400),
    ("step_succeeded", "restore", 0),
    ("step_started", "start", 300),
    ("step_succeeded", "start", 0),
    ("step_succeeded", "control-plane", 100),
];

#[test]
#[ignore = "make test-full, and with every step in make test-long"]
fn whenever_it_is_killed_the_next_run_finishes_the_restore() {
    let (lab, set) = cluster("restorekills", "35");
    let mut kills = 0;
    let moments = some_of(&MOMENTS, 5);
    // Each of two restores is begun and killed at every other moment before it may come to its end.
    for row in 0..2 {
        let mut when = String::new();
        for host in ["node2", "node3"] {
            lose(&lab, host);
        }
        for &moment in moments.iter().skip(row).step_by(2) {
            when = format!("killed {} ms after {} {}", moment.2, moment.0, moment.1);
            kills += usize::from(lab.kill_at(&["restore", "etcd", &set, "--yes"], moment));
        }
        let again = match row {
            0 => restore(&lab, &set, &[]),
            _ => lab.kopsrun(&["resume", "last", "--yes"]),
        };
        println!("last {when}: then {:?}", again.took);
        assert_eq!(again.code, 0, "last {when}: {again}");
        is_restored(&lab, &NODES, &when);
    }
    assert!(
        kills * 3 >= moments.len() * 2,
        "only {kills} runs were killed before their end"
    );
}
