//! Decides who holds a Kubernetes Lease and for how long, by client-go's rules. It makes no
//! requests.
//!
//! The caller passes in the times of one monotonic clock. The clocks of other machines, including
//! the one that wrote the lease, are never used. A holder stops leading [`LeaseTiming::deadline`]
//! after it *sent* its last renewal. Other candidates wait for [`LeaseTiming::duration`] after they
//! *saw* that renewal. So two candidates could lead at once only if the speeds of their clocks
//! differed by a quarter.

use std::time::Duration;

/// The three durations of client-go's leader election. The defaults are those of
/// magnum-auto-healer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTiming {
    /// The time for which other candidates wait for a holder that has stopped renewing.
    pub duration: Duration,
    /// The time for which a holder leads after a renewal. It is shorter than `duration`, so that
    /// the holder's work is cancelled before another leader may begin.
    pub deadline: Duration,
    /// The interval between two reads of the lease.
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

/// The fields of a Lease that the election uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The holder's identity, or empty if the lease was released.
    pub holder: String,
    pub duration: Duration,
    /// The number of times that the holder has changed.
    pub term: u64,
    /// The resource version, which differs after every write.
    pub version: String,
}

/// The next step of a candidate after it has read the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseDecision {
    /// Write this candidate into the lease, unless the lease has changed since it was read.
    Claim { term: u64 },
    /// Another candidate may hold the lease for at least this long.
    Wait(Duration),
}

/// The state of the election as one candidate knows it.
#[derive(Debug)]
pub struct LeaseState {
    who: String,
    timing: LeaseTiming,
    /// The version of the lease that was read last, and the time at which that version was first
    /// seen. The version is `None` if there was no lease.
    seen: Option<(Option<String>, Duration)>,
    /// True if another candidate was seen to renew the lease.
    other_lives: bool,
    /// The time at which the last accepted claim was sent.
    held: Option<Duration>,
    /// The highest term that was seen. Terms continue from it if the lease is deleted.
    highest: u64,
}

impl LeaseState {
    /// Creates the state of a candidate. The identity `who` must be unique, and must also differ
    /// from that of any earlier process.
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

    /// Decides what to do after the lease was read. `now` is the time at which the response
    /// arrived, and `found` is `None` if the lease doesn't exist.
    pub fn read(&mut self, now: Duration, found: Option<&LeaseRecord>) -> LeaseDecision {
        self.highest = self.highest.max(found.map_or(0, |record| record.term));
        if let Some(record) = found.filter(|record| record.holder == self.who) {
            // The response to a claim may have been lost. No other candidate has led in the
            // meantime, because the lease still names this one.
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

        // Wait for a missing lease too: it may have been deleted without its holder noticing yet.
        let promised = found.map_or(Duration::ZERO, |record| record.duration);
        let free = since + promised.max(self.timing.duration);
        match free.checked_sub(now) {
            Some(left) if !left.is_zero() => LeaseDecision::Wait(left),
            _ => next,
        }
    }

    /// Returns true if the other holder was seen to renew the lease. Otherwise it may have stopped
    /// long ago.
    pub fn other_lives(&self) -> bool {
        self.other_lives
    }

    /// Records that a claim was accepted. The leadership counts from `sent`, the time at which the
    /// claim was sent, however long the response took.
    pub fn record_claim(&mut self, sent: Duration, term: u64) {
        self.highest = self.highest.max(term);
        self.held = Some(sent);
    }

    /// Ends the leadership, even if the lease still names this candidate.
    pub fn resign(&mut self) {
        self.held = None;
    }

    /// Returns the time that is left to lead without another renewal, or `None` if not leading.
    pub fn leadership_left(&self, now: Duration) -> Option<Duration> {
        let left = self.leadership_deadline()?.checked_sub(now)?;
        (!left.is_zero()).then_some(left)
    }

    /// Returns the time at which the leadership ends without a renewal, or `None` if no claim is
    /// held.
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
        // The holder has renewed the lease, so the wait starts again.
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
        // No other candidate has taken the lease, so the term stays the same.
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
