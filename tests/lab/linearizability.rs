//! porcupine judges what six clients of etcd see while kopsrun works on the members. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "figures for people")]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::etcd_upgrade::all_run;
use crate::machines::kubernetes::PLANES;
use crate::machines::{LOSE, TestLab};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

/// Records the clients' history during `operation`. Returns the verdict of lab/history.go.
fn check_history(lab: &TestLab, operation: impl FnOnce()) -> String {
    // The machine of node2 is never replaced.
    let credentials = lab.disk("node2").join("etc/ssl/etcd/ssl");
    let files = ["ca.pem", "admin-node2.pem", "admin-node2-key.pem"];
    let mut command = lab.inside(lab.run(&["fetch-history"]).trim_end());
    command
        .args(files.map(|name| credentials.join(name)))
        .args([11, 12, 13].map(|host| format!("https://10.99.0.{host}:2379")))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut checker = command.spawn().expect("the checker starts");
    let output = BufReader::new(checker.stdout.take().expect("a pipe"));
    let mut lines = output.lines().map_while(Result::ok);
    assert_eq!(lines.next().as_deref(), Some("recording"));

    operation();

    // Waiting closes its standard input, which ends the recording.
    checker.wait().expect("the checker ends");
    let mut report = Vec::from_iter(lines);
    println!("{}", report.join(": "));
    report.pop().unwrap_or_default()
}

#[track_caller]
fn assert_linearizable(lab: &TestLab, operation: impl FnOnce()) {
    assert_eq!(check_history(lab, operation), "linearizable");
    let check = ClusterCheck::of_etcd(lab, &PLANES).with_known_fault(STORED_LEARNER);
    check.assert_healthy("a recorded history");
}

fn members_are_replaced(lab: &TestLab) {
    lab.succeed(&["etcd", "move-leader", "etcd3", "--yes"]);
    assert_linearizable(lab, || {
        lab.run(&["replace", "node3"]);
        let host_key = "--accept-new-host-key=node3";
        lab.succeed(&["replace-node", "node3", "--yes", host_key]);
        lab.sh("node1", LOSE);
        lab.succeed(&["replace-node", "node1", "--yes"]);
    });
}

fn etcd_is_upgraded(lab: &TestLab) {
    let programs = format!("--programs={}", lab.run(&["fetch-etcd", "35"]).trim_end());
    assert_linearizable(lab, || {
        lab.succeed(&["etcd", "upgrade", "--to=3.5", &programs, "--yes"]);
    });
    all_run(lab, "3.5");
}

fn authority_is_rotated(lab: &TestLab) {
    assert_linearizable(lab, || {
        lab.succeed(&["certs", "rotate", "--yes", "--skip-check=backup"]);
        lab.succeed(&["certs", "rotate", "--yes", "--commit"]);
    });
}

/// A restore takes acknowledged writes back, so it shows that the checker can fail.
fn restore_is_noticed(lab: &TestLab) {
    let verdict = check_history(lab, || {
        let set = crate::disasters::proven_set(lab);
        lab.succeed(&["restore", "etcd", &set, "--rollback", "--yes"]);
    });
    assert_eq!(verdict, "not linearizable");
}

#[test]
#[ignore = "make test-long"]
fn clients_see_one_history_until_a_restore() {
    let lab = &TestLab::with_etcd("history", "34");
    run_case!(members_are_replaced(lab));
    run_case!(etcd_is_upgraded(lab));
    run_case!(authority_is_rotated(lab));
    run_case!(restore_is_noticed(lab));
}
