//! Whichever command a person types first in a bad night, its hints lead to a plan, never in a circle, and that plan to a healthy etcd.
//! Needs root and the lab.

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::etcd_members::{fill_database, small};
use crate::machines::{LOSE, TestLab};
use std::collections::BTreeMap;

const NODES: [&str; 3] = ["node1", "node2", "node3"];

/// Commands that change nothing before they have asked.
const RECOVERY: [&str; 5] = [
    "recover",
    "replace-node",
    "restore etcd",
    "etcd reclaim",
    "etcd remove",
];

/// The commands of a recovery in these lines that can be typed as they stand.
fn collect_hints(lab: &TestLab, text: &str) -> Vec<String> {
    let text = lab.remove_inventory_option(text);
    let hints = text.split(": kopsrun ").skip(1);
    let hints = hints.filter_map(|rest| rest.split(['\n', ';', ',', '"']).next());
    let has_blank = |hint: &str| {
        ["NODE", "SET", "HOST"]
            .iter()
            .any(|word| hint.contains(word))
    };
    hints
        .filter(|hint| !has_blank(hint) && RECOVERY.iter().any(|verb| hint.starts_with(verb)))
        .map(|hint| hint.trim().to_owned())
        .collect()
}

/// What `doctor` advises about etcd: one command.
#[track_caller]
fn advice_of_doctor(lab: &TestLab) -> String {
    let ran = lab.kopsrun(&["doctor", "--output", "json"]);
    let findings: Vec<serde_json::Value> = serde_json::from_str(&ran.stdout).expect("JSON");
    let bad = findings
        .iter()
        .filter(|one| one["about"] == "cluster" && one["what"] == "etcd" && one["state"] == "bad");
    let mut commands: Vec<String> = bad
        .filter_map(|one| {
            collect_hints(lab, &one["advice"].to_string())
                .into_iter()
                .next()
        })
        .collect();
    commands.dedup();
    assert_eq!(commands.len(), 1, "{ran}");
    commands.remove(0)
}

/// Types the last command of `way` without `--yes`, and then every hint of its refusal. Returns the first command that asks for a confirmation.
/// A refusal changes nothing, so a command is typed once: `plans` has the result of each.
fn follow_all_hints(lab: &TestLab, way: &[&str], plans: &mut BTreeMap<String, String>) -> String {
    let (line, before) = way.split_last().expect("a command");
    assert!(!before.contains(line), "a circle: {way:?}");
    if let Some(plan) = plans.get(*line) {
        return plan.clone();
    }
    let ran = lab.kopsrun(&line.split(' ').collect::<Vec<_>>());
    let mut found = Vec::new();
    if ran.text().contains("not confirmed") {
        found.push((*line).to_owned());
    } else {
        for hint in collect_hints(lab, &ran.text()) {
            found.push(follow_all_hints(
                lab,
                &[way, &[hint.as_str()]].concat(),
                plans,
            ));
        }
    }
    assert!(!found.is_empty(), "{way:?} ends: {ran}");
    plans.insert((*line).to_owned(), found[0].clone());
    found.remove(0)
}

/// Every hint from each of these commands leads to a plan. Then `doctor`'s way is carried out.
#[track_caller]
fn walk_hints(lab: &TestLab, first_tries: &[&str]) {
    let (advice, mut plans) = (advice_of_doctor(lab), BTreeMap::new());
    for first in first_tries {
        follow_all_hints(lab, &[first], &mut plans);
    }
    let plan = follow_all_hints(lab, &[&advice], &mut plans);
    lab.succeed(&plan.split(' ').chain(["--yes"]).collect::<Vec<_>>());
    ClusterCheck::of_etcd(lab, &NODES[..lab.names().len()])
        .with_known_fault(STORED_LEARNER)
        .assert_healthy(&plan);
    assert!(lab.etcdctl("node1", &["get", "a"]).contains("kept"));
}

fn start_etcd(name: &str, hosts: &[&str]) -> TestLab {
    let lab = TestLab::with(name, "etcd-35", hosts);
    lab.etcdctl("node1", &["put", "a", "kept"]);
    lab
}

/// The alarm forbids the replacement, and the lost member forbids making room.
#[test]
#[ignore = "make test-full"]
fn a_full_database_and_a_lost_member() {
    let lab = start_etcd("fullandlost", &NODES);
    small(&lab);
    fill_database(&lab);
    // With a damaged database, `recover` leaves the decision to a person.
    lab.sh(
        "node3",
        "systemctl stop etcd; : >/var/lib/etcd/member/snap/db",
    );
    let plan = follow_all_hints(&lab, &["recover"], &mut BTreeMap::new());
    assert!(plan.starts_with("etcd remove"), "{plan}");
    lab.sh("node3", "rm -r /var/lib/etcd/member");
    walk_hints(&lab, &["replace-node node3", "etcd reclaim", "etcd defrag"]);
}

/// Two of three disks are there, but one is a learner's.
#[test]
#[ignore = "make test-full"]
fn a_voter_is_lost_in_the_middle_of_a_replacement() {
    let lab = start_etcd("midway", &NODES);
    lab.sh("node3", LOSE);
    assert!(lab.kill_at(
        &["replace-node", "node3", "--yes"],
        ("step_succeeded", "start", 0)
    ));
    lab.sh("node2", LOSE);
    for host in ["node1", "node3"] {
        lab.sh(host, "systemctl stop etcd");
    }
    lab.kopsrun(&["recover", "--plan"]).says(
        0,
        &[
            "best recovery source: the data on node1",
            "the surviving data is at revision",
        ],
    );
    walk_hints(&lab, &["recover", "recover --from node1"]);
}

#[test]
#[ignore = "more situations of the same kind: make test-long"]
fn stopped_members_a_learner_of_nobody_and_lost_disks() {
    let lab = start_etcd("hints", &NODES);
    for host in NODES {
        lab.sh(host, "systemctl stop etcd");
    }
    walk_hints(&lab, &["recover", "replace-node node2", "etcd reclaim"]);
    lab.succeed(&["etcd", "add", "https://10.99.0.14:2380", "--yes"]);
    walk_hints(&lab, &["recover", "replace-node node2 --in-place"]);
    lab.succeed(&["etcd", "add", "https://10.99.0.14:2380", "--yes"]);
    lab.sh("node2", LOSE);
    lab.succeed(&["recover", "--yes"]);
    for host in &NODES[1..] {
        lab.sh(host, LOSE);
    }
    walk_hints(
        &lab,
        &[
            "recover",
            "replace-node node2",
            "etcd status",
            "etcd remove etcd2",
        ],
    );
}

#[test]
#[ignore = "more situations of the same kind: make test-long"]
fn the_only_member_stops_and_then_loses_its_disk() {
    let lab = start_etcd("single", &NODES[..1]);
    crate::disasters::proven_set(&lab);
    lab.sh("node1", "systemctl stop etcd");
    walk_hints(&lab, &["recover", "replace-node node1"]);
    lab.sh("node1", LOSE);
    walk_hints(&lab, &["recover", "replace-node node1"]);
}
