//! Modules compared with ansible-core's own: the same tasks through both, on equal directories. What is expected is
//! what the real modules just did; see README.md.

mod archives;
mod arguments;
mod case;
mod certificates;
mod disk;
mod facts;
mod kubernetes;
mod programs;

use crate::oracle;
use crate::oracle::answers::RecordedAnswers;
use case::ModuleCase;
use programs::CaseOutcome;
use serde_json::{Map, Value};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What changes from run to run, or is about the program and not the host.
const VOLATILE: &[&str] = &[
    "_ansible_no_log",
    "_ansible_verbose_always",
    "discovered_interpreter_python",
    "elapsed",
    "atime",
    "ctime",
    "delta",
    "deprecations",
    "dev",
    "end",
    "exception",
    "inode",
    "invocation",
    "module_stderr",
    "module_stdout",
    "mtime",
    "start",
    // Ansible asks lsattr for it; a process for each stat is too dear for a number that nobody uses.
    "version",
    "warnings",
];

/// What is there now: in check mode Ansible adds it to results of modules that say what will be there.
const ABOUT_NOW: &[&str] = &["uid", "gid", "owner", "group", "mode", "state", "size"];

/// How many topics run at the same time.
const PARALLEL: usize = 4;

/// Before anything is changed, the change, and once more.
const PHASES: [&str; 3] = ["check mode", "first run", "second run"];

#[test]
fn modules_do_what_ansibles_do() {
    #[expect(clippy::disallowed_methods, reason = "a test's own switch")]
    let only = std::env::var("MODULES").unwrap_or_default();
    // A topic of only Python modules takes minutes, and tests more of its collection than of kopsrun.
    #[expect(clippy::disallowed_methods, reason = "a test's own switch")]
    let runs_slow_topics = !only.is_empty() || std::env::var("KOPSRUN_ANSIBLE").is_ok();
    let dir = Path::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/ansible/modules/cases"
    ));
    let topics: Vec<Vec<ModuleCase>> = case::topics(dir)
        .into_iter()
        .map(|mut cases| {
            cases.retain(|case| only.split(',').any(|part| case.name.contains(part)));
            cases
        })
        .filter(|cases| !cases.is_empty())
        .filter(|cases| runs_slow_topics || !cases.iter().all(ModuleCase::runs_python_module))
        .collect();
    assert!(!topics.is_empty(), "no case has {only:?} in its name");

    oracle::home();
    let answers = RecordedAnswers::of("modules");
    // Ansible waits for processes most of the time, so several topics run side by side.
    let next = AtomicUsize::new(0);
    let wrong = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL {
            scope.spawn(|| {
                while let Some(cases) = topics.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let faults = topic(cases, &answers);
                    wrong.lock().expect("nobody panicked").extend(faults);
                }
            });
        }
    });
    let wrong = wrong.into_inner().expect("nobody panicked");
    if only.is_empty() && wrong.is_empty() {
        let anywhere = |cases: &&Vec<ModuleCase>| !cases.iter().any(ModuleCase::is_of_the_machine);
        let topics = topics.iter().filter(anywhere);
        answers.record(topics.map(|cases| programs::key(cases)));
    }
    let all = topics.iter().flatten();
    #[expect(
        clippy::print_stdout,
        reason = "the tally, for who runs it with --nocapture"
    )]
    {
        println!(
            "{} cases, {} known to differ, {} wrong",
            all.clone().count(),
            all.filter(|case| case.differs.is_some()).count(),
            wrong.len()
        );
    }
    assert!(
        wrong.is_empty(),
        "{} cases:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

/// What is wrong with the cases of one file.
fn topic(cases: &[ModuleCase], answers: &RecordedAnswers) -> Vec<String> {
    let got = programs::kopsrun(cases);
    if let Some(known) = programs::known(cases, answers) {
        let wrong = faults(cases, &known, &got);
        // What another machine's Ansible did may be another thing here.
        if wrong.is_empty() || answers.file(&programs::key(cases)).exists() {
            return wrong;
        }
    }
    faults(cases, &programs::ansible(cases, answers), &got)
}

fn faults(cases: &[ModuleCase], expected: &[CaseOutcome], got: &[CaseOutcome]) -> Vec<String> {
    let mut wrong = Vec::new();
    for (case, (theirs, ours)) in cases.iter().zip(expected.iter().zip(got)) {
        let mut faults = Vec::new();
        for (phase, name) in PHASES.iter().enumerate() {
            if *name == PHASES[0] && !case.check {
                continue;
            }
            compare(
                case,
                name,
                // What is kept may be from before something was found to vary.
                &plain(&theirs.results[phase], "DIR"),
                &ours.results[phase],
                &mut faults,
            );
        }
        faults.extend(disk::differences(&theirs.disk, &ours.disk));
        match (&case.differs, faults.is_empty()) {
            (Some(reason), true) => wrong.push(format!(
                "{}: doesn't differ any more ({reason}): take `differs` away",
                case.name
            )),
            (None, false) => wrong.push(format!("{}:\n    {}", case.name, faults.join("\n    "))),
            _ => {}
        }
    }
    wrong
}

/// A result without what varies, its directory written `DIR`.
fn plain(value: &Value, dir: &str) -> Value {
    match value {
        Value::Object(entries) => Value::Object(
            entries
                .iter()
                .filter(|(name, _)| !VOLATILE.contains(&name.as_str()))
                // A file of Ansible's own.
                .filter(|(_, value)| {
                    !value
                        .as_str()
                        .is_some_and(|text| text.contains("/ansible-tmp-"))
                })
                // The code of a module that broke says nothing.
                .filter(|(name, _)| *name != "rc" || !entries.contains_key("module_stdout"))
                .map(|(name, value)| (disk::stable(&name.replace(dir, "DIR")), plain(value, dir)))
                .collect(),
        ),
        Value::Array(items) => items.iter().map(|item| plain(item, dir)).collect(),
        Value::String(text) => disk::stable(&text.replace(dir, "DIR")).into(),
        other => other.clone(),
    }
}

/// Adds what differs between two results of one phase.
fn compare(case: &ModuleCase, phase: &str, theirs: &Value, ours: &Value, faults: &mut Vec<String>) {
    let failed = |result: &Value| result["failed"] == true;
    if failed(theirs) != failed(ours) {
        faults.push(format!(
            "{phase}: Ansible's {}, kopsrun's {}: {} / {}",
            words(failed(theirs)),
            words(failed(ours)),
            theirs["msg"],
            ours["msg"]
        ));
        return;
    }
    let is_failure = failed(theirs);
    let empty = Map::new();
    let [theirs, ours] = [theirs, ours].map(|result| result.as_object().unwrap_or(&empty));
    if let (true, Some(Value::String(said))) = (is_failure, theirs.get("msg")) {
        let own = ours.get("msg").and_then(Value::as_str).unwrap_or_default();
        if !case.ignore.iter().any(|name| name == "msg") && !holds_words(own, said) {
            faults.push(format!("{phase}: msg: Ansible {said:?}, kopsrun {own:?}"));
        }
    }
    // kopsrun may tell more, mostly in check mode; what Ansible tells must be equal.
    for name in theirs.keys() {
        // Of a failure, playbooks read the words and the code.
        let about_now = phase == PHASES[0] && ABOUT_NOW.contains(&name.as_str());
        let of_failure = ["changed", "rc"].contains(&name.as_str());
        let is_compared = !case.ignore.contains(name) && !about_now && (!is_failure || of_failure);
        let (expected, got) = (theirs.get(name), ours.get(name));
        if is_compared && expected != got && !(name == "diff" && same_diff(expected, got)) {
            if let (Some(Value::Object(theirs)), Some(Value::Object(ours))) = (expected, got) {
                let differing = theirs
                    .iter()
                    .filter(|(key, value)| ours.get(*key) != Some(value));
                let parts: Vec<String> = differing
                    .map(|(key, value)| format!("{key}: {value} / {:?}", ours.get(key)))
                    .collect();
                if !parts.is_empty() {
                    faults.push(format!(
                        "{phase}: {name}: Ansible / kopsrun: {}",
                        parts.join(", ")
                    ));
                }
                continue;
            }
            let show =
                |value: Option<&Value>| value.map_or("nothing".to_owned(), ToString::to_string);
            faults.push(format!(
                "{phase}: {name}: Ansible {}, kopsrun {}",
                show(expected),
                show(got)
            ));
        }
    }
}

/// Whether our message holds Ansible's, apart from the names of its temporary files.
fn holds_words(ours: &str, theirs: &str) -> bool {
    let temporary = r"[^\s']*/(\.ansible_tmp\w+|ansible\.\w{8}|tmp\w{8}|[\d.]+\.tmp)\b";
    let temporary = fancy_regex::Regex::new(temporary).expect("sound");
    let mut parts = temporary.split(theirs);
    parts.all(|part| ours.contains(part.expect("a part").trim()))
}

fn words(failed: bool) -> &'static str {
    if failed { "fails" } else { "doesn't fail" }
}

/// Diffs are drawn, not read by playbooks: only what is before and after counts, not how the parts are arranged.
fn same_diff(theirs: Option<&Value>, ours: Option<&Value>) -> bool {
    let texts = |diff: Option<&Value>| -> Vec<(Value, Value)> {
        let parts = match diff {
            Some(Value::Array(parts)) => parts.clone(),
            Some(part) => vec![part.clone()],
            None => Vec::new(),
        };
        parts
            .into_iter()
            .map(|part| {
                let side = |name: &str| match &part[name] {
                    Value::Object(entries) => {
                        let mut entries = entries.clone();
                        entries.remove("path");
                        Value::Object(entries)
                    }
                    other => other.clone(),
                };
                (side("before"), side("after"))
            })
            .filter(|(before, after)| before != after)
            .collect()
    };
    texts(theirs) == texts(ours)
}
