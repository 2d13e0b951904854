//! `kopsrun etcd upgrade` on real members. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "figures for people")]

use crate::cluster_check::ClusterCheck;
use crate::cluster_check::STORED_LEARNER;
use crate::machines::TestLab;
use crate::machines::every_step;
use std::time::Duration;

const NODES: [&str; 3] = ["node1", "node2", "node3"];

#[track_caller]
pub fn all_run(lab: &TestLab, version: &str) {
    let status = lab.etcdctl("node1", &["endpoint", "status", "--cluster", "-w", "json"]);
    assert_eq!(
        status.matches(&format!(r#""version":"{version}"#)).count(),
        3,
        "{status}"
    );
}

/// Nothing that was acknowledged meanwhile is lost.
fn while_a_writer_goes_on(lab: &TestLab, action: impl FnOnce() + Send) {
    let written = std::thread::scope(|threads| {
        let (working, mut written) = (threads.spawn(action), Vec::new());
        while !working.is_finished() {
            let key = format!("write-{}", written.len());
            if NODES
                .iter()
                .any(|host| lab.attempt(&["etcdctl", host, "put", &key, "x"]).code == 0)
            {
                written.push(key);
            }
            std::thread::sleep(Duration::from_secs(1));
        }
        written
    });
    let there = lab.etcdctl("node1", &["get", "write-", "--prefix", "--keys-only"]);
    println!("{} writes", written.len());
    assert!(
        written.len() > 3
            && written
                .iter()
                .all(|key| there.lines().any(|line| line == key))
    );
}

#[test]
#[ignore = "make test-full, and with every step in make test-long"]
fn members_that_were_replaced_on_3_5_16_reach_3_7() {
    let lab = TestLab::with_etcd("etcdup", "35");
    lab.sh("node3", "systemctl stop etcd; rm -r /var/lib/etcd/member");
    lab.succeed(&["replace-node", "node3", "--yes"]);
    lab.kopsrun(&["doctor"]).says(2, &[STORED_LEARNER]);
    // Where the replaced member restarts last, etcd repairs its entry by itself.
    lab.succeed(&["etcd", "move-leader", "etcd1", "--yes"]);
    let [a, b, c] = ["3.5.37", "36", "37"].map(|version| {
        format!(
            "--programs={}",
            lab.run(&["fetch-etcd", version]).trim_end()
        )
    });
    let upgrade = ["etcd", "upgrade", "--to", "3.7", "--yes", &c, &b, &a];
    lab.kopsrun(&upgrade[..7]).says(5, &["needs etcd 3.5.32"]);
    lab.sh("node2", "echo ETCD_ENABLE_V2=true >>/etc/etcd.env");
    lab.kopsrun(&upgrade).says(5, &["node2: enable-v2 is on"]);
    lab.sh("node2", "sed -i /ENABLE_V2/d /etc/etcd.env");
    lab.kopsrun(&[&upgrade[..], &["--plan"]].concat()).says(
        0,
        &["in the database of node1, etcd3", "is stored as a learner"],
    );

    while_a_writer_goes_on(&lab, || {
        if every_step() {
            let anew = [
                "stage-3.5.37",
                "stage-3.6.17",
                "stage-3.7.4",
                "drill-3.5.37",
                "drill-3.6.17",
                "drill-3.7.4",
                "verify",
            ];
            lab.kill_after_each_step(&upgrade, &anew);
        } else {
            assert!(lab.kill_at(&upgrade, ("step_started", "node2-3.7.4", 500)));
            lab.succeed(&["resume", "last", "--yes"]);
        }
    });
    all_run(&lab, "3.7");
    ClusterCheck::of_etcd(&lab, &NODES).assert_healthy("an upgrade");
    assert_eq!(
        lab.sh("node3", "grep -E 'EXPERIMENTAL|GATES|PROXY' /etc/etcd.env"),
        // Only long tests have kubespray's own settings, with the check on.
        format!("ETCD_FEATURE_GATES=InitialCorruptCheck={}", every_step())
    );
    lab.has_nothing_to_do(&upgrade, &["verify"]);
    an_old_set_is_restored_with_its_release(&lab, &a);
}

fn an_old_set_is_restored_with_its_release(lab: &TestLab, programs: &str) {
    let list = lab.succeed(&["backup", "list"]).stdout;
    let set = list
        .lines()
        .find_map(|line| line.strip_prefix("OTHER ETCD: ")?.split(' ').next());
    let restore = ["restore", "etcd", set.expect(&list), "--yes"];
    lab.kopsrun(&restore).says(
        5,
        &[
            "can't start from data written by etcd 3.5",
            "--programs DIR",
        ],
    );
    let restore = [&restore[..], &[programs]].concat();
    lab.kopsrun(&restore).says(5, &["--rollback"]);
    for host in NODES {
        lab.sh(host, "systemctl stop etcd");
    }
    lab.succeed(&restore);
    all_run(lab, "3.5");
    ClusterCheck::of_etcd(lab, &NODES).assert_healthy("a restore with the old release");
}

#[test]
#[ignore = "make test-full"]
fn a_member_that_doesnt_start_goes_back_and_the_others_can_follow() {
    let lab = TestLab::with_etcd("etcdback", "36");
    lab.succeed(&["etcd", "move-leader", "etcd3", "--yes"]);
    let refuse_3_7 = r#"sed -i '/^ExecStart/i ExecStartPre=/bin/sh -c "etcd --version | grep Version:.3.6"' /etc/systemd/system/etcd.service; systemctl daemon-reload"#;
    lab.sh("node3", refuse_3_7);
    let settings = lab.sh("node1", "cat /etc/etcd.env");
    let programs = lab.run(&["fetch-etcd", "37"]);
    lab.kopsrun(&[
        "etcd",
        "upgrade",
        "--to",
        "3.7",
        "--yes",
        "--ready-timeout=40s",
        "--programs",
        programs.trim_end(),
    ])
    .says(
        2,
        &[
            "node3 isn't healthy",
            "the member runs its old version again",
        ],
    );
    lab.succeed(&["etcd", "upgrade", "--rollback", "--yes"]);
    all_run(&lab, "3.6");
    assert_eq!(lab.sh("node1", "cat /etc/etcd.env"), settings);
    ClusterCheck::of_etcd(&lab, &NODES).assert_healthy("the way back");
}

/// The v2 API is off again, and its key is still there: in the log at first, then in raft's snapshot.
#[test]
#[ignore = "make test-full"]
fn v2_data_are_in_the_plan() {
    let lab = TestLab::with("etcdv2", "etcd-35", &NODES[..1]);
    let [a, b] = ["3.5.37", "36"].map(|version| {
        format!(
            "--programs={}",
            lab.run(&["fetch-etcd", version]).trim_end()
        )
    });
    let plan = || lab.kopsrun(&["etcd", "upgrade", "--to", "3.6", "--plan", &a, &b]);
    assert!(!plan().says(0, &[]).text().contains("node1 has v2"));
    let restart_with = |line: &str| {
        lab.sh("node1", &format!("sed -i '/ENABLE_V2/d' /etc/etcd.env; echo {line} >>/etc/etcd.env; systemctl restart etcd"))
    };
    restart_with("ETCD_ENABLE_V2=true");
    lab.sh(
        "node1",
        "cd /etc/ssl/etcd/ssl; curl -fsS --cacert ca.pem --cert admin-node1.pem --key admin-node1-key.pem -X PUT -d value=x https://127.0.0.1:2379/v2/keys/flannel",
    );
    restart_with("");
    plan().says(0, &["node1 has v2 writes in its log"]);
    // The run finds out with the etcdutl of 3.5.37, and stops before 3.6.
    lab.kopsrun(&["etcd", "upgrade", "--to", "3.6", "--yes", &a, &b])
        .says(2, &["node1 has v2 data"]);
    plan().says(5, &["node1 has v2 data"]);
    restart_with("ETCD_SNAPSHOT_COUNT=1");
    lab.sh(
        "node1",
        "rm /usr/local/bin/etcdutl; until ls /var/lib/etcd/member/snap/*.snap; do sleep 0.2; done",
    );
    plan().says(5, &["node1 has v2 data"]);
}
