//! Hostile input for tests: real files, changed at random, over and over; and thousands of simulated histories. For tests only.
//!
//! ```should_panic
//! // The simulation fails for one seed. That seed is printed, so that the failure can be reproduced.
//! kopsrun_fuzz_support::histories("example", |seed| assert_ne!(seed % 100, 42));
//! ```
#![allow(
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "tests read their own environment and talk to people"
)]

pub mod chaos;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, process, thread};

/// No input is longer.
const LONGEST: usize = 64 * 1024;

/// An input that is chewed on for longer hangs.
const PATIENCE: u64 = 30;

/// What files of all kinds are made of, and what has hurt parsers elsewhere.
const PIECES: &[&str] = &[
    "{{",
    "}}",
    "{%",
    "%}",
    "{",
    "}",
    "[",
    "]",
    "- ",
    ": ",
    "? ",
    "&a ",
    "*a",
    "<<: ",
    "|-\n",
    ">\n",
    "!!binary ",
    "!vault ",
    "'",
    "\"",
    "\\",
    "\n",
    "\t",
    "\0",
    "\u{feff}",
    "é",
    "\u{202e}",
    "%s",
    "#",
    "..",
    "/../",
    "-1",
    "0x",
    "1e999",
    "99999999999999999999",
    "node[1:99]",
    "=",
    ",",
    "*",
    "!",
    "\r\n",
    " ",
    "a",
    "0",
];

/// Gives `eat` variations of the samples for two seconds, or as many as `KOPSRUN_HOSTILE` says. The same ones each time, unless that is
/// `SECONDS:SEED`.
///
/// # Panics
/// Where `eat` does. The input is in the file that is named then, also after a crash and when nothing comes back.
pub fn feed(name: &str, samples: &[&[u8]], eat: impl Fn(&[u8])) {
    let (limit, seed) = budget_from_environment();
    let mut dice = RandomNumbers(seed);
    let kept = env::temp_dir().join(format!("hostile-{name}-{}", process::id()));
    let count: &'static AtomicU64 = Box::leak(Box::default());
    watch(count, kept.clone());
    let begin = Instant::now();
    while begin.elapsed() < limit {
        let input = mutate_sample(samples, &mut dice);
        fs::write(&kept, &input).expect("a place for the input");
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| eat(&input))) {
            eprintln!("{name}: the failing input is saved in {}", kept.display());
            resume_unwind(panic);
        }
        count.fetch_add(1, Ordering::Relaxed);
    }
    let eaten = count.swap(u64::MAX, Ordering::Relaxed);
    fs::remove_file(&kept).ok();
    eprintln!("{name}: {eaten} inputs in {} s", limit.as_secs());
}

/// How long `KOPSRUN_HOSTILE=SECONDS:SEED` asks for, and what decides about the inputs.
fn budget_from_environment() -> (Duration, u64) {
    let asked = env::var("KOPSRUN_HOSTILE").unwrap_or_default();
    let (seconds, seed) = asked.split_once(':').unwrap_or((&asked, "1"));
    let limit = Duration::from_secs(seconds.parse().unwrap_or(2));
    (limit, seed.parse().unwrap_or(1))
}

/// Plays histories on all processors for as long as [`feed`] does, the same ones each time unless there is another seed.
/// `KOPSRUN_SEEDS=FROM..TO` plays those, however long it takes.
///
/// # Panics
/// Where `play` does, after the seed was named.
pub fn histories(name: &str, play: impl Fn(u64) + Sync) {
    let (limit, seed) = budget_from_environment();
    let chosen = env::var("KOPSRUN_SEEDS").unwrap_or_default();
    let chosen = chosen.split_once("..").map(|(from, to)| {
        let number = |text: &str| text.parse().expect("KOPSRUN_SEEDS=FROM..TO");
        number(from)..number(to)
    });
    let limit = if chosen.is_some() {
        Duration::MAX
    } else {
        limit
    };
    // Other seeds of `feed` are other histories.
    let first = seed.wrapping_sub(1) << 24;
    let seeds: Range<u64> = chosen.unwrap_or(first..u64::MAX);
    let next = AtomicU64::new(seeds.start);
    let (played, begin) = (AtomicU64::new(0), Instant::now());
    let job = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end || begin.elapsed() > limit {
                return;
            }
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| play(seed))) {
                eprintln!("to reproduce: KOPSRUN_SEEDS={seed}..{}", seed + 1);
                next.store(seeds.end, Ordering::Relaxed);
                resume_unwind(panic);
            }
            played.fetch_add(1, Ordering::Relaxed);
        }
    };
    thread::scope(|all| {
        let processors = thread::available_parallelism().map_or(1, usize::from);
        (0..processors).for_each(|_| drop(all.spawn(job)));
    });
    eprintln!("{name}: {} histories", played.into_inner());
}

/// Ends the process when nothing was eaten for too long.
fn watch(count: &'static AtomicU64, kept: PathBuf) {
    thread::spawn(move || {
        let (mut last, mut since) = (0, 0);
        loop {
            thread::sleep(Duration::from_secs(1));
            match count.load(Ordering::Relaxed) {
                u64::MAX => return,
                same if same == last => since += 1,
                other => (last, since) = (other, 0),
            }
            if since > PATIENCE {
                eprintln!("this input causes a hang: {}", kept.display());
                process::abort();
            }
        }
    });
}

/// Random numbers that are the same for the same seed: splitmix64 (Steele, Lea, Flood 2014).
struct RandomNumbers(u64);

impl RandomNumbers {
    /// Below `sides`.
    fn roll(&mut self, sides: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut x = self.0;
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((x ^ (x >> 31)) % sides.max(1) as u64) as usize
    }

    fn pick<'a, T: ?Sized>(&mut self, of: &[&'a T]) -> &'a T {
        of[self.roll(of.len())]
    }
}

fn mutate_sample(samples: &[&[u8]], dice: &mut RandomNumbers) -> Vec<u8> {
    let mut input = dice.pick(samples).to_vec();
    for _ in 0..=dice.roll(6) {
        let at = dice.roll(input.len() + 1);
        let end = (at + 1 + dice.roll(40)).min(input.len()).max(at);
        match dice.roll(8) {
            0 if at < input.len() => input[at] ^= 1 << dice.roll(8),
            1 => drop(input.drain(at..end)),
            2 => {
                let other = dice.pick(samples);
                let from = dice.roll(other.len() + 1);
                let to = (from + dice.roll(200)).min(other.len());
                drop(input.splice(at..at, other[from..to].iter().copied()));
            }
            3 => {
                // Deep nesting, long lines.
                let piece = match dice.roll(2) {
                    0 => dice.pick(PIECES).as_bytes().to_vec(),
                    _ => input[at..end].to_vec(),
                };
                let times = 1 << dice.roll(13);
                let room = LONGEST / piece.len().max(1);
                drop(input.splice(at..at, piece.repeat(times.min(room))));
            }
            4 if at < input.len() => input[at] = dice.roll(256) as u8,
            _ => drop(input.splice(at..at, dice.pick(PIECES).bytes())),
        }
    }
    input.truncate(LONGEST);
    input
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[test]
    fn inputs_differ_and_a_panic_is_told() {
        let seen = RefCell::new(Vec::new());
        let eaten = catch_unwind(AssertUnwindSafe(|| {
            feed("itself", &[b"hello: world\n"], |input| {
                seen.borrow_mut().push(input.to_vec());
                assert!(seen.borrow().len() < 100, "enough");
            });
        }));
        assert!(eaten.is_err());
        let seen = seen.into_inner();
        let mut different = seen.clone();
        different.sort();
        different.dedup();
        assert!(seen.len() == 100 && different.len() > 80);
    }
}
