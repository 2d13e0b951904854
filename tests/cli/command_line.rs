//! Names of commands, options in front of them, exit codes of typos, prompts, and runs that were left unfinished.

use crate::wrong_inputs::{CommandOutput, WrongInput, case, tasks};
use kopsrun::journal::{EventSink, RecordedRun, RunEvent, RunMeta};

fn run(case: &WrongInput, line: &str) -> CommandOutput {
    case.kopsrun(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_shows(shown: &str, code: u8, text: &str) {
    let end = format!("exit {code}, 0 answers not asked for");
    assert!(shown.contains(&end) && shown.contains(text), "{shown}");
}

#[test]
fn a_typo_is_not_an_unhealthy_cluster() {
    let case = case(&[]);
    run(&case, "status --outptu json").says(64, &["--output"]);
    run(&case, "backup").says(64, &["Usage: kopsrun backup"]);
    run(&case, "ansible-playbook --no-such").says(2, &["--no-such"]);
    run(&case, "-h").says(0, &["Start:\n  init ", "History:\n  runs "]);
    run(&case, "explain 64").says(0, &["mistyped option"]);
    run(&case, "version -o json").says(0, &[env!("CARGO_PKG_VERSION"), "\"arch\""]);
    run(&case, "certs check nod1 -i node1,").says(4, &["did you mean node1?"]);
}

#[test]
fn a_limit_is_honoured_or_refused() {
    let case = case(&[]);
    for line in [
        "restore etcd set -l a",
        "replace-node a -l a",
        "doctor -l a",
    ] {
        run(&case, line).says(64, &["can't be limited"]);
    }
    let listed = run(&case, "exec all -i a,b -l b --list-hosts -o json");
    listed.says(0, &[r#"{"hosts":["b"]}"#]);
}

#[test]
fn options_may_come_before_the_command() {
    let case = case(&[("other.ini", "c ansible_connection=local\n")]);
    run(&case, "-i other.ini -o yaml inventory --list").says(0, &["c:\n"]);
    run(&case, "inventory --list --output yaml").says(0, &["etcd:\n"]);
    assert!(!case.path().join("yaml").exists());
    let words = "-i other.ini exec c -- printf <%s> chdir=/none -o".split(' ');
    let words: Vec<&str> = words.chain(["it's one"]).collect();
    case.kopsrun(&words)
        .says(0, &["<chdir=/none><-o><it's one>"]);
    run(&case, "ansible a -i inventory.yml -o -a pwd")
        .says(0, &["a | CHANGED | rc=0 | (stdout) /"]);
    run(&case, "-i other.ini runs -o json").says(0, &["other.ini"]);
}

#[test]
fn runs_are_recorded_as_they_were_typed() {
    let case = case(&[]);
    run(&case, "replace-node none --plan").says(5, &[]);
    run(&case, "node drain none --plan").says(5, &[]);
    run(&case, "runs").says(0, &[" replace-node none --plan", " node drain none --plan"]);
}

#[test]
fn an_administrators_key_is_not_shown() {
    let shown = case(&[]).on_terminal(&[], &["kopsrun", "access", "kubeconfig"]);
    assert_shows(&shown, 5, "kubeconfig --output-file");
}

#[test]
fn status_is_watched_on_a_terminal_until_ctrl_c() {
    let case = case(&[]);
    run(&case, "status --watch").says(5, &["needs a terminal"]);
    let words = ["kopsrun", "status", "--watch", "1s"];
    let shown = case.on_terminal(&[("updated[\\s\\S]*updated", "\x03")], &words);
    assert_shows(&shown, 0, "press Ctrl-C to stop");
}

#[test]
fn one_signal_ends_a_prompt() {
    for echo in [true, false] {
        let case = tasks(&format!("    - pause: {{prompt: Ready, echo: {echo}}}\n"));
        for signal in ["\x03", "SIGTERM"] {
            let shown = case.on_terminal(&[("Ready.*:", signal)], &["kopsrun", "play", "site.yml"]);
            assert_shows(&shown, 99, "");
        }
    }
}

/// The record of a process that was killed at its question, or behind its first step.
fn leave_run(case: &WrongInput, node: &str, inventory: &str, has_step: bool) -> String {
    let inventory = vec![case.path().join(inventory)];
    let meta = RunMeta {
        options: serde_json::json!({ "node": node }),
        ..RunMeta::new("replace-node", &[node.to_owned()], inventory)
    };
    let root = case.path().join(".local/state/kopsrun/runs");
    let run = RecordedRun::create(&root, meta, None).expect("a record");
    let mut events =
        vec![serde_json::json!({"event": "plan", "title": "Replace", "notes": [], "steps": []})];
    if has_step {
        events.push(serde_json::json!({"event": "step_started", "step": "one", "title": "One"}));
    }
    for event in events {
        run.emit(serde_json::from_value::<RunEvent>(event).expect("an event"));
    }
    run.id().to_owned()
}

#[test]
fn unfinished_runs_are_listed_and_dismissed() {
    let case = case(&[]);
    leave_run(&case, "foreign", "other-cluster.yml", false);
    run(&case, "resume").says(0, &["nothing to resume"]);
    let waiting = leave_run(&case, "a", "inventory.yml", false);
    let begun = leave_run(&case, "b", "inventory.yml", true);
    run(&case, "resume --yes").says(5, &["2 runs are unfinished", &waiting, &begun]);
    run(&case, &format!("runs dismiss {waiting}")).says(0, &["dismissed"]);
    run(&case, &format!("runs dismiss {waiting}")).says(5, &["'refused'"]);
    run(&case, "resume").says(5, &["not confirmed", &begun]);

    run(&case, &format!("runs dismiss {begun}")).says(5, &["not rolled back"]);
    let dismiss =
        |answers: &[_]| case.on_terminal(answers, &["kopsrun", "runs", "dismiss", &begun]);
    assert_shows(&dismiss(&[("y/n", "N\\n")]), 5, "--yes");
    let answers = [
        ("y/n", "\\n"),
        ("yes or no", "ja\\n"),
        ("yes or no", "y\\n"),
    ];
    let record = case.path().join(".local/state/kopsrun/runs").join(&begun);
    std::fs::write(record.join("intents-in-etcd"), "/kopsrun/intents/b/").expect("written");
    assert_shows(
        &dismiss(&answers),
        0,
        "etcdctl del --prefix /kopsrun/intents/b/",
    );
    run(&case, "resume").says(0, &["nothing to resume"]);
    run(&case, &format!("runs show {begun}")).says(0, &["dismissed by"]);
}

#[test]
fn the_only_unfinished_run_is_resumed() {
    let case = tasks("    - pause: {prompt: Ready}\n    - debug: msg=reached\n");
    let words = ["kopsrun", "-i", "inventory.yml", "play", "site.yml"];
    assert_shows(&case.on_terminal(&[("Ready:", "\x03")], &words), 99, "");
    let answers = [("site.yml.*y/n", "yes\\n"), ("Ready:", "\\n")];
    assert_shows(
        &case.on_terminal(&answers, &["kopsrun", "resume"]),
        0,
        "reached",
    );
    run(&case, "resume").says(0, &["nothing to resume"]);
}
