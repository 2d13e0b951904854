//! The etcd for events where it fares otherwise than the main one.

use super::cluster::EVENTS;
use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::TestLab;

const MEMBERS: [&str; 3] = ["node1", "node2", "node3"];

fn lose_member(lab: &TestLab, host: &str, unit: &str) {
    let script = format!(
        "systemctl kill -s KILL {unit}; systemctl stop {unit}; rm -r /var/lib/{unit}/member"
    );
    lab.sh(host, &script);
}

#[test]
#[ignore = "make test-full"]
fn its_members_are_replaced_alone_move_along_and_keep_no_main_one_waiting() {
    let mut lab = TestLab::with_etcd("events", "35");
    lab.run(&[&["quirk", "events-etcd"], &MEMBERS[..]].concat());
    lab.more(&["node4"]);
    lab.write_inventory();
    lab.etcdctl("node1", &[EVENTS, "put", "/event", "kept"]);
    let replace = |words: &[&str]| {
        lab.kopsrun(&[&["replace-node", "--yes", "--skip-check=backup"], words].concat())
    };
    let has_event = |host| {
        lab.etcdctl(host, &[EVENTS, "get", "/event"])
            .contains("kept")
    };

    let main_members = lab.etcdctl("node1", &["member", "list"]);
    lose_member(&lab, "node2", "etcd-events");
    let doctor = lab.kopsrun(&["doctor"]).text();
    assert!(doctor.contains("etcd2-events, a member of"), "{doctor}");
    replace(&["node2"]).says(0, &["3 healthy voters for events"]);
    assert!(has_event("node2"));
    assert_eq!(lab.etcdctl("node1", &["member", "list"]), main_members);

    replace(&["node3", "--with", "node4"]).says(0, &["3 healthy voters for events"]);
    assert!(has_event("node4"));
    let members = lab.etcdctl("node1", &[EVENTS, "member", "list"]);
    assert!(
        members.lines().count() == 3 && !members.contains("10.99.0.13"),
        "{members}"
    );
    lab.sh(
        "node3",
        "! systemctl is-enabled etcd-events && ! pgrep -x etcd",
    );

    lose_member(&lab, "node1", "etcd-events");
    lose_member(&lab, "node2", "etcd-events");
    lose_member(&lab, "node2", "etcd");
    replace(&["node2"]).says(0, &["the etcd for events is left out"]);
    ClusterCheck::of_etcd(&lab, &["node1", "node2", "node4"])
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("without events");
}
