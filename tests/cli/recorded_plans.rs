//! Plans and refusals from the states that the lab has recorded, without any machine.

use crate::wrong_inputs::{CommandOutput, case};
use serde::Deserialize;
use serde_json::{Value, json};
use std::fmt::Write;
use std::fs;

const STATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/states");
const CONSENTS: &str = "--skip-check=backup --force --delete-emptydir-data --skip-check=downtime";
const COMMANDS: [&str; 12] = [
    "doctor",
    "node drain node4",
    "remove-node node1 CONSENTS",
    "remove-node node3 --fenced node3 CONSENTS",
    "remove-node node4",
    "remove-node node4 --fenced node4 CONSENTS",
    "replace-node node3 --skip-check=backup",
    "replace-node node4",
    "replace-node node4 --in-place CONSENTS",
    "add-node node5",
    "certs renew --limit node1,node2",
    "recover",
];

fn read_recording(name: &str) -> Value {
    let text = fs::read(format!("{STATES}/{name}.json")).expect("a recording");
    serde_json::from_slice(&text).expect("JSON")
}

fn plan_from(report: &Value, command: &str) -> CommandOutput {
    let plan = if command == "doctor" { "" } else { " --plan" };
    let line = format!("{command}{plan} --from-report report.json");
    let words: Vec<_> = line.split(' ').collect();
    case(&[("report.json", &report.to_string())]).kopsrun(&words)
}

/// Returns a recording in which the values at these JSON pointers into the state are replaced.
fn change_state(name: &str, changes: &Value) -> Value {
    let mut report = read_recording(name);
    for (pointer, value) in changes.as_object().expect("pointers and values") {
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
        for command in COMMANDS {
            let output = plan_from(&report, &command.replace("CONSENTS", CONSENTS)).text;
            writeln!(text, "$ kopsrun {command}").expect("written");
            for line in output.lines() {
                writeln!(text, "{line}").expect("written");
            }
            text.push('\n');
        }

        insta::with_settings!({ snapshot_path => "../vectors/plans", prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!(format!("recorded-{name}"), text);
        });
    }
}

/// One entry of `tests/vectors/faults.json`: a recording with a planted fault, and the result that a
/// command must give.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PlantedFault {
    fault: String,
    recording: String,
    changes: Value,
    command: String,
    code: i32,
    says: Vec<String>,
}

#[test]
fn each_planted_fault_is_named() {
    let text = fs::read(format!("{STATES}/../faults.json")).expect("the faults");
    let faults: Vec<PlantedFault> = serde_json::from_slice(&text).expect("a list of faults");
    assert!(!faults.is_empty());

    let mut wrong = Vec::new();
    for planted in faults {
        let report = change_state(&planted.recording, &planted.changes);
        let output = plan_from(&report, &planted.command.replace("CONSENTS", CONSENTS));

        // Long lines are wrapped.
        let text = output.text.split_whitespace().collect::<Vec<_>>().join(" ");
        let is_named = planted.says.iter().all(|words| text.contains(words));
        if output.code != planted.code || !is_named {
            wrong.push(format!(
                "{}: exit code {}: {text}",
                planted.fault, output.code
            ));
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
    plan_from(&report, "add-node node5");
    plan_from(&report, &format!("remove-node node1 {CONSENTS}"));

    assert!(!trace.exists());
}

#[test]
fn a_report_gives_only_plans_and_must_be_a_report() {
    plan_from(&json!({}), "remove-node node4").says(4, &["report.json", "doctor --report"]);
    let report = read_recording("units-healthy");
    plan_from(&report, "restore etcd latest").says(4, &["needs a backup set"]);

    let without_plan = case(&[]).kopsrun(&["remove-node", "node4", "--from-report", "report.json"]);
    assert!(
        without_plan.text.contains("--plan"),
        "{}",
        without_plan.text
    );
}

#[test]
fn the_name_of_a_unit_is_one_word_of_a_hint() {
    let changes = json!({ "/hosts/node1/readings/read/failed": ["x;reboot"] });
    let output = plan_from(&change_state("units-healthy", &changes), "doctor");
    assert!(output.text.contains("-u 'x;reboot'"), "{}", output.text);
}
