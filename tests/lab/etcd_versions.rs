//! Every etcd operation on each supported version, and half-way between two. Needs root and the lab.
#![allow(
    clippy::print_stdout,
    reason = "how long each operation took is worth knowing"
)]
use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::{LOSE, TestLab};
use std::fs;

const NODES: [&str; 3] = ["node1", "node2", "node3"];

#[test]
#[ignore = "make test-full"]
fn etcd_3_6() {
    every_operation("36", None);
}

#[test]
fn etcd_3_5_16() {
    every_operation("35", None);
}

#[test]
#[ignore = "another version of what etcd_3_6 does: make test-long"]
fn etcd_3_5_30() {
    every_operation("3.5.30", None);
}

#[test]
#[ignore = "another version of what etcd_3_6 does: make test-long"]
fn etcd_3_5_37() {
    every_operation("3.5.37", None);
}

#[test]
#[ignore = "another version of what etcd_3_6 does: make test-long"]
fn etcd_3_7() {
    every_operation("37", None);
}

#[test]
#[ignore = "other versions of what etcd_3_6 does: make test-long"]
fn mixed_3_5_and_3_6() {
    every_operation("3.5.37", Some("36"));
}

#[test]
#[ignore = "other versions of what etcd_3_6 does: make test-long"]
fn mixed_3_6_and_3_7() {
    every_operation("36", Some("37"));
}

/// node2 has the `newer` one.
fn every_operation(version: &str, newer: Option<&str>) {
    let name = format!("v{}-{}", version.replace('.', ""), newer.unwrap_or("all"));
    let mut lab = TestLab::with_etcd(&name, version);
    lab.etcdctl("node1", &["put", "a", "kept"]);
    if let Some(newer) = newer {
        lab.sh("node2", "systemctl stop etcd");
        for file in fs::read_dir(lab.run(&["fetch-etcd", newer]).trim_end())
            .expect("programs")
            .flatten()
        {
            fs::copy(
                file.path(),
                lab.disk("node2")
                    .join("usr/local/bin")
                    .join(file.file_name()),
            )
            .expect("copied");
        }
        lab.sh("node2", "systemctl start etcd");
    }
    lab.more(&["node4"]);
    lab.write_inventory();
    let run = |line: &str| {
        let ran = lab.succeed(&line.split(' ').collect::<Vec<_>>());
        println!("{:.1} s: {line}", ran.took.as_secs_f32());
        ran
    };
    let change = |line: &str| {
        run(&format!("{line} --yes"));
        let check = ClusterCheck::of_etcd(&lab, &NODES);
        // Only 3.5.16 has this fault of its own.
        match version {
            "35" => check.with_known_fault(STORED_LEARNER).assert_healthy(line),
            _ => check.assert_healthy(line),
        }
        assert!(lab.etcdctl("node3", &["get", "a"]).contains("kept"));
    };
    for line in [
        "etcd status",
        "backup create --only etcd",
        "backup create",
        "backup drill",
    ] {
        run(line);
    }
    change("certs renew --only etcd");
    lab.sh("node3", LOSE);
    change("replace-node node3");

    let three = fs::read_to_string(lab.inventory()).expect("an inventory");
    lab.write(
        "inventory.yml",
        &three.replace(
            "    etcd:\n      hosts:\n",
            "    etcd:\n      hosts:\n        node4:\n",
        ),
    );
    run("add-node node4 --yes");
    change("etcd remove node4");
    lab.sh("node4", "systemctl disable -q --now etcd");
    lab.write("inventory.yml", &three);

    // A snapshot of somebody's cron job; and the first host has nothing that can restore it.
    lab.etcdctl("node1", &["snapshot", "save", "/root/cron.db"]);
    lab.sh("node1", "rm /usr/local/bin/etcdutl");
    for host in ["node1", "node3"] {
        lab.sh(host, LOSE);
    }
    let file = lab.disk("node1").join("root/cron.db").display().to_string();
    lab.kopsrun(&["backup", "drill", &file])
        .says(4, &["kopsrun backup import"]);
    let imported = run(&format!("backup import {file}")).stdout;
    let (_, rest) = imported.split_once("backup drill ").expect("a hint");
    let set = rest.split_whitespace().next().expect("a set");
    run(&format!("backup drill {set}"));
    change(&format!("restore etcd {set}"));

    for host in NODES {
        lab.sh(host, "systemctl stop etcd");
    }
    change("recover");
    for host in ["node1", "node3"] {
        lab.sh(host, LOSE);
    }
    change("recover");
}

/// A flag without a class would make operations refuse a cluster that uses it.
fn check_flags_are_classified(version: &str) {
    let lab = concat!(env!("CARGO_MANIFEST_DIR"), "/lab/lab");
    let run = |program: &str, words: &[&str]| {
        let output = std::process::Command::new(program).args(words).output();
        let output = output.expect("it runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let fetched = run(lab, &["fetch-etcd", version]);
    let directory = fetched.lines().next().expect("a directory");
    let help = run(&format!("{directory}/etcd"), &["--help"]);
    // A description may go on with a flag and a bracket.
    let words = help
        .lines()
        .filter_map(|line| line.trim_start().split([' ', '\t', ')']).next());
    let flags: Vec<&str> = words.filter_map(|word| word.strip_prefix("--")).collect();
    assert!(flags.len() > 60, "{help}");
    let is_unknown =
        |flag: &&str| kopsrun::cluster::etcd::etcd_flags::classify_flag(flag).is_none();
    let unknown: Vec<&str> = flags.into_iter().filter(is_unknown).collect();
    assert!(unknown.is_empty(), "etcd {version}: {unknown:?}");
}

#[test]
fn all_flags_of_etcd_3_4_and_3_5_are_classified() {
    ["34", "35"]
        .into_iter()
        .for_each(check_flags_are_classified);
}

#[test]
#[ignore = "make test-full"]
fn all_flags_of_etcd_3_6_and_3_7_are_classified() {
    ["36", "37"]
        .into_iter()
        .for_each(check_flags_are_classified);
}
