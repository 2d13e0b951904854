//! What the rest of the daemon knows of the election.

use super::monotonic_clock::MonotonicClock;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::sleep;

/// A machine that slept is noticed within this time.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct LeaderState {
    /// We lead until then.
    until: Option<Duration>,
    term: u64,
    /// Who leads, if it isn't us.
    other: Option<String>,
    /// It was known at least once who leads.
    settled: bool,
    /// Why the others couldn't be asked the last time.
    trouble: Option<String>,
}

/// Whether this process leads. Cheap to copy and to ask.
#[derive(Clone)]
pub struct LeaderStatus {
    standing: watch::Receiver<LeaderState>,
    clock: MonotonicClock,
}

/// The election's end of a [`LeaderStatus`].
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

    /// We lead until then, unless it is renewed.
    pub fn lead(&self, until: Duration, term: u64) {
        self.standing.send_replace(LeaderState {
            until: Some(until),
            term,
            settled: true,
            ..LeaderState::default()
        });
    }

    /// We don't lead; `other` does, as far as it is known.
    pub fn follow(&self, other: Option<String>) {
        self.standing.send_replace(LeaderState {
            other: other.filter(|name| !name.is_empty()),
            settled: true,
            ..LeaderState::default()
        });
    }

    /// We don't lead; whether `other` still lives will show.
    pub fn mark_uncertain(&self, other: Option<String>) {
        self.standing.send_modify(|now| {
            *now = LeaderState {
                other: other.filter(|name| !name.is_empty()),
                settled: now.settled,
                ..LeaderState::default()
            }
        });
    }

    /// The others can't be asked. What was known stays true for as long as it was promised.
    pub fn report_error(&self, why: String) {
        self.standing.send_modify(|now| now.trouble = Some(why));
    }
}

impl LeaderStatus {
    /// We lead until this moment even if nothing is heard of the others any more. What can't be ended by then isn't begun.
    pub fn leadership_deadline(&self) -> Option<Instant> {
        self.time_left().map(|left| Instant::now() + left)
    }

    /// The same as a length of time.
    pub fn time_left(&self) -> Option<Duration> {
        self.lease_state().map(|(left, _)| left)
    }

    /// The number of this leadership: higher than that of any before it. 0 while we don't lead, and where nobody else can.
    pub fn term(&self) -> u64 {
        self.lease_state().map_or(0, |(_, term)| term)
    }

    fn lease_state(&self) -> Option<(Duration, u64)> {
        // Without its election nobody renews anything.
        self.standing.has_changed().ok()?;
        let standing = self.standing.borrow();
        let left = standing.until?.checked_sub((self.clock)())?;
        (!left.is_zero()).then_some((left, standing.term))
    }

    /// Who leads instead of us, as far as it is known.
    pub fn other_leader(&self) -> Option<String> {
        self.standing.borrow().other.clone()
    }

    /// Why the others can't be asked who leads.
    pub fn last_error(&self) -> Option<String> {
        self.standing.borrow().trouble.clone()
    }

    /// Returns when it is known whether we lead, which takes for ever while the others can't be asked. For `--once`.
    pub async fn wait_known(&self) {
        let mut standing = self.standing.clone();
        // An error: the election has ended, and nothing more will be known.
        standing.wait_for(|standing| standing.settled).await.ok();
    }

    /// Returns when this process leads.
    pub async fn wait_elected(&self) {
        let mut standing = self.standing.clone();
        while self.time_left().is_none() {
            if standing.changed().await.is_err() {
                // Its election has ended.
                return std::future::pending().await;
            }
        }
    }

    /// Returns as soon as this leadership is over, at once without one. Whatever runs has to be cancelled then.
    pub async fn wait_deposed(&self) {
        let (mut standing, begun) = (self.standing.clone(), self.term());
        while let Some((left, term)) = self.lease_state()
            && term == begun
        {
            tokio::select! {
                _ = standing.changed() => {}
                () = sleep(left.min(LOOK)) => {}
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
        let (leader_status, hour) = (status_sender.leader_status(), Duration::from_secs(3600));
        status_sender.lead(status_sender.now() + hour, 1);
        let (waiting, ()) = (
            tokio::spawn({
                let leader_status = leader_status.clone();
                async move { leader_status.wait_deposed().await }
            }),
            tokio::task::yield_now().await,
        );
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
