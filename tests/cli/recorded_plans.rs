//! Plans and refusals from the states that the lab has recorded, without any machine.

use crate::wrong_inputs::{CommandOutput, case};
use serde_json::{Value, json};
use std::fmt::Write;
use std::fs;

const STATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/states");
const CONSENTS: &str = "--without-backup --force --delete-emptydir-data --allow-downtime";

fn read_recording(name: &str) -> Value {
    let text = fs::read(format!("{STATES}/{name}.json")).expect("a recording");
    serde_json::from_slice(&text).expect("JSON")
}

fn plan_from(report: &Value, command: &str) -> CommandOutput {
    let line = format!("{command} --plan --from-report report.json");
    let words: Vec<_> = line.split(' ').collect();
    case(&[("report.json", &report.to_string())]).kopsrun(&words)
}

/// Returns a healthy cluster in which the values at these JSON pointers into the state are replaced.
fn change_state(changes: &[(&str, Value)]) -> Value {
    let mut report = read_recording("units-healthy");
    for (pointer, value) in changes {
        let place = report["cluster"]["state"].pointer_mut(pointer);
        *place.expect(pointer) = value.clone();
    }
    report
}

#[test]
fn every_recorded_cluster_has_its_plans() {
    for file in fs::read_dir(STATES).expect("recordings") {
        let path = file.expect("a file").path();
        let name = path.file_stem().expect("a name").to_string_lossy();
        let report = read_recording(&name);

        let mut text = String::new();
        for host in ["node1", "node3", "node4"] {
            for command in [
                format!("node drain {host}"),
                format!("remove-node {host}"),
                format!("remove-node {host} --fenced {CONSENTS}"),
            ] {
                let output = plan_from(&report, &command).text;
                // The first line has the run's ID.
                let (_, plan) = output.split_once('\n').expect("several lines");
                writeln!(text, "$ kopsrun {command}\n{plan}").expect("written");
            }
        }

        insta::with_settings!({ snapshot_path => "../vectors/plans", prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!(format!("recorded-{name}"), text);
        });
    }
}

#[test]
fn all_refusals_come_at_once() {
    let report = change_state(&[
        (
            "/maintenance_tools",
            json!({ "read": ["kured is rebooting node2"] }),
        ),
        (
            "/hosts/node4/shared_directories",
            json!({ "read": ["/etc/kubernetes/pki"] }),
        ),
    ]);

    plan_from(&report, "remove-node node4").says(
        5,
        &[
            "default/bare",
            "--force",
            "kured",
            "--despite-others",
            "/etc/kubernetes/pki on node4",
        ],
    );
}

#[test]
fn each_fault_of_a_removal_is_refused_by_name() {
    let failed = || json!("failed");
    let read = |value: Value| json!({ "read": value });
    let no_other_api_server = vec![
        ("/hosts/node2/is_api_server_ready", read(json!(false))),
        ("/hosts/node3/is_api_server_ready", read(json!(false))),
    ];
    let cases = [
        (
            "node4",
            vec![("/hosts/node4/connection", failed())],
            "still running",
        ),
        (
            "node4",
            vec![
                ("/hosts/node4/has_kubelet", read(json!(false))),
                ("/hosts/node4/addresses", read(json!(["10.99.0.14"]))),
            ],
            "a different machine",
        ),
        (
            "node4",
            vec![("/hosts/node4/components/read/runs_api_server", json!(true))],
            "runs an API server",
        ),
        (
            "node4",
            vec![("/hosts/node4/components", failed())],
            "could not be read",
        ),
        ("node4", vec![("/volumes", failed())], "could not be read"),
        (
            "node4",
            vec![("/volumes", json!("not_asked"))],
            "was not read",
        ),
        ("node1", vec![("/etcd", failed())], "could not be read"),
        (
            "node1",
            vec![("/etcd_split", read(json!("etcd is split")))],
            "etcd is split",
        ),
        (
            "node1",
            vec![("/etcd_data", read(json!({ "outliers": ["etcd2"] })))],
            "data of etcd2 differs",
        ),
        ("node1", no_other_api_server, "no other control-plane node"),
    ];

    let mut wrong = Vec::new();
    for (host, changes, reason) in cases {
        let command = format!("remove-node {host} {CONSENTS}");
        let text = plan_from(&change_state(&changes), &command).text;
        let words: Vec<_> = text.split_whitespace().collect();
        if !words.join(" ").contains(reason) {
            wrong.push(format!("no '{reason}' in: {text}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A report comes from a stranger.
#[test]
fn the_text_of_a_report_is_no_template() {
    let directory = tempfile::tempdir().expect("a directory");
    let trace = directory.path().join("trace");
    let template = format!("{{{{ lookup('pipe', 'touch {}') }}}}", trace.display());
    let mut report = read_recording("units-healthy");
    for host in ["node1", "node4"] {
        report["cluster"]["hosts"][host]["variables"] =
            json!({ "ip": template, "ansible_host": template });
    }

    plan_from(&report, &format!("remove-node node4 {CONSENTS}")).says(0, &["node4"]);
    plan_from(&report, &format!("remove-node node1 {CONSENTS}"));

    assert!(!trace.exists());
}

#[test]
fn a_report_gives_only_plans_and_must_be_a_report() {
    plan_from(&json!({}), "remove-node node4").says(4, &["report.json", "doctor --report"]);
    let without_plan = case(&[]).kopsrun(&["remove-node", "node4", "--from-report", "report.json"]);
    assert!(
        without_plan.text.contains("--plan"),
        "{}",
        without_plan.text
    );
}
