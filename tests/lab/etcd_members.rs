//! `kopsrun etcd status|add|remove|promote|move-leader|defrag|compact|reclaim|disarm` against real etcd on real machines.
//! Needs root and the lab.

use crate::machines::TestLab;
use serde_json::Value;
use std::time::{Duration, Instant};

/// A database of 16 MiB, which a test can fill.
pub fn small(lab: &TestLab) {
    for host in ["node1", "node2", "node3"] {
        let script = "sed -i 's/^ETCD_QUOTA_BACKEND_BYTES=.*/ETCD_QUOTA_BACKEND_BYTES=16777216/' /etc/etcd.env; systemctl restart etcd";
        lab.run(&["sh", host, "sh", "-c", script]);
    }
    well(lab);
}

/// Wait until all members are; elections take their time on a busy machine.
#[track_caller]
fn well(lab: &TestLab) {
    let begin = Instant::now();
    loop {
        let ran = lab.kopsrun(&["etcd", "status"]);
        if ran.text().contains("3 of 3 voters healthy") {
            return;
        }
        let late = begin.elapsed() > Duration::from_secs(180);
        assert!(!late, "{ran}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

fn leader(lab: &TestLab) -> String {
    let status = lab.kopsrun(&["etcd", "status", "--output", "json"]);
    let status: Value = serde_json::from_str(&status.stdout).expect("JSON");
    let members = status["view"]["members"].as_array().expect("members");
    let leader = status["view"]["leader"].as_str().expect("a leader");
    let found = members
        .iter()
        .find(|m| m["id"] == leader)
        .expect("the leader");
    found["name"].as_str().expect("a name").to_owned()
}

#[test]
#[ignore = "make test-full"]
fn members_are_changed_where_the_quorum_bears_it() {
    let lab = TestLab::with_etcd("members", "35");
    small(&lab);
    lab.succeed(&["etcd", "status", "-v"]).says(
        0,
        &[
            "etcd1",
            "https://10.99.0.13:2380",
            "https://10.99.0.13:2379",
        ],
    );
    lab.succeed(&["etcd", "status", "--hashes"])
        .says(0, &["the same data at revision"]);
    lab.succeed(&["etcd", "status", "--failures", "1"]).says(
        0,
        &[
            "3 of 3 voters healthy, quorum 2, failure tolerance 1",
            "promote the learner",
            "survives the failure of any 1 of the healthy members",
        ],
    );
    lab.succeed(&["etcd", "status", "--failures", "2"])
        .says(0, &["the quorum is lost if these fail: etcd1 + etcd2"]);
    let all = lab.succeed(&["etcd", "status", "--hashes", "--failures=2", "-o", "json"]);
    let all: Value = serde_json::from_str(&all.stdout).expect("JSON");
    assert_eq!(all["view"]["alarms"], serde_json::json!([]));
    assert_eq!(all["voters"]["tolerance"], 1);
    assert_eq!(all["fatal_failures"][0], "etcd1 + etcd2");
    assert_eq!(all["hashes"]["same"], true);

    let other = if leader(&lab) == "etcd2" {
        "etcd3"
    } else {
        "etcd2"
    };
    lab.kopsrun(&["etcd", "move-leader", other])
        .says(5, &[" the etcd leader\n  - ", "not confirmed"]);
    lab.succeed(&["etcd", "move-leader", other, "--yes"])
        .says(0, &["is now the leader"]);
    assert_eq!(leader(&lab), other);
    lab.kopsrun(&["etcd", "remove", "etcd1", "--yes"])
        .says(5, &["is healthy, and 2 voters would be left"]);
    lab.kopsrun(&["etcd", "remove", "etcd9", "--yes"])
        .says(5, &["there is no member etcd9"]);

    space_is_won_back(&lab);
    learners_come_and_go(&lab);

    // The leader dies: an election is no lost quorum.
    lab.succeed(&["etcd", "move-leader", "etcd3", "--yes"]);
    lab.sh("node3", "pkill -STOP -x etcd");
    let status = lab.kopsrun(&["etcd", "status"]);
    assert!(
        status.text().contains("2 of 3 voters healthy") && !status.text().contains("QUORUM"),
        "{status}"
    );
    lab.run(&["kill", "node3"]);
    lab.kopsrun(&["etcd", "add", "https://10.99.0.14:2380", "--yes"])
        .says(5, &["etcd3 is unhealthy"]);
    lab.kopsrun(&["etcd", "status", "--hashes"])
        .says(2, &["2 of 3 voters healthy", "its hash can't be compared"]);
    lab.kopsrun(&["etcd", "defrag", "--yes"])
        .says(5, &["etcd3 is unhealthy"]);
    lab.succeed(&["etcd", "remove", "etcd3", "--plan"])
        .says(0, &["plan only", "2 voters, 2 healthy"]);
    lab.succeed(&["etcd", "remove", "etcd3", "--yes"])
        .says(0, &["is removed"]);
    let members = lab.succeed(&["etcd", "status"]).stdout;
    assert!(!members.contains("etcd3"), "{members}");
}

/// Until the alarm NOSPACE.
pub fn fill_database(lab: &TestLab) {
    fill_keys(lab, "big");
}

/// `key` is a word of the shell, in which `$n` counts the writes.
fn fill_keys(lab: &TestLab, key: &str) {
    let fill = r#"etcdctl() { ETCDCTL_API=3 /usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/ssl/etcd/ssl/ca.pem \
        --cert=/etc/ssl/etcd/ssl/admin-node1.pem --key=/etc/ssl/etcd/ssl/admin-node1-key.pem "$@"; }
        for n in $(seq 60); do head -c 700000 /dev/urandom | base64 -w0 | etcdctl put KEY 2>&1 | grep -q 'space exceeded' && exit 0; done; exit 1"#;
    lab.run(&["sh", "node1", "bash", "-c", &fill.replace("KEY", key)]);
}

fn live_objects_are_named_and_deleted(lab: &TestLab) {
    // The file reaches the quota long before the live data do.
    let mut reclaims = (0..20).map(|round| {
        fill_keys(lab, &format!("/registry/configmaps/shop/{round}-$n"));
        lab.kopsrun(&["etcd", "reclaim", "--yes"])
    });
    let full = reclaims.find(|ran| ran.code != 0).expect("a full database");
    full.says(
        2,
        &["most of all: configmaps (", "kubectl delete configmaps"],
    );
    lab.run(&[
        "etcdctl",
        "node1",
        "del",
        "--prefix",
        "/registry/configmaps/",
    ]);
    lab.follow_hint(&full, "etcd reclaim")
        .says(0, &["no alarm is left"]);
}

/// Fills the database while another run has the cluster lock. No lock can be taken then, but the
/// one that is held must count.
fn a_held_lock_counts_in_a_full_database(lab: &TestLab) {
    let granted = lab.run(&["etcdctl", "node1", "lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).expect("an ID");
    let lock = ["put", "/kopsrun/lock", "another run", "--lease", lease];
    lab.run(&[&["etcdctl", "node1"][..], &lock].concat());
    fill_database(lab);

    lab.kopsrun(&["etcd", "compact", "--keep-revisions", "0", "--yes"])
        .says(6, &["the cluster is locked by another run"]);
    lab.run(&["etcdctl", "node1", "lease", "revoke", lease]);
}

fn space_is_won_back(lab: &TestLab) {
    a_held_lock_counts_in_a_full_database(lab);
    lab.kopsrun(&["etcd", "status"])
        .says(2, &["ALARM: NOSPACE"]);
    lab.kopsrun(&["etcd", "disarm", "--yes"])
        .says(2, &["would come back", "kopsrun etcd reclaim"]);
    lab.succeed(&["etcd", "compact", "--keep-revisions", "0", "--yes"])
        .says(0, &["compacted the history before revision"]);
    // Under the alarm it doesn't go by what the members call free.
    let defrag = ["etcd", "defrag", "--free", "90", "--yes"];
    lab.succeed(&defrag).says(0, &["3 databases defragmented"]);
    lab.succeed(&["etcd", "disarm", "--yes"])
        .says(0, &["no alarm is left"]);
    lab.succeed(&defrag).says(0, &["nothing to do"]);
    fill_database(lab);
    lab.follow_hint(
        lab.kopsrun(&["doctor"]).says(2, &["quota of 16 MiB"]),
        "etcd reclaim",
    );
    live_objects_are_named_and_deleted(lab);
    lab.run(&["etcdctl", "node1", "put", "again", "writable"]);
    lab.succeed(&["etcd", "status", "--hashes"])
        .says(0, &["the same data"]);
}

fn learners_come_and_go(lab: &TestLab) {
    let url = "https://10.99.0.14:2380";
    lab.kopsrun(&["etcd", "add", "10.99.0.14", "--yes"])
        .says(5, &["is not a peer URL"]);
    lab.succeed(&["etcd", "add", url, "--yes"])
        .says(0, &["as learner"]);
    lab.kopsrun(&["etcd", "add", "https://10.99.0.15:2380", "--yes"])
        .says(5, &["already has a learner"]);
    let list = lab.kopsrun(&["etcd", "status", "--output", "json"]);
    let list: Value = serde_json::from_str(&list.stdout).expect("JSON");
    let found = list["view"]["members"]
        .as_array()
        .expect("members")
        .iter()
        .find(|m| m["learner"] == true);
    let id = found.expect("the learner")["id"]
        .as_str()
        .expect("an id")
        .to_owned();
    lab.kopsrun(&["etcd", "promote", &id, "--yes"])
        .says(5, &["would add an unhealthy voter"]);
    lab.follow_hint(&lab.kopsrun(&["doctor"]), "etcd remove")
        .says(0, &["is removed"]);
    well(lab);
}
