//! The newest data wins against members that come back, an etcd that has started empty, and a second
//! controller. Needs root and the lab.

use crate::machines::{LOSE, TestLab, finish, wait_for};
use std::fs;
use std::time::Duration;

const START: &str = "systemctl start --no-block etcd";
const STOP: &str = "systemctl stop etcd";

fn read_key(lab: &TestLab, host: &str, key: &str) -> String {
    let value = lab.etcdctl(host, &["get", key, "--print-value-only"]);
    value.trim().to_owned()
}

fn wait_until_serving(lab: &TestLab, host: &str) {
    wait_for("etcd has a quorum", Duration::from_secs(60), || {
        lab.attempt(&["etcdctl", host, "get", "a"]).code == 0
    });
}

#[test]
fn fenced_members_that_come_back_dont_displace_the_recovered_data() {
    let lab = TestLab::with_etcd("return", "35");
    lab.etcdctl("node1", &["put", "a", "before"]);
    let set = crate::disasters::proven_set(&lab);
    for host in ["node2", "node3"] {
        lab.sh(host, &format!("{STOP}; systemctl stop ssh"));
    }
    lab.kopsrun(&["recover", "--yes", "--fenced", "node2", "--fenced", "node3"]);
    lab.etcdctl("node1", &["put", "a", "after"]);
    for host in ["node2", "node3"] {
        lab.sh(host, &format!("systemctl start ssh; {START}"));
    }
    wait_until_serving(&lab, "node2");
    assert_eq!(read_key(&lab, "node2", "a"), "before");

    let doctor = lab.kopsrun(&["doctor"]).text();
    assert!(doctor.contains("node1 has the newest data"), "{doctor}");
    assert!(!doctor.contains("replace-node node1"), "{doctor}");
    lab.succeed(&["backup", "create"]);
    lab.succeed(&["backup", "show", "latest", "a", "--raw"])
        .says(0, &["after"]);

    // Now only the old side answers.
    lab.sh("node1", STOP);
    lab.kopsrun(&["backup", "create"]).says(2, &["OLDER DATA"]);
    let status = lab.kopsrun(&["status"]).text();
    assert!(status.contains("OLDER DATA than the restored"), "{status}");
    let replace = ["replace-node", "node1", "--plan"];
    lab.kopsrun(&replace)
        .says(5, &["node1 has NEWER data", "recover --from node1"]);
    lab.kopsrun(&[&replace[..], &["--discard-data"]].concat())
        .says(0, &["LOST: the writes of another etcd cluster on node1"]);

    lab.kopsrun(&["restore", "etcd", &set, "--rollback", "--plan"])
        .says(0, &["LOST: the later writes on the disk of node1"]);

    lab.sh("node1", START);
    wait_until_serving(&lab, "node1");
    for host in ["node2", "node3"] {
        lab.sh(host, STOP);
    }
    for host in ["node2", "node3"] {
        lab.succeed(&["replace-node", host, "--discard-data", "--yes"]);
        assert_eq!(read_key(&lab, host, "a"), "after");
    }
}

#[test]
#[ignore = "make test-full"]
fn old_members_are_noticed_while_the_recovered_one_is_down() {
    let lab = TestLab::with_etcd("oldside", "35");
    let store = tempfile::tempdir().expect("a directory");
    let stores = format!("kopsrun_stores: [{}]", store.path().display());
    lab.write("group_vars/all.yml", &stores);
    lab.etcdctl("node1", &["put", "a", "before"]);
    for host in ["node2", "node3"] {
        lab.sh(host, &format!("{STOP}; systemctl stop ssh"));
    }
    lab.kopsrun(&["recover", "--yes", "--fenced", "node2", "--fenced", "node3"]);

    lab.run(&["replace", "node1"]);
    lab.trust_present_keys();
    for host in ["node2", "node3"] {
        lab.sh(host, &format!("systemctl start ssh; {START}"));
    }
    wait_until_serving(&lab, "node2");
    lab.kopsrun(&["replace-node", "node1", "--plan"])
        .says(0, &["LOST: what the cluster had before", "OLDER DATA"]);

    // The sets of the recovery have only node1's address, and another cluster ID.
    fs::remove_dir_all(lab.state().join("backups")).expect("removed");
    lab.kopsrun(&["status"]).says(2, &["OLDER DATA"]);
    lab.kopsrun(&["backup", "create"]).says(2, &["OLDER DATA"]);
    lab.kopsrun(&["recover", "--plan"])
        .says(5, &["from older data", "stop etcd on node2, node3"]);
}

#[test]
#[ignore = "make test-full"]
fn an_emptied_member_is_noticed_after_its_revision_has_passed_the_old_one() {
    let lab = TestLab::with("overtake", "etcd-35", &["node1"]);
    lab.etcdctl("node1", &["put", "a", "real"]);
    let set = crate::disasters::proven_set(&lab);
    let folder = tempfile::tempdir().expect("a directory");
    let store = format!("--store={}", folder.path().display());
    lab.succeed(&["backup", "copy", &set, &store]);
    let is_new = "sed -i /INITIAL_CLUSTER_STATE/s/existing/new/ /etc/etcd.env";
    lab.sh("node1", &format!("{LOSE}; {is_new}; {START}"));
    wait_until_serving(&lab, "node1");

    for count in 0..10 {
        lab.etcdctl("node1", &["put", "b", &count.to_string()]);
    }
    lab.kopsrun(&["backup", "create", "--drill", "--keep", "last=1"])
        .says(2, &["OTHER DATA"]);

    // A controller without any memory learns from the store what the cluster had.
    fs::remove_dir_all(lab.state().join("backups")).expect("removed");
    lab.kopsrun(&["backup", "create", &store])
        .says(2, &["OTHER DATA"]);
    lab.kopsrun(&["status", &store]).says(2, &["OTHER DATA"]);

    // While the store is down it can't know, and the set that it takes must not end the alarm.
    let away = folder.path().with_extension("away");
    fs::rename(folder.path(), &away).expect("moved");
    fs::write(folder.path(), "no directory").expect("written");
    let blind = lab.kopsrun(&["recover", "--yes", &store]);
    assert!(blind.code != 0, "{blind}");
    assert!(blind.text().contains("lost data is unknown"), "{blind}");
    lab.kopsrun(&["backup", "create", "--drill", &store])
        .says(2, &["VERIFIED"]);
    fs::remove_file(folder.path()).expect("removed");
    fs::rename(&away, folder.path()).expect("moved");
    lab.kopsrun(&[
        "backup",
        "copy",
        &crate::disasters::newest_set(&lab),
        &store,
    ]);
    lab.succeed(&["backup", "prune", "--keep", "last=1", &store]);
    lab.kopsrun(&["backup", "create", &store])
        .says(2, &["OTHER DATA"]);

    lab.kopsrun(&["recover", "--yes", &store]).says(0, &[&set]);
    assert_eq!(read_key(&lab, "node1", "a"), "real");
}

#[test]
#[ignore = "make test-full"]
fn a_recovery_that_waits_for_an_answer_keeps_others_out_and_looks_again() {
    let lab = TestLab::with_etcd("late", "35");
    lab.etcdctl("node1", &["put", "a", "in the backup"]);
    let set = crate::disasters::proven_set(&lab);
    lab.etcdctl("node1", &["put", "a", "newer"]);
    for host in ["node2", "node3"] {
        lab.sh(host, STOP);
    }

    let meanwhile = || {
        let other = tempfile::tempdir().expect("a directory");
        let mut second = lab.command(&["recover", "--yes"]);
        finish(second.env("XDG_STATE_HOME", other.path()))
            .says(6, &["locked by 'kopsrun restore etcd"]);
        lab.sh("node2", START);
        wait_until_serving(&lab, "node2");
    };
    lab.run_and_answer(&["restore", "etcd", &set], meanwhile)
        .says(5, &["etcd has quorum again"]);
    assert_eq!(read_key(&lab, "node1", "a"), "newer");
    lab.sh("node1", "test ! -e /run/kopsrun-recovery.lock");
}

#[test]
#[ignore = "make test-full"]
fn a_controller_that_has_missed_a_restore_takes_the_later_set() {
    let lab = TestLab::with_etcd("missed", "35");
    lab.etcdctl("node1", &["put", "a", "old"]);
    let set = crate::disasters::proven_set(&lab);
    let memory = lab.state().join("backups/.seen.json");
    let before = fs::read(&memory).expect("the known clusters");
    lab.succeed(&["restore", "etcd", &set, "--rollback", "--yes"]);
    lab.etcdctl("node1", &["put", "a", "new"]);
    lab.succeed(&["backup", "create", "--only", "etcd", "--drill"]);

    fs::write(&memory, before).expect("written");
    for host in ["node1", "node2", "node3"] {
        lab.sh(host, LOSE);
    }
    lab.kopsrun(&["recover", "--yes"])
        .says(0, &["restore etcd etcd-"]);
    assert_eq!(read_key(&lab, "node1", "a"), "new");
}
