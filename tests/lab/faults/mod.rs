//! Operations under faults, both chosen by dice, on real machines: whatever happens, the same command finishes the job, and nothing is lost
//! or left behind. `KOPSRUN_FAULTS=ROUNDS:SEED` goes on for longer, or plays a failure again. Needs root and the lab.
#![allow(
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "settings of tests come from the environment, and people read what was done"
)]

mod fault;
mod members;
mod nodes;

use crate::machines::{FinishedCommand, TestLab, wait_for};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::thread::sleep;
use std::time::Duration;

/// How many rounds, if nobody has said otherwise, and what decides about them.
fn rounds(few: usize) -> (usize, StdRng) {
    let asked = std::env::var("KOPSRUN_FAULTS").unwrap_or_default();
    let (rounds, seed) = asked.split_once(':').unwrap_or((&asked, "1"));
    eprintln!("seed {seed}");
    let dice = StdRng::seed_from_u64(seed.parse().expect("a number"));
    (rounds.parse().unwrap_or(few), dice)
}

#[track_caller]
fn until(what: &str, limit: u64, is_so: impl Fn() -> Result<(), String>) {
    wait_for(what, Duration::from_secs(limit), || {
        is_so()
            .inspect_err(|why| eprintln!("{what}: {why}"))
            .is_ok()
    });
}

/// The same command, as an operator types it again: it must come to its end. `nothing_left` is what a refusal says when it had come there
/// before; without it none counts.
#[track_caller]
fn finished(lab: &TestLab, words: &[&str], nothing_left: Option<&str>) -> FinishedCommand {
    let mut tries = 0;
    loop {
        let ran = lab.kopsrun(words);
        let had_ended = nothing_left.is_some_and(|says| ran.text().contains(says));
        if ran.code == 0 || ran.code == 5 && had_ended {
            return ran;
        }
        tries += 1;
        assert!(tries < 5, "it doesn't come to its end: {ran}");
        sleep(Duration::from_secs(3));
    }
}

fn nothing_is_left_on(lab: &TestLab, hosts: &[&str]) {
    let look = "pgrep -f '[k]opsrun/agent-'; find / -xdev -name '.*.kopsrun-*' -o -xdev -name '.kopsrun-*'; true";
    for host in hosts {
        until("nothing is left on the host", 20, || {
            match lab.sh(host, look) {
                left if left.is_empty() => Ok(()),
                left => Err(format!("{host}: {left}")),
            }
        });
    }
}
