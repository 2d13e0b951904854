//! Counts how often and for how long a check has failed. The counts are kept only in memory: losing
//! them delays healing, which is safe.

use super::observation::{CheckResult, CheckStatus};
use crate::settings::HealthCheck;
use jiff::{SignedDuration, Timestamp};

/// The latest result and the failure streak of one check on one node.
#[derive(Debug, Clone)]
pub struct FailureCounter {
    pub look: CheckResult,
    in_a_row: u32,
    bad_since: Option<Timestamp>,
    /// The time of the last reset. A failure that began earlier counts from this time.
    reset: Timestamp,
}

impl Default for FailureCounter {
    fn default() -> Self {
        Self {
            look: CheckResult::Fine,
            in_a_row: 0,
            bad_since: None,
            reset: Timestamp::MIN,
        }
    }
}

impl FailureCounter {
    /// Records a result. `since` is the time at which that state began, if the check knows it.
    ///
    /// A failure for a different reason continues the streak and keeps its start time.
    pub fn add(&mut self, look: CheckResult, since: Option<Timestamp>, now: Timestamp) {
        match &look {
            CheckResult::Fine => {
                self.in_a_row = 0;
                self.bad_since = None;
            }
            CheckResult::Bad(_) => {
                self.in_a_row = self.in_a_row.saturating_add(1);
                let since = since.filter(|since| *since <= now).unwrap_or(now);
                let since = since.max(self.reset);
                let begun = self.bad_since.unwrap_or(since);
                self.bad_since = Some(begun.min(since));
            }
            // A broken check is neither a pass nor a failure, so the counts stay unchanged.
            CheckResult::Broken(_) => {}
        }
        self.look = look;
    }

    /// Restarts the count of an ongoing failure at `now`, after a gap in the observations.
    pub fn reset(&mut self, now: Timestamp) {
        self.in_a_row = self.in_a_row.min(1);
        self.bad_since = self.bad_since.map(|_| now);
        self.reset = now;
    }

    /// Returns for how long the check has been failing, or zero if it isn't.
    pub fn failing_for(&self, now: Timestamp) -> SignedDuration {
        self.bad_since.map_or(SignedDuration::ZERO, |since| {
            now.duration_since(since).max(SignedDuration::ZERO)
        })
    }

    pub fn finding(&self, check: &HealthCheck, now: Timestamp) -> CheckStatus {
        let bad = matches!(self.look, CheckResult::Bad(_));
        CheckStatus {
            check: check.name.clone(),
            look: self.look.clone(),
            ripe: bad
                && self.in_a_row >= check.fail_after
                && self.failing_for(now) >= check.lasting,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> HealthCheck {
        serde_json::from_str(text).expect("a check")
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + seconds).expect("a time")
    }

    fn bad() -> CheckResult {
        CheckResult::Bad("Ready is Unknown".to_owned())
    }

    #[test]
    fn it_is_ripe_after_so_many_looks_and_so_long() {
        let check = check(r#"{"kind": "tcp", "port": 22, "fail_after": 3, "for": "20s"}"#);
        let mut tally = FailureCounter::default();
        let mut ripe = Vec::new();
        for second in [0, 5, 10, 15, 20] {
            tally.add(bad(), None, at(second));
            ripe.push(tally.finding(&check, at(second)).ripe);
        }
        assert_eq!(ripe, [false, false, false, false, true]);
        tally.add(CheckResult::Fine, None, at(25));
        tally.add(bad(), None, at(50));
        assert!(!tally.finding(&check, at(50)).ripe);
    }

    /// Kubernetes updates `lastTransitionTime` when Unknown becomes False. For a node that keeps
    /// rebooting, that must not restart the timer every time.
    #[test]
    fn lesson_18_another_kind_of_bad_keeps_its_time() {
        let check = check(r#"{"kind": "condition", "for": "10m"}"#);
        let mut tally = FailureCounter::default();
        tally.add(bad(), Some(at(0)), at(300));
        tally.add(
            CheckResult::Bad("Ready is False".to_owned()),
            Some(at(590)),
            at(600),
        );
        assert!(tally.finding(&check, at(600)).ripe);
    }

    /// A check that hangs or writes to standard error makes a node neither healthy nor unhealthy.
    #[test]
    fn lesson_22_a_broken_check_freezes_what_was_counted() {
        let check = check(r#"{"kind": "tcp", "port": 22, "fail_after": 2}"#);
        let mut tally = FailureCounter::default();
        tally.add(bad(), None, at(0));
        tally.add(CheckResult::Broken("it hangs".to_owned()), None, at(5));
        assert!(!tally.finding(&check, at(5)).ripe);
        tally.add(bad(), None, at(10));
        assert!(tally.finding(&check, at(10)).ripe);
    }

    #[test]
    fn a_time_in_the_future_counts_as_now() {
        let check = check(r#"{"kind": "condition", "for": "1m"}"#);
        let mut tally = FailureCounter::default();
        tally.add(bad(), Some(at(5000)), at(0));
        assert!(!tally.finding(&check, at(59)).ripe && tally.finding(&check, at(60)).ripe);
        tally.reset(at(100));
        assert!(!tally.finding(&check, at(101)).ripe);
    }

    /// The time of a node condition may lie within an outage of the API server. The time before the
    /// reset must not count.
    #[test]
    fn after_a_reset_what_others_remember_begins_anew_too() {
        let check = check(r#"{"kind": "condition", "for": "1m"}"#);
        for before in [CheckResult::Fine, bad()] {
            let mut tally = FailureCounter::default();
            tally.add(before, Some(at(0)), at(10));
            tally.reset(at(100));
            tally.add(bad(), Some(at(20)), at(101));
            assert!(!tally.finding(&check, at(159)).ripe && tally.finding(&check, at(160)).ripe);
        }
    }
}
