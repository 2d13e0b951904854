//! `kopsrun recover` chooses what loses least, one disaster after the other. Needs root and the lab.

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::{LOSE, TestLab, finish};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

const NODES: [&str; 5] = ["node1", "node2", "node3", "node4", "node5"];
const RECOVER: [&str; 2] = ["recover", "--yes"];
const STOP: &str = "systemctl stop etcd";

#[track_caller]
fn has_keys(lab: &TestLab, wanted: &[&str]) {
    ClusterCheck::of_etcd(lab, &NODES[..lab.names().len()])
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("a recovery");
    let keys = lab.etcdctl("node3", &["get", "", "--from-key", "--keys-only"]);
    assert_eq!(keys.split_whitespace().collect::<Vec<_>>(), wanted);
}

/// The lab's etcd doesn't sync. One that does grows its file ahead of its pages.
#[test]
fn the_data_of_members_that_sync_beat_an_older_backup() {
    let lab = TestLab::with_etcd("sync", "35");
    let sync = "sed -i /UNSAFE_NO_FSYNC/d /etc/systemd/system/etcd.service; systemctl daemon-reload; systemctl restart etcd";
    for host in &NODES[..3] {
        lab.sh(host, sync);
    }
    lab.etcdctl("node1", &["put", "a", "in the backup"]);
    crate::disasters::proven_set(&lab);
    lab.etcdctl("node1", &["put", "b", &"x".repeat(100_000)]);
    for host in &NODES[..3] {
        lab.sh(host, STOP);
    }
    lab.sh(
        "node1",
        "[ $(stat -c %s /var/lib/etcd/member/snap/db) -gt 16000000 ]",
    );
    lab.kopsrun(&RECOVER).says(0, &["To do: start etcd"]);
    has_keys(&lab, &["a", "b"]);
}

#[test]
fn a_newer_set_in_a_store_beats_the_controllers() {
    let lab = TestLab::with_etcd("instore", "35");
    lab.etcdctl("node1", &["put", "a", "in both sets"]);
    let older = crate::disasters::proven_set(&lab);
    lab.etcdctl("node1", &["put", "b", "only in the store"]);
    let store = tempfile::tempdir().expect("a directory");
    let store = format!("--store={}", store.path().display());
    lab.succeed(&["backup", "create"]);
    let set = crate::disasters::drilled_set(&lab);
    lab.succeed(&["backup", "copy", &set, &store]);
    std::fs::remove_dir_all(lab.state().join("backups").join(&set)).expect("removed");
    for host in &NODES[..3] {
        lab.sh(host, LOSE);
    }

    lab.kopsrun(&["recover", "--plan", "--store=/unmounted"])
        .says(0, &["LOST: newer data, if it is in a store", "/unmounted"]);
    lab.kopsrun(&["restore", "etcd", &older, "--plan", &store])
        .says(0, &[&format!("LOST: the later writes in backup set {set}")]);
    lab.kopsrun(&["recover", "--yes", &store])
        .says(0, &[&format!("To do: restore etcd {set}")]);
    has_keys(&lab, &["a", "b"]);

    // The set that the restore has taken outlives the controller's sets.
    let restored = crate::disasters::newest_set(&lab);
    std::fs::remove_dir_all(lab.state().join("backups").join(&restored)).expect("removed");
    let status = lab.kopsrun(&["status", &store]).text();
    assert!(status.contains(&format!("{restored} taken")), "{status}");
    assert_ne!(restored, set);
}

#[test]
#[ignore = "make test-full"]
fn data_that_a_lost_controller_has_moved_aside_beats_an_older_backup() {
    let lab = TestLab::with_etcd("aside", "35");
    lab.etcdctl("node1", &["put", "a", "in the backup"]);
    let set = crate::disasters::proven_set(&lab);
    lab.etcdctl("node1", &["put", "b", "in no backup"]);
    lab.sh("node1", STOP);
    for host in &NODES[1..3] {
        lab.sh(host, LOSE);
    }
    let kept = tempfile::tempdir().expect("a directory");
    let copy = |from: &Path, to: &Path| {
        let copied = finish(Command::new("cp").arg("-aT").args([from, to]));
        assert_eq!(copied.code, 0, "{copied}");
    };
    copy(&lab.state(), kept.path());
    assert!(lab.kill_at(&RECOVER, ("step_succeeded", "aside", 0)));
    // The set that was made from node1's data is lost with the controller.
    std::fs::remove_dir_all(lab.state()).expect("removed");
    copy(kept.path(), &lab.state());
    // The next step may have begun.
    lab.sh("node1", "rm -rf /var/lib/etcd/member");

    lab.kopsrun(&["restore", "etcd", &set, "--plan"])
        .says(0, &["LOST: the newer writes of moved data: node1"]);
    let refused = lab.kopsrun(&RECOVER);
    let text = refused.says(5, &["a restore has moved it aside"]).text();
    let hint = text
        .lines()
        .find_map(|line| line.split_once("this command again: "));
    lab.sh("node1", hint.expect("a command").1);

    lab.kopsrun(&RECOVER).says(0, &["from a surviving member"]);
    has_keys(&lab, &["a", "b"]);
}

#[test]
#[ignore = "make test-full"]
fn members_that_run_and_cannot_be_asked_are_not_restored_over() {
    let lab = TestLab::with_etcd("silent", "35");
    lab.etcdctl("node1", &["put", "a", "in the backup"]);
    let set = crate::disasters::proven_set(&lab);
    lab.etcdctl("node1", &["put", "b", "in no backup"]);
    let rule = "INPUT -p tcp --dport 2379 -j REJECT --reject-with tcp-reset";
    for host in &NODES[..3] {
        lab.sh(host, &format!("iptables -I {rule}"));
    }
    for words in [&RECOVER[..], &["restore", "etcd", &set, "--yes"]] {
        lab.kopsrun(words)
            .says(5, &["etcd runs on node1, node2, node3", "firewall"]);
    }
    for host in &NODES[..3] {
        lab.sh(host, &format!("iptables -D {rule}"));
    }
    has_keys(&lab, &["a", "b"]);
}

#[test]
#[ignore = "make test-full"]
fn the_newer_of_survivor_and_backup_is_taken() {
    let lab = TestLab::with_etcd("night", "35");
    lab.sh("node1", STOP);
    lab.etcdctl("node2", &["put", "a", "in the backup, not on node1"]);
    lab.succeed(&["backup", "create"]);
    for host in &NODES[1..3] {
        lab.sh(host, LOSE);
    }
    lab.kopsrun(&RECOVER)
        .says(5, &["is not verified", "kopsrun backup drill"]);
    let set = crate::disasters::drilled_set(&lab);
    lab.kopsrun(&["recover"])
        .says(5, &[&format!("To do: restore etcd {set}"), "not confirmed"]);
    assert!(lab.kill_at(&RECOVER, ("step_succeeded", "restore", 0)));
    lab.kopsrun(&RECOVER).says(0, &["was interrupted"]);
    has_keys(&lab, &["a"]);

    lab.etcdctl("node1", &["put", "b", "in no backup"]);
    lab.run(&["replace", "node2", "node3"]);
    lab.sh("node1", STOP);
    lab.kopsrun(&RECOVER).says(
        5,
        &[
            "--accept-new-host-key node3",
            "--fenced node2 --fenced node3",
        ],
    );
    new_keys_are_confirmed_by_their_fingerprints(&lab);
    let plan = lab.kopsrun(&["restore", "etcd", &set, "--plan"]);
    // The first restore has raised the revision, so it no longer counts the writes since the set.
    plan.says(0, &["LOST", "how much was written", "has newer data"]);
    members_are_counted_in_the_data(&lab);
    lab.follow_hint(&plan, "recover").says(
        0,
        &["from a surviving member, then replace-node node2, then replace-node node3"],
    );
    has_keys(&lab, &["a", "b"]);
    lab.has_nothing_to_do(&RECOVER, &[]);
}

/// Confirms the key of node2 with the option that the web page uses, and that of node3 in the
/// inventory.
fn new_keys_are_confirmed_by_their_fingerprints(lab: &TestLab) {
    let plan = |more: &[&str]| lab.kopsrun(&[&["recover", "--plan"], more].concat());

    plan(&["--host-key", &format!("SHA256:{}", "A".repeat(43))])
        .says(5, &["no etcd or control-plane host presents"]);
    plan(&["--host-key", &lab.host_key_fingerprint("node2")]).says(
        5,
        &["confirmed by --host-key", "--accept-new-host-key node3"],
    );

    let listed = format!("kopsrun_host_key: {}", lab.host_key_fingerprint("node3"));
    lab.write("host_vars/node3.yml", &listed);
    plan(&[]).says(
        0,
        &[
            "confirmed by the inventory",
            "LOST: the writes that only other members had",
            "RESTART: etcd",
        ],
    );
}

/// Somebody has taken the lost machines out of the group.
fn members_are_counted_in_the_data(lab: &TestLab) {
    let all = std::fs::read_to_string(lab.inventory()).expect("an inventory");
    lab.write(
        "alone.yml",
        &all.replace("        node2:\n", "")
            .replace("        node3:\n", ""),
    );
    // Counted in the inventory, node1 would be a quorum that only has to be started.
    let ran = lab.bare(&["recover", "--plan", "-i", "alone.yml"]);
    assert!(
        ran.text()
            .contains("To do: recover etcd from a surviving member"),
        "{ran}"
    );
}

/// Each of the two is "another dead member" for the replacement of the other.
#[test]
#[ignore = "make test-full"]
fn two_of_five_members_are_lost_in_a_full_stop() {
    let lab = TestLab::with("five", "etcd-35", &NODES);
    lab.etcdctl("node1", &["put", "a", "kept"]);
    for (host, fate) in NODES.iter().zip([STOP, LOSE, LOSE, STOP, STOP]) {
        lab.sh(host, fate);
    }
    lab.kopsrun(&RECOVER)
        .says(0, &["3 of 5 members have their data: nothing is lost"]);
    has_keys(&lab, &["a"]);
}

/// The leader's data are the wrong ones, so its alarm may name a sound member.
#[test]
#[ignore = "make test-full"]
fn the_majority_decides_who_is_corrupt() {
    let lab = TestLab::with_etcd("corrupt", "35");
    lab.etcdctl("node1", &["put", "a", "the-right-value"]);
    lab.sh("node1", "systemctl stop etcd; sed -i s/the-right-value/the-wrong-value/g /var/lib/etcd/member/snap/db; \
         echo ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=5s >>/etc/etcd.env; systemctl start etcd");
    let begin = Instant::now();
    while !lab.etcdctl("node2", &["alarm", "list"]).contains("CORRUPT") {
        lab.kopsrun(&["etcd", "move-leader", "etcd1", "--yes"]);
        assert!(begin.elapsed() < Duration::from_secs(120), "no alarm");
        std::thread::sleep(Duration::from_secs(2));
    }
    lab.follow_hint(&lab.kopsrun(&["doctor"]), "recover")
        .says(0, &["clear the CORRUPT alarm, then replace-node node1"]);
    has_keys(&lab, &["a"]);
    assert!(lab.etcdctl("node1", &["get", "a"]).contains("right"));
}

/// Changes the member's database behind etcd's back.
const CHANGE_VALUE: &str = "systemctl stop etcd; sed -i s/the-right-value/the-wrong-value/g /var/lib/etcd/member/snap/db; systemctl start etcd";

fn change_value(lab: &TestLab, host: &str) {
    lab.sh(host, CHANGE_VALUE);
    assert!(lab.etcdctl(host, &["get", "a"]).contains("wrong"));
}

#[test]
#[ignore = "make test-full"]
fn wrong_data_without_an_alarm_reach_no_backup_and_no_new_member() {
    let lab = TestLab::with_etcd("outlier", "35");
    lab.etcdctl("node1", &["put", "a", "the-right-value"]);
    change_value(&lab, "node2");
    // Snapshots prefer a follower, so the odd member is one beside each of the others.
    for leader in ["etcd1", "etcd3"] {
        lab.succeed(&["etcd", "move-leader", leader, "--yes"]);
        let taken = lab.kopsrun(&["backup", "create"]);
        taken.says(0, &["DIFFERENT DATA on etcd2"]);
        assert!(!taken.text().contains("from etcd2"), "{taken}");
    }
    lab.kopsrun(&["backup", "show", &crate::disasters::newest_set(&lab)])
        .says(0, &["the same data on etcd1, etcd3"]);
    for change in [
        "replace-node node3 --in-place --yes",
        "etcd add https://10.99.0.14:2380 --yes",
    ] {
        lab.kopsrun(&Vec::from_iter(change.split(' ')))
            .says(5, &["data of etcd2 differs"]);
    }
    lab.follow_hint(&lab.kopsrun(&["doctor"]), "recover")
        .says(0, &["then replace-node node2"]);
    has_keys(&lab, &["a"]);

    // One against one, and the wrong one leads.
    change_value(&lab, "node2");
    lab.succeed(&["etcd", "move-leader", "etcd2", "--yes"]);
    lab.sh("node3", LOSE);
    let members = lab.etcdctl("node1", &["member", "list"]);
    for (line, code) in [
        ("replace-node node3 --yes", 5),
        ("recover --yes", 5),
        ("backup create", 2),
    ] {
        let refused = lab.kopsrun(&Vec::from_iter(line.split(' ')));
        refused.says(
            code,
            &[
                "(etcd1 against etcd2), in the key a",
                "kopsrun recover --from",
            ],
        );
        assert!(!refused.text().contains("-value"), "{refused}");
    }
    assert_eq!(lab.etcdctl("node1", &["member", "list"]), members);
    for host in &NODES[..2] {
        lab.sh(host, STOP);
    }
    lab.succeed(&["recover", "--from", "node1", "--yes"]);
    has_keys(&lab, &["a"]);
    assert!(lab.etcdctl("node2", &["get", "a"]).contains("right"));
}

#[test]
#[ignore = "make test-full"]
fn a_learner_with_wrong_data_is_not_promoted() {
    let lab = TestLab::with_etcd("oddlearner", "35");
    // More than one page of keys comes before it.
    for part in 0..4 {
        let puts = String::from_iter((0..100).map(|key| format!("put {part}-{key} x\\n")));
        let ssl = "/etc/ssl/etcd/ssl";
        lab.sh("node1", &format!("printf '\\n{puts}\\n\\n' | etcdctl --endpoints https://10.99.0.11:2379 --cacert {ssl}/ca.pem --cert {ssl}/admin-node1.pem --key {ssl}/admin-node1-key.pem txn"));
    }
    lab.etcdctl("node1", &["put", "a", "the-right-value"]);
    lab.sh("node3", LOSE);
    let replace = ["replace-node", "node3", "--yes"];
    lab.kill_after(&replace, "start");
    lab.sh("node3", "timeout 120 sh -c 'until grep -q the-right-value /var/lib/etcd/member/snap/db; do sleep 0.2; done'");
    lab.sh("node3", CHANGE_VALUE);
    let refused = lab.kopsrun(&replace);
    assert!(
        refused.code != 0 && refused.text().contains("in the key a"),
        "{refused}"
    );
    lab.succeed(&RECOVER);
    assert!(lab.etcdctl("node3", &["get", "a"]).contains("right"));
    ClusterCheck::of_etcd(&lab, &NODES[..3])
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("a second learner");
}

/// With its data and certificates, as after a new lease from DHCP.
#[test]
#[ignore = "one more kind of replacement: make test-long"]
fn a_member_has_a_new_address() {
    let lab = TestLab::with_etcd("moved", "35");
    lab.etcdctl("node1", &["put", "a", "kept"]);
    lab.sh("node3", "systemctl stop etcd");
    lab.change_address("node3", 13, 99);
    lab.kill_after_each_step(
        &["recover", "--yes", "--accept-new-host-key=node3"],
        &["verify"],
    );
    let health = lab.attempt(&["etcdctl", "node1", "endpoint", "health", "--cluster"]);
    assert_eq!(
        health
            .says(0, &["10.99.0.99"])
            .text()
            .matches("is healthy")
            .count(),
        3
    );
}
