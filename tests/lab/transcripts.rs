//! Holds the `console` blocks of the docs to real output.

use crate::machines::FinishedCommand;
use fancy_regex::Regex;
use std::fs;
use std::path::Path;

/// A command of a page, and the lines that follow it there.
#[derive(Debug, Default)]
pub struct ShownCommand {
    pub command: String,
    pub printed: Vec<String>,
}

pub fn typed(page: &str) -> Vec<ShownCommand> {
    let mut all: Vec<ShownCommand> = Vec::new();
    let blocks = page.split("```console\n").skip(1);
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "```"));
    for line in lines {
        if let Some(command) = line.strip_prefix("$ ") {
            all.push(ShownCommand {
                command: command.to_owned(),
                ..ShownCommand::default()
            });
            continue;
        }
        let last = all.last_mut().expect("a block begins with a command");
        match line.strip_prefix("> ") {
            Some(more) => last.command += &format!("\n{more}"),
            None => last.printed.push(line.to_owned()),
        }
    }
    all
}

/// Without what differs from run to run: ids, durations, numbers, and how wide columns are.
fn shape(line: &str) -> String {
    let ids = Regex::new(r"\b[0-9a-f]{13,16}\b").expect("an expression");
    let durations = Regex::new(r"\b(\d+ min )?[\d.]+ s\b").expect("an expression");
    let numbers = Regex::new(r"\d+").expect("an expression");
    let sets = Regex::new(r"\b([a-z]+)-\d{8}-\d{6}(-[a-z0-9]{4}\b)?").expect("an expression");
    let line = sets.replace_all(line, "$1-SET");
    let line = ids.replace_all(&line, "ID");
    let line = durations.replace_all(&line, "TIME");
    let line = numbers.replace_all(&line, "0");
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The lines are there in this order; `…` is anything.
pub fn fits(printed: &[String], output: &str) -> bool {
    let output = output.lines().map(shape).collect::<Vec<_>>();
    let mut rest = output.iter();
    printed.iter().filter(|line| *line != "…").all(|line| {
        let line = shape(line);
        let (begin, end) = line.split_once('…').unwrap_or((&line, ""));
        rest.any(|found| {
            if line.contains('…') {
                found.starts_with(begin.trim_end()) && found.ends_with(end)
            } else {
                *found == line
            }
        })
    })
}

fn read_page(page: &str) -> String {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    fs::read_to_string(docs.join(page)).expect("a page")
}

impl FinishedCommand {
    /// Checks that this output has the lines that `docs/PAGE` shows below `$ COMMAND`. The test may
    /// have run the command with other names, and with options that only the lab needs.
    #[track_caller]
    pub fn is_shown_in(&self, page: &str, command: &str) -> &Self {
        let all = typed(&read_page(page));
        let shown = all.iter().find(|shown| shown.command == command);
        let shown = shown.unwrap_or_else(|| panic!("docs/{page} has no `$ {command}`"));
        assert!(
            fits(&shown.printed, &self.text()),
            "{self}\ndocs/{page} has {:#?}",
            shown.printed
        );
        self
    }
}

/// A transcript that no test compares would soon be out of date.
#[test]
fn every_transcript_has_a_test() {
    // tutorial.rs types the commands of these pages itself.
    const FOLLOWED: [&str; 2] = ["tutorial.md", "dead-node.md"];

    let root = env!("CARGO_MANIFEST_DIR");
    let list = |pattern: &str| {
        glob::glob(&format!("{root}/{pattern}"))
            .expect("a pattern")
            .flatten()
    };
    let tests: String = list("tests/lab/**/*.rs")
        .flat_map(fs::read_to_string)
        .collect();
    let tests: String = tests.split_whitespace().collect();

    let mut unchecked = Vec::new();
    for path in list("docs/*.md") {
        let page = path.file_name().unwrap_or_default().to_string_lossy();
        let all = typed(&read_page(&page));
        for shown in all.iter().filter(|shown| !shown.printed.is_empty()) {
            let call = format!("is_shown_in({page:?},{:?}", shown.command);
            let call: String = call.split_whitespace().collect();
            if !FOLLOWED.contains(&&*page) && !tests.contains(&call) {
                unchecked.push(format!("{page}: {}", shown.command));
            }
        }
    }
    assert!(unchecked.is_empty(), "{unchecked:#?}");
}

#[test]
fn what_is_printed_is_compared_without_its_numbers() {
    let output = "etcd1  0f0e61bcf4f94fc2  healthy  voter\n\n3 of 3 voters\n";
    let fits = |lines: &[&str]| {
        fits(
            &lines.iter().map(|l| (*l).to_owned()).collect::<Vec<_>>(),
            output,
        )
    };
    assert!(fits(&[
        "etcd1 4e08c1c3afdf8880 healthy voter",
        "…",
        "2 of 3 voters"
    ]));
    assert_eq!(shape("done in 0.4 s"), shape("done in 1 min 23 s"));
    assert!(fits(&["etcd1 … voter"]));
    assert!(!fits(&["3 of 3 voters", "etcd1 … voter"]));
    assert!(!fits(&["etcd1 … leader"]));
}
