//! `certs rotate`, `certs renew --ca` and a new API endpoint. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "plans and times are worth reading")]

mod endpoint;
mod etcd;
pub mod kubernetes;

use crate::machines::{FinishedCommand, TestLab};

const ROTATE: [&str; 4] = ["certs", "rotate", "--yes", "--skip-check=backup"];
const COMMIT: [&str; 4] = ["certs", "rotate", "--yes", "--commit"];
const BACK: [&str; 4] = ["certs", "rotate", "--yes", "--rollback"];

#[track_caller]
fn run_shown(lab: &TestLab, words: &[&str], more: &[&str]) -> FinishedCommand {
    let ran = lab.kopsrun(&[words, more].concat());
    println!("{words:?} took {:.0?}: {ran}", ran.took);
    ran
}

#[track_caller]
fn assert_proven(ran: &FinishedCommand, keys: &str) {
    ran.says(0, &[&format!("the {keys} keys are rejected")]);
    assert!(!ran.text().contains("NOT CHECKED"), "{ran}");
}

/// Kills the command a moment after each of its steps has begun. It is not finished afterwards.
fn kill_in_each_step(lab: &TestLab, words: &[&str]) {
    lab.succeed(&[words, &["--plan"]].concat());
    let record = crate::machines::events(&lab.runs().pop().expect("a run"));
    let plan = record
        .iter()
        .find(|event| event["event"] == "plan")
        .expect("a plan");
    let ids = plan["steps"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|step| step["id"].as_str());
    for (id, delay) in ids
        .filter(|id| *id != "finish")
        .zip([0, 400, 1200].into_iter().cycle())
    {
        let delay = if ["verify", "backup"].contains(&id) {
            0
        } else {
            delay
        };
        assert!(lab.kill_at(words, ("step_started", id, delay)), "{id}");
    }
}
