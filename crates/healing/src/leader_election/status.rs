//! The status of the leader election, as the rest of the daemon sees it.

use super::monotonic_clock::MonotonicClock;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::sleep;

/// The longest pause between two checks of the deadline, so that a suspend of the machine is
/// noticed.
const MAX_CHECK_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct LeaderState {
    /// The time until which this process leads, or `None` if it is not the leader.
    until: Option<Duration>,
    term: u64,
    /// The leader's identity, if another process leads.
    other: Option<String>,
    /// True if it was known at least once who leads.
    settled: bool,
    /// The error of the last attempt to read or write the lease.
    trouble: Option<String>,
}

/// A handle that shows whether this process leads. It is cheap to clone and to query.
#[derive(Clone)]
pub struct LeaderStatus {
    standing: watch::Receiver<LeaderState>,
    clock: MonotonicClock,
}

/// The sending side of a [`LeaderStatus`], which the election updates.
pub(super) struct LeaderStatusSender {
    standing: watch::Sender<LeaderState>,
    pub clock: MonotonicClock,
}

impl LeaderStatusSender {
    pub fn new(clock: MonotonicClock) -> Self {
        let (standing, _) = watch::channel(LeaderState::default());
        Self { standing, clock }
    }

    pub fn leader_status(&self) -> LeaderStatus {
        LeaderStatus {
            standing: self.standing.subscribe(),
            clock: self.clock.clone(),
        }
    }

    pub fn now(&self) -> Duration {
        (self.clock)()
    }

    /// Reports that this process leads until `until`. A renewal extends that time.
    pub fn lead(&self, until: Duration, term: u64) {
        self.standing.send_replace(LeaderState {
            until: Some(until),
            term,
            settled: true,
            ..LeaderState::default()
        });
    }

    /// Reports that this process doesn't lead. `other` is the leader, if it is known.
    pub fn follow(&self, other: Option<String>) {
        self.standing.send_replace(LeaderState {
            other: other.filter(|name| !name.is_empty()),
            settled: true,
            ..LeaderState::default()
        });
    }

    /// Reports that this process doesn't lead, and that it is not yet known whether the holder
    /// `other` is still running.
    pub fn mark_uncertain(&self, other: Option<String>) {
        self.standing.send_modify(|current| {
            *current = LeaderState {
                other: other.filter(|name| !name.is_empty()),
                settled: current.settled,
                ..LeaderState::default()
            }
        });
    }

    /// Reports that the lease can't be reached. An existing leadership lasts until its deadline.
    pub fn report_error(&self, why: String) {
        self.standing
            .send_modify(|current| current.trouble = Some(why));
    }
}

impl LeaderStatus {
    /// Returns the time until which this process leads even without another renewal, or `None` if
    /// it doesn't lead. Work that can't finish by then must not be started.
    pub fn leadership_deadline(&self) -> Option<Instant> {
        self.time_left().map(|left| Instant::now() + left)
    }

    /// Returns the time that is left until [`Self::leadership_deadline`].
    pub fn time_left(&self) -> Option<Duration> {
        self.lease_state().map(|(left, _)| left)
    }

    /// Returns the number of this leadership, which is higher than that of any earlier one. It is 0
    /// while this process doesn't lead, and with a local file lock.
    pub fn term(&self) -> u64 {
        self.lease_state().map_or(0, |(_, term)| term)
    }

    /// Returns the remaining time and the term, or `None` if this process doesn't lead.
    fn lease_state(&self) -> Option<(Duration, u64)> {
        // If the sender was dropped, the election has ended and the lease is no longer renewed.
        self.standing.has_changed().ok()?;
        let standing = self.standing.borrow();
        let left = standing.until?.checked_sub((self.clock)())?;
        (!left.is_zero()).then_some((left, standing.term))
    }

    /// Returns the leader's identity, if another process is known to lead.
    pub fn other_leader(&self) -> Option<String> {
        self.standing.borrow().other.clone()
    }

    /// Returns the error of the last attempt to read or write the lease, or `None` if it succeeded.
    pub fn last_error(&self) -> Option<String> {
        self.standing.borrow().trouble.clone()
    }

    /// Waits until it is known whether this process leads, for `--once`. It never returns while the
    /// lease can't be reached.
    pub async fn wait_known(&self) {
        let mut standing = self.standing.clone();
        // An error means that the election has ended, so there is nothing more to wait for.
        standing.wait_for(|standing| standing.settled).await.ok();
    }

    /// Waits until this process leads.
    pub async fn wait_elected(&self) {
        let mut standing = self.standing.clone();
        while self.time_left().is_none() {
            if standing.changed().await.is_err() {
                // The election has ended, so this process will never lead.
                return std::future::pending().await;
            }
        }
    }

    /// Waits until the current leadership ends, or returns at once if this process doesn't lead.
    /// The caller must then cancel the leader's work.
    pub async fn wait_deposed(&self) {
        let mut standing = self.standing.clone();
        let initial_term = self.term();
        while let Some((left, term)) = self.lease_state()
            && term == initial_term
        {
            tokio::select! {
                _ = standing.changed() => {}
                () = sleep(left.min(MAX_CHECK_PAUSE)) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::monotonic_clock::since_boot;
    use super::*;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_leadership_that_nobody_renews_ends_by_itself() {
        let status_sender = LeaderStatusSender::new(since_boot());
        let leader_status = status_sender.leader_status();
        assert_eq!(
            (leader_status.leadership_deadline(), leader_status.term()),
            (None, 0)
        );
        leader_status.wait_deposed().await;

        status_sender.lead(status_sender.now() + Duration::from_millis(300), 7);
        assert_eq!(leader_status.term(), 7);
        assert!(
            leader_status
                .leadership_deadline()
                .is_some_and(|until| until > Instant::now())
        );
        let early = timeout(Duration::from_millis(100), leader_status.wait_deposed()).await;
        assert!(early.is_err(), "it still leads");

        leader_status.wait_deposed().await;
        assert_eq!(
            (leader_status.leadership_deadline(), leader_status.term()),
            (None, 0)
        );
    }

    #[tokio::test]
    async fn another_leader_or_the_end_of_the_election_ends_it_at_once() {
        let status_sender = LeaderStatusSender::new(since_boot());
        let leader_status = status_sender.leader_status();
        let hour = Duration::from_secs(3600);

        status_sender.lead(status_sender.now() + hour, 1);
        let waiting = tokio::spawn({
            let leader_status = leader_status.clone();
            async move { leader_status.wait_deposed().await }
        });
        tokio::task::yield_now().await;
        status_sender.follow(Some("another".to_owned()));
        waiting.await.expect("it returns");
        assert_eq!(leader_status.other_leader().as_deref(), Some("another"));

        status_sender.lead(status_sender.now() + hour, 3);
        assert!(leader_status.leadership_deadline().is_some());
        drop(status_sender);
        leader_status.wait_deposed().await;
        assert!(leader_status.leadership_deadline().is_none());
    }
}
