//! The scenarios on Kubernetes of `make test` and `make test-full`. To start a cluster costs as much as
//! an operation, so a journey plays its chapters on one. See tests/README.md.
#![allow(clippy::print_stderr, reason = "people read which chapter failed")]

#[macro_use]
mod chapter;
mod empty_machines;
mod kubespray;
mod one_plane;

use crate::machines::kubernetes::KubeCluster;
use chapter::{Chapter, SharedCluster};
use std::fs::File;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Instant;

/// The seconds that the journeys of one test group may take, in `make test` and in `make test-full`.
const BUDGETS: [u32; 2] = [10 * 60, 55 * 60];

/// nextest shows a journey's output only at its end, and only if it has failed.
const CHAPTER_LOG: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/chapters.log");

/// A list of chapters for one kind of cluster.
struct Journey {
    /// Starts the cluster, with the Deployment `web` on its workers.
    start: fn() -> KubeCluster,
    /// The seconds of `start` on two cores.
    seconds: u32,
    chapters: &'static [Chapter],
}

#[allow(
    clippy::disallowed_methods,
    reason = "settings of tests come from the environment"
)]
impl Journey {
    /// Plays the chapters, or those that `CHAPTERS` names. After a failure the next one gets a new
    /// cluster, so that one run shows all failures.
    fn play(&self) {
        let names = std::env::var("CHAPTERS").ok();
        let is_selected = |chapter: &&Chapter| {
            let mut names = names.iter().flat_map(|names| names.split(','));
            names.clone().count() == 0 || names.any(|name| name == chapter.name())
        };
        let selected: Vec<_> = self.chapters.iter().filter(is_selected).collect();
        assert!(!selected.is_empty(), "this journey has none of {names:?}");

        let mut failed = Vec::new();
        let mut shared = None;
        for chapter in selected {
            let mut cluster = shared.take().unwrap_or_else(|| {
                report("start", self.seconds, || SharedCluster::new((self.start)()))
            });
            let play = || report(chapter.name(), chapter.seconds, || cluster.play(chapter));
            match catch_unwind(AssertUnwindSafe(play)) {
                Ok(()) => shared = cluster.reset_after(chapter),
                Err(why) if std::env::var_os("KOPSRUN_KEEP_LABS").is_some() => resume_unwind(why),
                Err(_) => failed.push(chapter.name()),
            }
        }
        assert!(failed.is_empty(), "failed: CHAPTERS={}", failed.join(","));
    }

    fn sum_seconds(&self) -> u32 {
        let (_, earlier) = self.chapters.split_last().expect("a chapter");
        let restarts = earlier.iter().filter(|chapter| chapter.is_final());
        let starts: u32 = restarts.map(|_| self.seconds).sum();
        let chapters: u32 = self.chapters.iter().map(|chapter| chapter.seconds).sum();
        self.seconds + starts + chapters
    }
}

/// Does `work`, and prints its result and its time beside the listed `seconds`.
fn report<T>(name: &str, seconds: u32, work: impl FnOnce() -> T) -> T {
    // A test that is killed at its time limit leaves only this line.
    eprintln!("chapter {name}: started");
    let began = Instant::now();
    let result = catch_unwind(AssertUnwindSafe(work));

    let took = began.elapsed().as_secs();
    let mut line = format!("chapter {name}: {took} s, listed with {seconds} s\n");
    if let Err(why) = &result {
        let why = why.downcast_ref::<String>().map_or("", String::as_str);
        line = format!("FAILED {line}{why}\n");
    }
    eprint!("{line}");
    let log = File::options().create(true).append(true).open(CHAPTER_LOG);
    let written = log.and_then(|mut log| log.write_all(line.as_bytes()));
    written.expect("the log of the chapters");

    result.unwrap_or_else(|why| resume_unwind(why))
}

/// A new chapter must fit, or take the place of one that proves less.
#[test]
fn the_listed_seconds_fit_the_budgets() {
    use {empty_machines::*, kubespray::*, one_plane::*};
    let sum = |journeys: &[Journey]| journeys.iter().map(Journey::sum_seconds).sum::<u32>();

    for (short, further) in [
        (sum(&[JOBS]), sum(&[STATIC_PODS, SERVICES])),
        (sum(&[FIRE, WORKERS]), sum(&[GUIDE, TROUBLES])),
    ] {
        assert!(short <= BUDGETS[0], "make test: {short} s");
        assert!(short + further <= BUDGETS[1], "{short} s and {further} s");
    }
}
