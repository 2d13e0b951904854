//! An operator's jobs, each as the shortest command that a stranger would type on a terminal. Each must work at the first try.

#![allow(clippy::print_stdout, reason = "the counts are a result of the test")]

use crate::machines::{FinishedCommand, TestLab};

/// Whoever is refused so often gives up.
const MOST_COMMANDS: usize = 4;

/// Types the command, and answers its questions with yes. After a refusal it adds the flags that the hints end with, as a stranger would.
/// Prints how many commands and flags that took, and fails unless the first command did the job.
#[track_caller]
fn type_job(lab: &TestLab, job: &str) -> FinishedCommand {
    let mut flags: Vec<String> = Vec::new();
    let mut refusals = String::new();
    for commands in 1..=MOST_COMMANDS {
        let mut words = vec![job];
        words.extend(flags.iter().map(String::as_str));
        let ended = lab.run_on_terminal(&words);
        if ended.code == 0 {
            println!(
                "job `{job}`: {commands} commands, {} flags from hints",
                flags.len()
            );
            assert_eq!(commands, 1, "`{job}` needed {flags:?}:\n{refusals}");
            return ended;
        }

        let hinted = list_hinted_flags(&ended.stderr);
        assert!(
            ended.code == 5 && !hinted.is_empty(),
            "`{job}` failed: {}",
            ended.stdout
        );
        flags.extend(hinted);
        refusals += &ended.stdout;
    }
    panic!("the hints of `{job}` don't lead out:\n{refusals}");
}

/// `--force` of a line such as "to accept the loss of these pods: --force".
fn list_hinted_flags(text: &str) -> Vec<String> {
    let endings = text.lines().filter_map(|line| line.rsplit_once(": --"));
    endings
        .map(|(_, flag)| format!("--{}", flag.trim()))
        .collect()
}

pub fn replace_node(lab: &TestLab, host: &str) -> String {
    type_job(lab, &format!("replace-node {host}"))
        .says(0, &["Ready"])
        .text()
}

/// The lab's controller has no systemd, so the job is run as cron would run it.
pub fn schedule_verified_backup(lab: &TestLab) {
    type_job(
        lab,
        "backup schedule add nightly --every 1d --drill --print cron",
    );
    lab.kopsrun(&["backup", "schedule", "run", "nightly"])
        .says(0, &["VERIFIED"]);
}

pub fn patch_node(lab: &TestLab, host: &str) {
    lab.sh(
        host,
        concat!("kernel=false\n", include_str!("../patch/updates.sh")),
    );
    type_job(lab, &format!("patch --limit {host}"));
    assert_eq!(lab.sh(host, "dpkg-query -Wf '${Version}' tool"), "2");
}

pub fn upgrade_to_next_minor(lab: &TestLab) -> FinishedCommand {
    type_job(lab, "upgrade --to 1.34")
}
