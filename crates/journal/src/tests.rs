use super::*;
use std::fs;
use std::io::Write;
use std::path::Path;

fn start(root: &Path) -> RecordedRun {
    let meta = RunMeta::new("replace-node", &["node3".to_owned()], Vec::new());
    RecordedRun::create(root, meta, None).expect("a run")
}

fn step(name: &str) -> RunEvent {
    RunEvent::StepStarted {
        step: name.into(),
        title: name.into(),
    }
}

fn done(name: &str) -> RunEvent {
    RunEvent::StepSucceeded {
        step: name.into(),
        outcome: StepOutcome::Done,
        message: None,
        duration: 0.1,
    }
}

fn finished() -> RunEvent {
    RunEvent::RunFinished {
        end: RunEnd::Done,
        exit_code: 0,
        message: None,
        next: Vec::new(),
        commands: None,
    }
}

#[test]
fn an_ambiguous_short_id_names_its_runs() {
    let root = tempfile::tempdir().expect("a directory");
    let ids = ["20261120-224000-aaxy", "20261121-224000-bbxy"];
    for id in ids {
        let mut meta = RunMeta::new("play", &[], Vec::new());
        id.clone_into(&mut meta.id);
        RecordedRun::create(root.path(), meta, None).expect("a run");
    }
    let error = find(root.path(), "xy").expect_err("two match").to_string();
    assert!(error.starts_with("'xy' matches 2 runs"), "{error}");
    assert!(ids.iter().all(|id| error.contains(id)), "{error}");
    assert_eq!(find(root.path(), "bxy").expect("one matches"), ids[1]);
}

#[test]
fn record_is_removable_only_after_its_process_ends() {
    let root = tempfile::tempdir().expect("a directory");
    let run = RecordedRun::create(root.path(), RunMeta::new("play", &[], Vec::new()), None)
        .expect("a run");
    let id = run.id().to_owned();
    assert!(matches!(
        remove(root.path(), &id),
        Err(RunError::Running { .. })
    ));
    drop(run);
    remove(root.path(), &id).expect("removed");
    assert!(list(root.path()).expect("a list").is_empty());
}

#[test]
fn a_run_reads_back_as_it_was_recorded() {
    let root = tempfile::tempdir().expect("a directory");
    let run = start(root.path());
    let id = run.id().to_owned();
    for event in [step("a"), done("a"), finished()] {
        run.emit_synced(event).expect("written");
    }
    assert_eq!(
        list(root.path()).expect("listed")[0].state,
        RunState::Ended(RunEnd::Done)
    );
    drop(run);
    let (meta, records) = open(root.path(), "last").expect("opens");
    assert_eq!(meta.id, id);
    assert_eq!(records.len(), 4);
    assert_eq!(records[2].event, done("a"));
}

#[test]
fn killed_run_is_detected_and_resumes_after_a_torn_line() {
    let root = tempfile::tempdir().expect("a directory");
    let run = start(root.path());
    let id = run.id().to_owned();
    run.emit_synced(step("a")).expect("written");
    assert_eq!(
        list(root.path()).expect("listed")[0].state,
        RunState::Running
    );
    assert!(!is_dead(root.path(), &id));
    let refused = RecordedRun::reopen(root.path(), &id, "me", None)
        .err()
        .expect("refused");
    assert_eq!(refused.to_string(), format!("run {id} is still running"));
    drop(run);
    let events = root.path().join(&id).join("events.jsonl");
    let mut file = fs::OpenOptions::new()
        .append(true)
        .open(&events)
        .expect("opens");
    file.write_all(br#"{"seq":2,"time":"2026-"#).expect("torn");
    assert_eq!(
        list(root.path()).expect("listed")[0].state,
        RunState::Killed
    );
    assert!(is_dead(root.path(), &id));
    let run = RecordedRun::reopen(root.path(), &id, "me", None).expect("reopens");
    for event in [step("a"), done("a"), finished()] {
        run.emit_synced(event).expect("written");
    }
    drop(run);
    let (_, records) = open(root.path(), &id).expect("opens");
    assert_eq!(records.len(), 6);
}

/// Each impossible order of events has its own message.
#[test]
fn illegal_transitions_are_refused() {
    let undo = |name: &str| RunEvent::UndoStarted {
        step: name.into(),
        title: name.into(),
    };
    let cases: Vec<(Vec<RunEvent>, &str)> = vec![
        (vec![done("a")], "step a ended but was not running"),
        (
            vec![step("a"), done("b")],
            "step b ended but was not running",
        ),
        (vec![step("a"), step("b")], "step a has not ended yet"),
        (
            vec![step("a"), done("a"), step("a")],
            "step a started twice",
        ),
        (vec![undo("a")], "step a undone but never started"),
        (
            vec![finished(), step("a")],
            "an event after the end of the run",
        ),
        (vec![step("a"), finished()], "step a has not ended yet"),
        (
            vec![step("a"), done("a"), undo("a"), done("a")],
            "step a ended but was not running",
        ),
    ];
    for (events, reason) in cases {
        let root = tempfile::tempdir().expect("a directory");
        let run = start(root.path());
        for event in events {
            run.emit(event);
        }
        drop(run);
        let error = open(root.path(), "last").expect_err("refused").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_missing_event_is_noticed() {
    let root = tempfile::tempdir().expect("a directory");
    let run = start(root.path());
    run.emit(step("a"));
    run.emit(done("a"));
    let path = run.dir().join("events.jsonl");
    drop(run);
    let text = fs::read_to_string(&path).expect("read");
    let cut: Vec<&str> = text
        .lines()
        .enumerate()
        .filter(|(i, _)| *i != 1)
        .map(|(_, l)| l)
        .collect();
    fs::write(&path, cut.join("\n") + "\n").expect("written");
    let error = open(root.path(), "last").expect_err("refused").to_string();
    assert!(error.contains("found event 2, expected event 1"), "{error}");
}

#[test]
fn second_run_gets_the_lock_holders_name() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut meta = RunMeta::new("replace-node", &["node3".to_owned()], Vec::new());
    meta.user = "ada".into();
    let first = FileLock::take(dir.path(), "/x/inventory.yml", &LockHolder::from_run(&meta))
        .expect("taken");
    assert_eq!(first.left_by, None);
    let error = FileLock::take(dir.path(), "/x/inventory.yml", &LockHolder::from_run(&meta))
        .expect_err("refused");
    let text = error.to_string();
    assert!(
        text.contains("'kopsrun replace-node node3' of ada@"),
        "{text}"
    );
    assert!(
        text.contains(&meta.id) && text.contains("since 2"),
        "{text}"
    );
    FileLock::take(dir.path(), "another", &LockHolder::from_run(&meta))
        .expect("another cluster is free");
    drop(first);
    let second = FileLock::take(dir.path(), "/x/inventory.yml", &LockHolder::from_run(&meta))
        .expect("free again");
    assert_eq!(second.left_by, None, "an orderly end leaves no name");
}

#[test]
fn a_lock_left_by_a_dead_run_is_taken_over_and_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let holder = LockHolder::from_run(&RunMeta::new("play", &[], Vec::new()));
    fs::write(
        dir.path().join("c.lock"),
        serde_json::to_vec(&holder).expect("json"),
    )
    .expect("written");
    let lock = FileLock::take(dir.path(), "c", &holder).expect("taken");
    assert_eq!(lock.left_by.as_ref(), Some(&holder));
}

#[test]
fn secret_arguments_are_scrubbed() {
    let given = [
        "-e",
        "db_password=x user=me",
        "--become-password",
        "y",
        "--vault-password-file",
        "f",
        "node3",
    ];
    let given: Vec<String> = given.iter().map(|s| (*s).to_owned()).collect();
    assert_eq!(
        scrub(&given),
        [
            "-e",
            "db_password=*** user=me",
            "--become-password",
            "***",
            "--vault-password-file",
            "f",
            "node3"
        ]
    );
    assert_eq!(scrub(&[r#"{"api_token": "x"}"#.to_owned()]), ["{***}"]);
}

#[test]
fn runs_of_one_second_are_listed_in_start_order() {
    let root = tempfile::tempdir().expect("a directory");
    let begun: Vec<String> = (0..8).map(|_| start(root.path()).id().to_owned()).collect();
    let listed: Vec<String> = list(root.path())
        .expect("runs")
        .into_iter()
        .map(|run| run.meta.id)
        .collect();
    assert_eq!(listed, begun);
}

#[test]
fn ids_of_one_second_differ_and_are_in_order() {
    let moments = (0..1_000_000).step_by(997);
    let ids = moments
        .map(|micros| run::new_id(jiff::Timestamp::from_microsecond(micros).expect("a time")));

    assert!(ids.is_sorted_by(|earlier, later| earlier < later));
}

/// Returns the summary of a run whose last event came at `second`. Ids sort by the start.
fn summarize(id: &str, command: &str, state: RunState, second: i64) -> RunSummary {
    RunSummary {
        meta: RunMeta {
            id: id.to_owned(),
            ..RunMeta::new(command, &[], Vec::new())
        },
        state,
        last: jiff::Timestamp::constant(second, 0),
    }
}

#[test]
fn a_killed_run_is_replaced_by_a_later_one_that_is_not_refused() {
    let mut killed = summarize("1", "patch", RunState::Killed, 1);
    killed.meta.options = serde_json::json!({ "yes": true });
    let later = |command, end| summarize("2", command, RunState::Ended(end), 2);

    assert!(killed.is_replaced_by(&later("patch", RunEnd::Done)));
    assert!(!killed.is_replaced_by(&later("patch", RunEnd::Refused)));
    assert!(!killed.is_replaced_by(&later("upgrade", RunEnd::Done)));
    assert!(!killed.is_replaced_by(&killed));
}

#[test]
fn a_stuck_run_is_replaced_by_an_older_one_that_finishes_after_it() {
    let stuck = summarize("2", "patch", RunState::Ended(RunEnd::Stuck), 2);
    let older = |second| summarize("1", "patch", RunState::Ended(RunEnd::Done), second);

    assert!(!stuck.is_replaced_by(&older(1)));
    assert!(stuck.is_replaced_by(&older(3)));
}

#[test]
fn a_play_is_not_replaced_by_a_play_of_another_playbook() {
    let killed = summarize("1", "play", RunState::Killed, 1);
    let mut later = summarize("2", "play", RunState::Ended(RunEnd::Done), 2);
    assert!(killed.is_replaced_by(&later));

    later.meta.arguments = vec!["other.yml".to_owned()];
    assert!(!killed.is_replaced_by(&later));
}
