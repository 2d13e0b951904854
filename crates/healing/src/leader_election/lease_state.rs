//! Who holds a Lease of Kubernetes, and for how long: client-go's rules, without any request.
//!
//! Time is handed in and only ever compared with itself: clocks of other machines, also the one that wrote the lease, count for
//! nothing. A holder stops [`LeaseTiming::deadline`] after it has *sent* its last renewal, others wait [`LeaseTiming::duration`] after they
//! have *heard* of it. So two would lead at once only if their clocks ran at speeds that differ by a quarter.

use std::time::Duration;

/// client-go's three times, with the values that OpenStack's healer has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTiming {
    /// How long a silent holder is respected.
    pub duration: Duration,
    /// How long a holder believes in a renewal. Shorter than `duration`: what it runs is cancelled before another may begin.
    pub deadline: Duration,
    /// Between two looks at the lease.
    pub retry: Duration,
}

impl Default for LeaseTiming {
    fn default() -> Self {
        Self {
            duration: Duration::from_secs(20),
            deadline: Duration::from_secs(15),
            retry: Duration::from_secs(5),
        }
    }
}

/// What a lease says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseRecord {
    /// Empty: it was given back.
    pub holder: String,
    pub duration: Duration,
    /// How often the lease has changed hands.
    pub term: u64,
    /// Differs after every change.
    pub version: String,
}

/// What follows from a look at the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseDecision {
    /// Write ourselves into it, if it still is as it was read.
    Claim { term: u64 },
    /// It is another's for at least this long.
    Wait(Duration),
}

/// One candidate's view.
#[derive(Debug)]
pub struct LeaseState {
    who: String,
    timing: LeaseTiming,
    /// The version of the lease that was read last (none: there was no lease), and when it was new to us.
    seen: Option<(Option<String>, Duration)>,
    /// Somebody else has renewed the lease since we look at it.
    other_lives: bool,
    /// When the last claim that was accepted had been sent.
    held: Option<Duration>,
    /// The highest term that was seen, to go on from when somebody has deleted the lease.
    highest: u64,
}

impl LeaseState {
    /// `who` must be nobody else's, also not that of an earlier process.
    pub fn new(who: String, timing: LeaseTiming) -> Self {
        Self {
            who,
            timing,
            seen: None,
            other_lives: false,
            held: None,
            highest: 0,
        }
    }

    pub fn holder_identity(&self) -> &str {
        &self.who
    }

    /// The lease was read; `now` is when the answer was here.
    pub fn read(&mut self, now: Duration, found: Option<&LeaseRecord>) -> LeaseDecision {
        self.highest = self.highest.max(found.map_or(0, |record| record.term));
        if let Some(record) = found.filter(|record| record.holder == self.who) {
            // Perhaps the answer to our claim was lost. Nobody has come in between, because the name is still ours.
            return LeaseDecision::Claim { term: record.term };
        }
        self.held = None;
        let next = LeaseDecision::Claim {
            term: self.highest + 1,
        };
        if found.is_some_and(|record| record.holder.is_empty()) {
            return next;
        }
        let version = found.map(|record| &record.version);
        let since = match &self.seen {
            Some((seen, since)) if seen.as_ref() == version => *since,
            seen => {
                self.other_lives = seen.is_some() && found.is_some();
                self.seen = Some((version.cloned(), now));
                now
            }
        };
        // A lease that is missing may have been deleted under a holder who doesn't know yet: he is waited for as well.
        let promised = found.map_or(Duration::ZERO, |record| record.duration);
        let free = since + promised.max(self.timing.duration);
        match free.checked_sub(now) {
            Some(left) if !left.is_zero() => LeaseDecision::Wait(left),
            _ => next,
        }
    }

    /// Whether the one whose name is in the lease is known to be there: he may as well have died long ago.
    pub fn other_lives(&self) -> bool {
        self.other_lives
    }

    /// A claim that was sent at `sent` was accepted. Everything counts from then, however long the answer took.
    pub fn record_claim(&mut self, sent: Duration, term: u64) {
        self.highest = self.highest.max(term);
        self.held = Some(sent);
    }

    /// Lead no more, whatever the lease says.
    pub fn resign(&mut self) {
        self.held = None;
    }

    /// How long we still lead without another renewal.
    pub fn leadership_left(&self, now: Duration) -> Option<Duration> {
        let left = self.leadership_deadline()?.checked_sub(now)?;
        (!left.is_zero()).then_some(left)
    }

    /// The moment from which on we don't lead without another renewal.
    pub fn leadership_deadline(&self) -> Option<Duration> {
        Some(self.held? + self.timing.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn record(holder: &str, version: u32, term: u64) -> LeaseRecord {
        LeaseRecord {
            holder: holder.to_owned(),
            duration: at(20),
            term,
            version: version.to_string(),
        }
    }

    fn lease_state() -> LeaseState {
        LeaseState::new("we".to_owned(), LeaseTiming::default())
    }

    #[test]
    fn lesson_26_a_silent_holder_is_respected_for_as_long_as_it_was_promised() {
        let mut we = lease_state();
        assert_eq!(
            we.read(at(100), Some(&record("a", 1, 4))),
            LeaseDecision::Wait(at(20))
        );
        assert_eq!(
            we.read(at(110), Some(&record("a", 1, 4))),
            LeaseDecision::Wait(at(10))
        );
        // It has renewed: everything from the beginning.
        assert_eq!(
            we.read(at(119), Some(&record("a", 2, 4))),
            LeaseDecision::Wait(at(20))
        );
        assert_eq!(
            we.read(at(138), Some(&record("a", 2, 4))),
            LeaseDecision::Wait(at(1))
        );
        let free = we.read(at(139), Some(&record("a", 2, 4)));
        assert_eq!(free, LeaseDecision::Claim { term: 5 });
        let mut longer = record("b", 3, 5);
        longer.duration = at(60);
        assert_eq!(we.read(at(140), Some(&longer)), LeaseDecision::Wait(at(60)));
    }

    #[test]
    fn a_holder_lives_who_was_seen_to_renew() {
        let mut we = lease_state();
        for (now, version, lives) in [(0, 1, false), (5, 1, false), (10, 2, true), (15, 2, true)] {
            we.read(at(now), Some(&record("a", version, 4)));
            assert_eq!(we.other_lives(), lives, "at {now} s");
        }
    }

    #[test]
    fn a_lease_that_was_given_back_is_free_at_once() {
        let mut we = lease_state();
        assert_eq!(
            we.read(at(1), Some(&record("", 1, 4))),
            LeaseDecision::Claim { term: 5 }
        );
    }

    #[test]
    fn a_missing_lease_may_have_a_holder_who_does_not_know() {
        let mut we = lease_state();
        assert_eq!(
            we.read(at(0), Some(&record("a", 1, 7))),
            LeaseDecision::Wait(at(20))
        );
        assert_eq!(we.read(at(5), None), LeaseDecision::Wait(at(20)));
        assert_eq!(we.read(at(25), None), LeaseDecision::Claim { term: 8 });
    }

    #[test]
    fn a_holder_counts_from_when_it_asked_and_stops_before_others_begin() {
        let mut we = lease_state();
        assert_eq!(we.leadership_left(at(0)), None);
        we.record_claim(at(10), 1);
        assert_eq!(we.leadership_left(at(12)), Some(at(13)));
        assert_eq!(we.leadership_left(at(25)), None);
        // Nobody has taken it: it goes on in the same term.
        let again = we.read(at(26), Some(&record("we", 3, 1)));
        assert_eq!(again, LeaseDecision::Claim { term: 1 });
        we.record_claim(at(26), 1);
        assert_eq!(we.leadership_left(at(26)), Some(at(15)));
        assert_eq!(
            we.read(at(27), Some(&record("a", 4, 2))),
            LeaseDecision::Wait(at(20))
        );
        assert_eq!(we.leadership_left(at(27)), None);
    }
}
