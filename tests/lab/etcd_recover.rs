//! `kopsrun recover` starts stopped members, or uses a survivor's data, on real machines with real etcd. Needs root and the lab.

#![allow(
    clippy::print_stdout,
    reason = "how long a recovery took is worth knowing"
)]

use crate::cluster_check::ClusterCheck;
use crate::machines::{TestLab, some_of};

const NODES: [&str; 3] = ["node1", "node2", "node3"];

fn keys(lab: &TestLab, host: &str) -> Vec<String> {
    let keys = lab.etcdctl(host, &["get", "", "--from-key", "--keys-only"]);
    keys.split_whitespace().map(str::to_owned).collect()
}

/// The data of a member are gone, the machine lives on.
fn lose(lab: &TestLab, host: &str) {
    let script = "systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf /var/lib/etcd/*; systemctl reset-failed etcd || true";
    lab.run(&["sh", host, "sh", "-c", script]);
}

/// k0sctl#561: after a full stop, a tool that starts one controller and waits for it waits for ever.
#[test]
#[ignore = "make test-full"]
fn members_of_a_stopped_cluster_are_started_together() {
    let lab = TestLab::with_etcd("coldstart", "35");
    lab.etcdctl("node1", &["put", "before", "kept"]);
    lab.succeed(&["recover", "--yes"]).says(
        0,
        &["nothing is left to recover", "3 of 3 voters are healthy"],
    );
    for host in NODES {
        lab.run(&["sh", host, "systemctl", "disable", "-q", "--now", "etcd"]);
    }
    lab.kopsrun(&["recover", "--plan"])
        .says(0, &["node1, node2, node3", "nothing was changed"]);
    lab.kopsrun(&["recover"]).says(5, &["not confirmed"]);
    // Data of a majority are no reason to lose any.
    lab.kopsrun(&["recover", "--plan"])
        .says(0, &["nothing is lost", "To do: start etcd"]);
    lab.run(&["kill", "node3"]);
    // The exit code is 2 as long as a host is missing.
    let done = lab.kopsrun(&["recover", "--yes"]);
    done.says(
        2,
        &[
            "node3 is unreachable and is left out",
            "2 of 3 voters are healthy, 0 more",
        ],
    );
    println!("two of three members started in {:?}", done.took);
    let kept = lab.etcdctl("node2", &["get", "before", "--print-value-only"]);
    assert_eq!(kept.trim(), "kept");
    assert_eq!(lab.sh("node1", "systemctl is-enabled etcd"), "enabled");
    // Fewer than a majority are not started, and their data count only once the others are fenced.
    lose(&lab, "node2");
    lab.kopsrun(&["recover", "--yes"])
        .says(5, &["may have the newest data", "--fenced node3"]);
}

/// The survivor's keys are all there, on two members that serve, and old data lie aside.
#[track_caller]
fn is_recovered(lab: &TestLab, wanted: &[String], when: &str) {
    ClusterCheck::of_etcd(lab, &NODES[..2]).assert_healthy(when);
    for host in &NODES[..2] {
        assert_eq!(keys(lab, host), wanted, "{when}: {host}");
        let enabled = lab.sh(host, "systemctl is-enabled etcd; ls /var/lib/etcd");
        assert!(enabled.starts_with("enabled"), "{when}: {host}: {enabled}");
    }
    let old = lab.attempt(&["etcdctl", "node1", "get", "key0", "--rev", "3"]);
    assert!(old.text().contains("compacted"), "{when}: {old}");
}

#[test]
#[ignore = "make test-full, and with every step in make test-long"]
fn a_lost_quorum_is_recovered_from_the_data_of_a_survivor() {
    let lab = TestLab::with_etcd("recover", "35");
    let mut wanted = Vec::new();
    for number in 0..5 {
        let key = format!("key{number}");
        lab.etcdctl("node1", &["put", &key, "kept"]);
        wanted.push(key);
    }
    lab.kopsrun(&["recover", "--from", "node1", "--yes"])
        .says(5, &["has quorum: 3 of 3"]);
    lab.run(&["kill", "node3"]);
    // The last that was acknowledged by a majority, never in any backup.
    lab.etcdctl("node1", &["put", "key5", "kept"]);
    wanted.push("key5".to_owned());
    lose(&lab, "node2");
    lab.kopsrun(&["recover", "--from", "node1", "--yes"]).says(
        5,
        &[
            "node3 is unreachable",
            "may still be running",
            "--fenced node3",
        ],
    );
    let fenced = ["recover", "--from", "node1", "--fenced", "node3"];
    lab.kopsrun(&[&fenced[..], &["--plan"]].concat())
        .says(0, &["node1: raft log ends at entry", "nothing was changed"])
        // The restore asks no second question, so its warnings are in this plan.
        .says(0, &["will have 2 members", "node3 is left out (--fenced)"]);
    assert_eq!(
        lab.sh("node1", "systemctl is-active etcd || true"),
        "active"
    );
    let yes = [&fenced[..], &["--yes"]].concat();
    let done = lab.kopsrun(&yes);
    // The exit code is 2 as long as node3 is missing.
    done.says(
        2,
        &[
            "the data on node1 has 6 keys",
            "VERIFIED",
            "2 members with the same 6 keys",
        ],
    );
    println!("recovered from a survivor in {:?}", done.took);
    is_recovered(&lab, &wanted, "at once");
    let list = lab.succeed(&["backup", "list"]).stdout;
    assert_eq!(
        list.matches("VERIFIED").count(),
        2,
        "before and after: {list}"
    );

    let mut kills = 0;
    // With the set it becomes a restore, which tests/lab/restore_etcd.rs kills too; here count those around that.
    let moments = [
        ("step_started", "rescue", 200),
        ("step_started", "rescue", 1200),
        ("step_succeeded", "rescue", 0),
        ("step_succeeded", "restore", 0),
    ];
    let moments = some_of(&moments, 2);
    for (n, &moment) in moments.iter().enumerate() {
        let when = format!("killed {} ms after {} {}", moment.2, moment.0, moment.1);
        let key = format!("more{n}");
        lab.etcdctl("node1", &["put", &key, "kept"]);
        wanted.push(key);
        lose(&lab, "node2");
        kills += usize::from(lab.kill_at(&yes, moment));
        let again = match n % 2 {
            0 => lab.kopsrun(&yes),
            _ => lab.kopsrun(&["resume", "last", "--yes"]),
        };
        println!("{when}: then {:?}", again.took);
        // A host is still missing, so neither may say that all is done.
        assert_eq!(again.code, 2, "{when}: {again}");
        is_recovered(&lab, &wanted, &when);
    }
    assert!(
        kills + 1 >= moments.len(),
        "only {kills} runs were killed before their end"
    );
}

/// The survivor itself was killed, its log torn as it was, and its etcd has no etcdutl.
#[test]
#[ignore = "make test-full"]
fn data_of_a_killed_member_of_3_4_are_enough() {
    let lab = TestLab::with_etcd("recover34", "34");
    // The last write is then only in the log, above the commit index that the disk has.
    lab.sh(
        "node2",
        "echo ETCD_BACKEND_BATCH_INTERVAL=1h >>/etc/etcd.env; systemctl restart etcd",
    );
    for number in 0..20 {
        lab.etcdctl("node2", &["put", &format!("key{number:02}"), "kept"]);
    }
    let wanted = keys(&lab, "node2");
    assert_eq!(wanted.len(), 20);
    lose(&lab, "node1");
    lab.run(&["sh", "node2", "systemctl", "kill", "-s", "KILL", "etcd"]);
    lab.run(&["sh", "node2", "systemctl", "stop", "etcd"]);
    lose(&lab, "node3");
    lab.sh("node2", "sed -i /BATCH_INTERVAL/d /etc/etcd.env");
    let done = lab.kopsrun(&["recover", "--yes"]);
    done.says(
        0,
        &[
            "the data on node2 has 20 keys",
            "3 members with the same 20 keys",
        ],
    );
    println!("recovered from a killed survivor in {:?}", done.took);
    for host in NODES {
        assert_eq!(keys(&lab, host), wanted, "{host}");
    }
    lab.kopsrun(&["recover", "--from", "node2", "--yes"])
        .says(5, &["has quorum: 3 of 3"]);
}

#[test]
#[ignore = "make test-full"]
fn an_old_recovery_never_replaces_newer_data() {
    let lab = TestLab::with_etcd("overtaken", "35");
    lab.etcdctl("node1", &["put", "old", "kept"]);
    for host in NODES {
        lab.sh(host, "systemctl stop etcd");
    }
    lab.kill_after(&["recover", "--from", "node1", "--yes"], "rescue");
    for host in &NODES[1..] {
        lab.sh(host, "systemctl start --no-block etcd");
    }
    lab.sh("node2", "systemctl start etcd");
    lab.etcdctl("node2", &["put", "new", "kept"]);
    lab.sh("node2", "systemctl stop etcd");
    lose(&lab, "node3");
    lab.kopsrun(&["resume", "last"])
        .says(5, &["node2 has newer etcd data"]);
    // The set of the first try is still there, and all that node1 has.
    lose(&lab, "node1");
    lab.succeed(&["recover", "--yes"]);
    assert_eq!(keys(&lab, "node1"), ["new", "old"]);
    let status = lab.kopsrun(&["status"]);
    assert!(!status.text().contains("unfinished"), "{status}");
}
