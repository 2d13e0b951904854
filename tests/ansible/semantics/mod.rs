//! `ansible_semantics = 2.19` beside the real ansible-core 2.19.
//!
//! Each line of `probes.jsonl` has a task and Ansible's outcome of it, with the variables and files of this directory. `differs`
//! marks what docs/language.md lists: one of the two programs must fail then.
//! `KOPSRUN_ANSIBLE=ask` installs ansible-core 2.19 and checks the recorded outcomes too.
#![allow(
    clippy::disallowed_methods,
    reason = "tests read the environment of the machine that they run on"
)]

use crate::oracle;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ansible/semantics");

#[derive(Deserialize)]
struct SemanticsProbe {
    task: Json,
    outcome: Json,
    #[serde(default)]
    differs: bool,
}

/// What is compared of a result. Messages of failures are not.
fn outcome(result: &Json) -> Json {
    if result["failed"] == true {
        json!("FAILS")
    } else if let Some(items) = result["results"].as_array() {
        items.iter().map(|item| item["msg"].clone()).collect()
    } else if result["skipped"] == true {
        json!("SKIPPED")
    } else {
        result
            .get("ansible_facts")
            .unwrap_or(&result["msg"])
            .clone()
    }
}

fn outcomes(probes: &[SemanticsProbe], command: &mut Command) -> Vec<Json> {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    for name in ["files", "templates"] {
        std::os::unix::fs::symlink(Path::new(HERE).join("files"), dir.join(name)).expect("linked");
    }
    // Ansible looks for an `include` of a task's argument only beside the playbook.
    fs::copy(dir.join("files/n.j2"), dir.join("n.j2")).expect("copied");
    let names: Vec<String> = (0..probes.len()).map(|index| format!("r{index}")).collect();
    let mut tasks = Vec::new();
    for (probe, name) in probes.iter().zip(&names) {
        let mut task = probe.task.clone();
        task["register"] = json!(name);
        tasks.push(task);
    }
    let content = format!("{{{{ [{}] | to_json }}}}", names.join(", "));
    tasks.push(json!({ "copy": { "content": content, "dest": dir.join("results.json") } }));
    let play = json!([{
        "hosts": "localhost",
        "gather_facts": false,
        "ignore_errors": true,
        "vars_files": [Path::new(HERE).join("vars.yml")],
        "tasks": tasks,
    }]);
    fs::write(dir.join("site.yml"), play.to_string()).expect("written");
    let done = command
        .arg("site.yml")
        .current_dir(dir)
        .env_clear()
        .envs([
            ("PATH", "/usr/bin:/bin"),
            ("LC_ALL", "C.UTF-8"),
            ("KOPSRUN_ANSIBLE_SEMANTICS", "2.19"),
        ])
        .env("HOME", dir)
        .stdin(Stdio::null())
        .output()
        .expect("it starts");
    let results = fs::read(dir.join("results.json")).unwrap_or_else(|_| panic!("{done:?}"));
    let results: Vec<Json> = serde_json::from_slice(&results).expect("JSON");
    results.iter().map(outcome).collect()
}

#[test]
fn templates_and_conditions_mean_what_they_do_in_2_19() {
    let lines = fs::read_to_string(Path::new(HERE).join("probes.jsonl")).expect("the probes");
    let probes: Vec<SemanticsProbe> = lines
        .lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect();
    if std::env::var("KOPSRUN_ANSIBLE").is_ok_and(|mode| mode == "ask") {
        let program =
            oracle::python_with("ansible-core==2.19.15\n").with_file_name("ansible-playbook");
        for (probe, theirs) in probes
            .iter()
            .zip(outcomes(&probes, &mut Command::new(program)))
        {
            assert_eq!(probe.outcome, theirs, "{}", probe.task);
        }
    }
    let ours = outcomes(
        &probes,
        Command::new(env!("CARGO_BIN_EXE_kopsrun")).arg("play"),
    );
    let wrong: Vec<String> = probes
        .iter()
        .zip(ours)
        .filter(|(probe, ours)| {
            if probe.differs {
                (probe.outcome == "FAILS") == (*ours == "FAILS")
            } else {
                probe.outcome != *ours
            }
        })
        .map(|(probe, ours)| format!("{}: {ours}, in 2.19 {}", probe.task, probe.outcome))
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
