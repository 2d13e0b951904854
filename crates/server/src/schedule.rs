//! When something is due: pure, so that its rules can be tried with any clock.
//!
//! A schedule has moments (`0 2 * * *` has one a night). Each comes to one end: it is carried out once, or it is let go because a
//! later one is due already. What was missed while nobody could do it is caught up once.

use cronexpr::{Crontab, MakeTimestamp};
use host::words::WordSyntax;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use kopsrun_healing::settings::MaintenanceWindow;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use sha2::{Digest, Sha256};

/// How late a moment may be carried out where missed ones are skipped: a leader may just have changed.
const LATE: SignedDuration = SignedDuration::from_mins(2);
/// A memory that is further ahead than clocks differ was written by a wrong one.
const AHEAD: SignedDuration = SignedDuration::from_mins(10);
/// Clocks are moved by less.
const MOVED: SignedDuration = SignedDuration::from_hours(3);
/// How often a moment is tried whose processes or controllers died.
const TRIES: u32 = 3;
/// Words with which a schedule may begin: what comes to an end by itself and needs nobody at a terminal.
const VERBS: [&str; 14] = [
    "add-node",
    "apply",
    "backup",
    "certs",
    "etcd",
    "exec",
    "facts",
    "node",
    "patch",
    "play",
    "remove-node",
    "replace-node",
    "status",
    "upgrade",
];

/// A command that runs periodically.
#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JobSchedule {
    pub name: String,
    /// A kopsrun command line, without `kopsrun`.
    #[serde(deserialize_with = "line")]
    #[schemars(with = "ScheduleText")]
    pub run: Vec<String>,
    /// The five fields of a crontab, or `@hourly`, `@daily`, `@weekly`, `@monthly`.
    pub cron: String,
    /// Time zone, such as `Europe/Berlin`.
    #[serde(default = "utc")]
    pub tz: String,
    /// Maximum delay of each run, so that many clusters do not start at the same time.
    #[serde(default)]
    #[schemars(with = "String")]
    pub jitter: SignedDuration,
    /// How to handle runs that were missed while no daemon was running.
    #[serde(default)]
    pub missed: MissedRunPolicy,
    /// Maintenance window. A run that is due outside it waits until it opens.
    #[serde(default)]
    pub window: Option<MaintenanceWindow>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MissedRunPolicy {
    /// Start the last missed run as soon as possible.
    #[default]
    Once,
    Skip,
}

fn utc() -> String {
    "UTC".to_owned()
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
enum ScheduleText {
    Text(String),
    Words(Vec<String>),
}

/// A text, split as a shell does, or a list of words.
fn line<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    match ScheduleText::deserialize(deserializer)? {
        ScheduleText::Words(words) => Ok(words),
        ScheduleText::Text(text) => WordSyntax::ShlexWithComments
            .split_texts(&text)
            .map_err(serde::de::Error::custom),
    }
}

/// What is remembered of a schedule, wherever it is kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleState {
    /// All moments up to here have come to an end.
    pub settled: Option<Timestamp>,
    /// What `settled` was before a clock was set back, which may have been the wrong step of the two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ahead: Option<Timestamp>,
    pub turn: Option<ScheduledRun>,
    /// Nothing is begun until somebody resumes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<String>,
    /// A person wants it now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<String>,
}

/// A moment that is being carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledRun {
    pub moment: Timestamp,
    /// The daemon that does it: a name of its own for each process.
    pub by: String,
    pub began: Timestamp,
    /// How often it was begun.
    pub tries: u32,
    /// The person who wanted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<String>,
}

/// What follows now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextRun {
    /// Nothing before this time.
    Wait(Timestamp),
    /// Write this down, then do it.
    Begin(ScheduledRun),
    /// Write this down: the moment has come to an end without having been carried out, and why.
    LetGo(Timestamp, String),
    /// This daemon has written down that it does it, and hasn't begun.
    Ours,
}

impl JobSchedule {
    /// # Errors
    /// The key that is wrong, and why.
    pub fn check(&self, now: Timestamp) -> Result<(), (&'static str, String)> {
        let fits = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_' || c == '.';
        if self.name.is_empty() || self.name.len() > 64 || !self.name.chars().all(fits) {
            let why = "a name must have 1 to 64 letters, digits, dashes, dots or underscores";
            return Err(("name", why.to_owned()));
        }
        let verb = self.run.first().map_or("", String::as_str);
        if !VERBS.contains(&verb) {
            let why = format!(
                "'{verb}' cannot be scheduled; allowed commands: {}",
                VERBS.join(", ")
            );
            return Err(("run", why));
        }
        self.next_time_after(now).map_err(|why| ("at", why))?;
        if let Some(window) = &self.window {
            window.is_open(now).map_err(|why| ("window", why))?;
        }
        Ok(())
    }

    fn fields(&self) -> &str {
        match self.cron.trim() {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            fields => fields,
        }
    }

    fn crontab(&self, tz: &str) -> Result<Crontab, String> {
        let fields = self.fields();
        cronexpr::parse_crontab(&format!("{fields} {tz}")).map_err(|error| {
            let why = error.to_string();
            let why = why.lines().last().unwrap_or_default().trim();
            format!(
                "'{fields}' (time zone {}) is not a valid cron expression: {why}",
                self.tz
            )
        })
    }

    /// The first moment after a time.
    ///
    /// # Errors
    /// The fields can't be read, or never come true (the 30th of February).
    pub fn next_time_after(&self, time: Timestamp) -> Result<Timestamp, String> {
        let zone = TimeZone::get(&self.tz).map_err(|error| error.to_string())?;
        let never = |error: &dyn std::fmt::Display| {
            format!("'{}' never matches a date: {error}", self.cron)
        };
        let hours = self.fields().split_whitespace().nth(1);
        if hours.is_none_or(|hours| hours.starts_with('*')) {
            let next = self.crontab(&self.tz)?.find_next(MakeTimestamp(time));
            return Ok(next.map_err(|error| never(&error))?.timestamp());
        }
        // By the clock on the wall, which is the same as that of a zone whose clock is never moved. An hour that it leaves out is
        // looked for after the move, and one that it has twice is taken the first time.
        let crontab = self.crontab("UTC")?;
        let begin = time.saturating_sub(MOVED).unwrap_or(time);
        let wall = zone.to_datetime(begin).to_zoned(TimeZone::UTC);
        let mut wall = wall.map_err(|error| never(&error))?.timestamp();
        loop {
            let next = crontab.find_next(MakeTimestamp(wall));
            wall = next.map_err(|error| never(&error))?.timestamp();
            let there = zone.to_zoned(TimeZone::UTC.to_datetime(wall));
            let moment = there.map_err(|error| never(&error))?.timestamp();
            if moment > time {
                return Ok(moment);
            }
        }
    }

    /// The last moment in `(since, now]`, if there is one. A past of years costs a few steps.
    fn last(&self, since: Timestamp, now: Timestamp) -> Result<Option<Timestamp>, String> {
        let mut back = SignedDuration::from_mins(1);
        loop {
            let from = now.checked_sub(back).unwrap_or(since).max(since);
            let mut found = self.next_time_after(from)?;
            if found <= now {
                loop {
                    let next = self.next_time_after(found)?;
                    if next > now {
                        return Ok(Some(found));
                    }
                    found = next;
                }
            }
            if from == since {
                return Ok(None);
            }
            back = back.saturating_mul(2);
        }
    }

    /// How much later than written this moment is carried out. Every daemon comes to the same.
    fn delay(&self, moment: Timestamp, salt: &str) -> SignedDuration {
        let jitter = u64::try_from(self.jitter.as_secs()).unwrap_or(0);
        if jitter == 0 {
            return SignedDuration::ZERO;
        }
        let hash = Sha256::digest(format!("{salt} {} {}", self.name, moment.as_second()));
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&hash[..8]);
        let seconds = u64::from_le_bytes(bytes) % (jitter + 1);
        SignedDuration::from_secs(i64::try_from(seconds).unwrap_or(0))
    }

    /// What daemon `who` does now, as the leader. `begun`: the last turn that it has begun itself; `salt` tells clusters apart.
    ///
    /// # Errors
    /// The time can't be read, which `check` would have found.
    pub fn next(
        &self,
        memory: &ScheduleState,
        begun: Option<&ScheduledRun>,
        who: &str,
        salt: &str,
        now: Timestamp,
    ) -> Result<NextRun, String> {
        let begin = |moment, tries, asked: &Option<String>| {
            NextRun::Begin(ScheduledRun {
                moment,
                by: who.to_owned(),
                began: now,
                tries,
                asked: asked.clone(),
            })
        };
        if let Some(turn) = &memory.turn {
            if turn.by == who && begun != Some(turn) {
                return Ok(NextRun::Ours);
            }
            // Who began it leads no more, or didn't for a while, and its process has ended with that: it is done again.
            return Ok(if turn.tries < TRIES {
                begin(turn.moment, turn.tries + 1, &turn.asked)
            } else {
                NextRun::LetGo(
                    turn.moment,
                    format!("gave up after {TRIES} attempts: the daemon lost leadership each time"),
                )
            });
        }
        if memory.asked.is_some() {
            return Ok(begin(now, 1, &memory.asked));
        }
        // The first look at a new schedule: nothing was missed before.
        let Some(settled) = memory.settled else {
            return Ok(NextRun::LetGo(now, String::new()));
        };
        let ahead = memory.ahead.filter(|ahead| *ahead <= now);
        let settled = ahead.map_or(settled, |ahead| settled.max(ahead));
        if settled.duration_since(now) > AHEAD {
            let why = format!("the clock was set back from {settled}");
            return Ok(NextRun::LetGo(now, why));
        }
        let Some(moment) = self.last(settled, now)? else {
            let next = self.next_time_after(now.max(settled))?;
            let at = next.checked_add(self.delay(next, salt)).unwrap_or(next);
            return Ok(NextRun::Wait(at));
        };
        let at = moment
            .checked_add(self.delay(moment, salt))
            .unwrap_or(moment);
        if now < at {
            return Ok(NextRun::Wait(at));
        }
        if memory.paused.is_some() {
            return Ok(NextRun::LetGo(moment, "paused".to_owned()));
        }
        if let Some(window) = &self.window
            && !window.is_open(now)?
        {
            let soon = now.checked_add(SignedDuration::from_mins(1));
            return Ok(NextRun::Wait(soon.unwrap_or(now)));
        }
        let late = now.duration_since(at) > LATE;
        if late && self.missed == MissedRunPolicy::Skip && self.window.is_none() {
            return Ok(NextRun::LetGo(
                moment,
                "missed: no daemon was available at the scheduled time".to_owned(),
            ));
        }
        Ok(begin(moment, 1, &None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(at: &str, tz: &str) -> JobSchedule {
        JobSchedule {
            name: "nightly".to_owned(),
            run: vec!["backup".to_owned(), "create".to_owned()],
            cron: at.to_owned(),
            tz: tz.to_owned(),
            jitter: SignedDuration::ZERO,
            missed: MissedRunPolicy::Once,
            window: None,
        }
    }

    fn time(text: &str) -> Timestamp {
        text.parse().expect("a time")
    }

    fn settled(at: &str) -> ScheduleState {
        ScheduleState {
            settled: Some(time(at)),
            ..ScheduleState::default()
        }
    }

    #[track_caller]
    fn next(schedule: &JobSchedule, memory: &ScheduleState, now: &str) -> NextRun {
        let next = schedule.next(memory, None, "one", "cluster", time(now));
        next.expect("a time of cron")
    }

    #[track_caller]
    fn begins(schedule: &JobSchedule, memory: &ScheduleState, now: &str) -> Option<ScheduledRun> {
        match next(schedule, memory, now) {
            NextRun::Begin(turn) => Some(turn),
            _ => None,
        }
    }

    #[test]
    fn moments_are_those_of_the_time_zone() {
        let nightly = schedule("30 2 * * *", "Europe/Berlin");
        let after = |at| {
            nightly
                .next_time_after(time(at))
                .expect("a moment")
                .to_string()
        };
        assert_eq!(after("2026-12-18T00:00:00Z"), "2026-12-18T01:30:00Z");
        assert_eq!(after("2026-07-18T00:00:00Z"), "2026-07-18T00:30:00Z");
        assert!(
            schedule("0 0 30 2 *", "UTC")
                .next_time_after(time("2026-01-01T00:00:00Z"))
                .is_err()
        );
    }

    /// As cron does it: once a night, also where the clock is moved at that hour. What comes every hour goes by real time.
    #[test]
    fn clocks_that_are_moved_neither_skip_nor_repeat_a_night() {
        let all = |at: &str, from: &str, to: &str| {
            let (schedule, mut now) = (schedule(at, "Europe/Berlin"), time(from));
            let mut found = Vec::new();
            loop {
                now = schedule.next_time_after(now).expect("a moment");
                if now >= time(to) {
                    return found;
                }
                found.push(now.strftime("%dT%H:%M").to_string());
            }
        };
        let spring = ["2026-03-28T00:00:00Z", "2026-03-31T00:00:00Z"];
        assert_eq!(
            all("30 2 * * *", spring[0], spring[1]),
            ["28T01:30", "29T01:30", "30T00:30"]
        );
        let autumn = ["2026-10-24T00:00:00Z", "2026-10-27T00:00:00Z"];
        assert_eq!(
            all("30 2 * * *", autumn[0], autumn[1]),
            ["24T00:30", "25T00:30", "26T01:30"]
        );
        let hourly = all("@hourly", "2026-10-24T23:30:00Z", "2026-10-25T03:30:00Z");
        assert_eq!(hourly, ["25T00:00", "25T01:00", "25T02:00", "25T03:00"]);
    }

    #[test]
    fn a_clock_that_was_ahead_silences_nothing() {
        let nightly = schedule("0 2 * * *", "UTC");
        let now = "2026-12-18T03:00:00Z";
        let ahead = next(&nightly, &settled("2031-01-01T00:00:00Z"), now);
        assert!(
            matches!(ahead, NextRun::LetGo(at, why) if at == time(now) && why.contains("2031"))
        );
    }

    #[test]
    fn a_new_schedule_has_missed_nothing() {
        let nightly = schedule("0 2 * * *", "UTC");
        let now = "2026-12-18T03:00:00Z";
        assert!(
            matches!(next(&nightly, &ScheduleState::default(), now), NextRun::LetGo(at, why) if at == time(now) && why.is_empty())
        );
        let memory = settled(now);
        assert_eq!(
            next(&nightly, &memory, "2026-12-18T04:00:00Z"),
            NextRun::Wait(time("2026-12-19T02:00:00Z"))
        );
        let turn = begins(&nightly, &memory, "2026-12-19T02:00:01Z").expect("it is due");
        assert_eq!(turn.moment, time("2026-12-19T02:00:00Z"));
    }

    #[test]
    fn what_was_missed_is_caught_up_once() {
        let hourly = schedule("@hourly", "UTC");
        let memory = settled("2024-01-01T00:00:00Z");
        let turn = begins(&hourly, &memory, "2026-12-18T10:40:00Z").expect("it is due");
        assert_eq!(turn.moment, time("2026-12-18T10:00:00Z"));
        let strict = JobSchedule {
            missed: MissedRunPolicy::Skip,
            ..hourly
        };
        assert!(matches!(
            next(&strict, &memory, "2026-12-18T10:40:00Z"),
            NextRun::LetGo(..)
        ));
        assert!(begins(&strict, &memory, "2026-12-18T10:01:00Z").is_some());
    }

    #[test]
    fn one_that_another_daemon_began_is_done_again_until_it_is_given_up() {
        let hourly = schedule("@hourly", "UTC");
        let mut memory = settled("2026-12-18T09:00:00Z");
        let now = "2026-12-18T10:00:05Z";
        let turn = begins(&hourly, &memory, now).expect("it is due");
        memory.turn = Some(turn.clone());
        assert_eq!(next(&hourly, &memory, now), NextRun::Ours);
        // It was begun, and the lead was lost for a moment.
        let after = hourly.next(&memory, Some(&turn), "one", "cluster", time(now));
        assert!(matches!(
            after,
            Ok(NextRun::Begin(ScheduledRun { tries: 2, .. }))
        ));
        memory.turn = Some(ScheduledRun {
            by: "two".to_owned(),
            ..turn.clone()
        });
        let again = begins(&hourly, &memory, now).expect("it is done again");
        assert_eq!((again.moment, again.tries), (turn.moment, 2));
        memory.turn = Some(ScheduledRun {
            by: "two".to_owned(),
            tries: TRIES,
            ..turn
        });
        assert!(matches!(next(&hourly, &memory, now), NextRun::LetGo(..)));
    }

    #[test]
    fn jitter_is_the_same_for_every_daemon() {
        let mut hourly = schedule("@hourly", "UTC");
        hourly.jitter = SignedDuration::from_mins(10);
        let moment = time("2026-12-18T10:00:00Z");
        let delay = hourly.delay(moment, "a");
        assert_eq!(delay, hourly.delay(moment, "a"));
        assert!(delay <= hourly.jitter);
        let others = (0..20).map(|n| hourly.delay(moment, &n.to_string()));
        let others: std::collections::BTreeSet<_> = others.map(|d| d.as_secs()).collect();
        assert!(others.len() > 10, "{others:?}");
    }

    #[test]
    fn what_is_due_outside_of_the_window_waits_for_it() {
        let mut daily = schedule("0 12 * * *", "UTC");
        daily.window =
            Some(serde_json::from_str(r#"{"from": "01:00", "to": "05:00"}"#).expect("a window"));
        let memory = settled("2026-12-18T11:00:00Z");
        assert!(matches!(
            next(&daily, &memory, "2026-12-18T12:00:00Z"),
            NextRun::Wait(_)
        ));
        let turn = begins(&daily, &memory, "2026-12-19T01:00:00Z").expect("the window is open");
        assert_eq!(turn.moment, time("2026-12-18T12:00:00Z"));
    }

    #[test]
    fn nothing_that_isnt_kopsruns_can_be_scheduled() {
        let mut other = schedule("@daily", "UTC");
        other.run = vec!["heal".to_owned()];
        let wrong = other.check(Timestamp::UNIX_EPOCH).expect_err("refused");
        assert_eq!(wrong.0, "run");
    }
}
