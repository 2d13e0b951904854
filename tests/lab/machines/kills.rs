//! Kills kopsrun at a moment that its run record shows, and lets it go on.

use super::{FinishedCommand, TestLab, events};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

fn has_event(run: &Path, event: &str, step: &str) -> bool {
    let text = fs::read_to_string(run.join("events.jsonl")).unwrap_or_default();
    let lines = text.lines().filter(|line| line.contains(event));
    let mut events = lines.flat_map(serde_json::from_str::<Value>);
    events.any(|e| e["event"] == event && (step.is_empty() || e["step"] == step))
}

/// When kopsrun is killed: so many milliseconds after this event (of this step; empty: of any) is in its record.
pub type KillMoment<'a> = (&'a str, &'a str, u64);

/// These moments, all of them where `KOPSRUN_EVERY_STEP` is in the environment (`make test-long`); else `few`, each from the middle of its
/// part of the operation.
pub fn some_of<'a>(moments: &[KillMoment<'a>], few: usize) -> Vec<KillMoment<'a>> {
    let step = if every_step() {
        1
    } else {
        moments.len().div_ceil(few)
    };
    let moments = moments.iter().copied();
    moments.skip((step - 1) / 2).step_by(step).collect()
}

/// Whether operations are killed at every boundary between two steps. A test that asks must name `make test-long` in its `#[ignore]`,
/// or the answer is never yes.
pub fn every_step() -> bool {
    std::env::var_os("KOPSRUN_EVERY_STEP").is_some()
}

impl TestLab {
    /// The newest record has this event.
    pub fn recorded(&self, event: &str, step: &str) -> bool {
        self.runs()
            .last()
            .is_some_and(|run| has_event(run, event, step))
    }

    /// Starts kopsrun and kills it at the moment; false if it came to its end before.
    pub fn kill_at(&self, words: &[&str], (event, step, after): KillMoment<'_>) -> bool {
        let earlier = self.runs().len();
        let mut child = self.start(words);
        let begin = Instant::now();
        while !self.runs()[earlier..]
            .iter()
            .any(|run| has_event(run, event, step))
        {
            if child.try_wait().expect("a child").is_some() {
                return false;
            }
            // In an upgrade over four versions, 25 steps come before the first kill.
            let late = begin.elapsed() > Duration::from_secs(1800);
            assert!(!late, "no {event} {step}");
            std::thread::sleep(Duration::from_millis(5));
        }
        std::thread::sleep(Duration::from_millis(after));
        let ended = child.try_wait().expect("a child").is_some();
        child.kill().expect("SIGKILL");
        child.wait().expect("it ends");
        !ended
    }
}

impl TestLab {
    /// Kills the command once this step has succeeded. It must get that far, and must not have ended.
    #[track_caller]
    pub fn kill_after(&self, words: &[&str], step: &str) {
        let is_killed = self.kill_at(words, ("step_succeeded", step, 0));
        let record = events(&self.runs().pop().expect("a run"));
        assert!(is_killed, "it ended before {step}: {:?}", record.last());
    }

    /// Runs this again and again, and kills it after the first step that succeeds for the first time, until it comes to its end. So one
    /// operation is killed at every boundary between its steps. No step may do its work twice, but for those that are `anew` in each run.
    #[track_caller]
    pub fn kill_after_each_step(&self, words: &[&str], anew: &[&str]) -> FinishedCommand {
        let earlier = self.runs().len();
        let mut after: BTreeSet<String> = BTreeSet::new();
        let (ran, last_try) = loop {
            let this_try = self.runs().len();
            match self.kill_after_a_new_step(words, &after) {
                Ok(step) => after.insert(step),
                Err(ran) => break (ran, this_try),
            };
        };
        // Killed after its last step, it may have come to its end all the same: then there is nothing to replace or restore.
        let has_finished = |run: &PathBuf| {
            events(run)
                .last()
                .is_some_and(|event| event["end"] == "done")
        };
        let ended = ran.code == 0
            || ran.code == 5
                && (ran.text().contains("is healthy")
                    || self.runs().iter().rev().nth(1).is_some_and(has_finished));
        assert!(ended, "killed after each of {after:?}: {ran}");
        let (mut did, mut twice) = (BTreeSet::new(), BTreeSet::new());
        for run in &self.runs()[earlier..] {
            for (step, event) in succeeded_steps(run) {
                // `trial` stands for `trial-v1.34.3`.
                let id = event["step"].as_str().unwrap_or_default();
                let id = id.split_once("-v1.").map_or(id, |(id, _)| id);
                let is_work = event["outcome"] == "done" && !anew.contains(&id);
                if is_work && !did.insert(step.clone()) {
                    twice.insert(step);
                }
            }
        }
        assert!(twice.is_empty(), "these did their work twice: {twice:?}");
        // A step that ends before the signal arrives may take itself and those beside it out of the next plan. Only they go without a kill.
        let runs = self.runs();
        let still_planned = runs[last_try..].iter().flat_map(|run| planned_steps(run));
        let missed = Vec::from_iter(still_planned.filter(|step| !after.contains(step)));
        assert!(missed.is_empty(), "not killed after {missed:?}: {ran}");
        // If more vanish, the operation has forgotten a part of its work.
        let at_first = planned_steps(&runs[earlier]);
        let vanished = Vec::from_iter(at_first.difference(&after));
        assert!(
            after.len() >= at_first.len().saturating_sub(3).max(2),
            "only after {after:?}; {vanished:?} vanished from the plan: {ran}"
        );
        ran
    }

    /// The same command once more refuses, or finds each step true already, but for those that are `anew` in each run.
    #[track_caller]
    pub fn has_nothing_to_do(&self, words: &[&str], anew: &[&str]) {
        let earlier = self.runs().len();
        let ran = self.kopsrun(words);
        assert!([0, 5].contains(&ran.code), "{words:?} once more: {ran}");
        for event in self.runs()[earlier..].iter().flat_map(|run| events(run)) {
            let step = event["step"].as_str().unwrap_or_default();
            assert!(
                event["outcome"] != "done" || anew.contains(&step),
                "{step} did its work twice: {ran}"
            );
        }
    }

    /// The step after which it was killed, or how it ended.
    fn kill_after_a_new_step(
        &self,
        words: &[&str],
        known: &BTreeSet<String>,
    ) -> Result<String, FinishedCommand> {
        let earlier = self.runs().len();
        let begin = Instant::now();
        let mut child = self.start(words);
        loop {
            // Asked first: the record of a process that has ended is complete.
            let has_ended = child.try_wait().expect("a child").is_some();
            let runs = self.runs();
            let mut succeeded = runs[earlier..].iter().flat_map(|run| succeeded_steps(run));
            let step = succeeded.find_map(|(step, _)| (!known.contains(&step)).then_some(step));
            if let Some(step) = step {
                child.kill().expect("SIGKILL");
                child.wait().expect("it ends");
                return Ok(step);
            }
            if has_ended {
                let output = child.wait_with_output().expect("its output");
                return Err(FinishedCommand::of(&output, begin.elapsed()));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Gives the steps of a run names that tell the runs of one `recover` apart.
fn step_namer(run: &Path) -> impl Fn(&Value) -> String + use<> {
    let meta = fs::read_to_string(run.join("meta.json")).unwrap_or_default();
    let meta: Value = serde_json::from_str(&meta).unwrap_or_default();
    move |id| format!("{} {} {id}", meta["command"], meta["options"]["node"]).replace('"', "")
}

fn succeeded_steps(run: &Path) -> Vec<(String, Value)> {
    let text = fs::read_to_string(run.join("events.jsonl")).unwrap_or_default();
    let name = step_namer(run);
    let lines = text.lines().filter(|line| line.contains("step_succeeded"));
    let events = lines.filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events.map(|event| (name(&event["step"]), event)).collect()
}

fn planned_steps(run: &Path) -> BTreeSet<String> {
    let (events, name) = (events(run), step_namer(run));
    let plans = events.iter().filter(|event| event["event"] == "plan");
    let steps = plans.filter_map(|plan| plan["steps"].as_array()).flatten();
    steps.map(|step| name(&step["id"])).collect()
}
