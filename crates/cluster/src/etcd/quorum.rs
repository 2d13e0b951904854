//! The arithmetic of etcd's membership: what a cluster can bear, before, during and after a change. Pure.
//!
//! A majority of all voters, dead ones included, has to agree on everything (Raft, section 5.2). Learners don't count.

use std::fmt;

/// Members of a cluster, counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoterCount {
    /// Voters in the member list, dead or alive.
    pub total: usize,
    /// Voters that answer a linearizable read.
    pub healthy: usize,
    pub learners: usize,
}

/// One change of the membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipChange {
    RemoveHealthy,
    RemoveDead,
    AddLearner,
    RemoveLearner,
    /// A learner becomes a voter; it has been seen to follow, so it counts as healthy.
    Promote,
}

impl fmt::Display for MembershipChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RemoveHealthy => "remove the old member",
            Self::RemoveDead => "remove the dead member",
            Self::AddLearner => "add a learner",
            Self::RemoveLearner => "remove the learner",
            Self::Promote => "promote the learner",
        })
    }
}

/// Why a change is not made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnsafeChange {
    /// There is no majority now: nothing can be committed, membership changes included.
    QuorumLost { healthy: usize, quorum: usize },
    /// There would be none afterwards.
    WouldLoseQuorum { healthy: usize, quorum: usize },
    /// Another voter is dead. A healthy one isn't touched then, and etcd refuses to add members.
    OtherDead { dead: usize },
    /// etcd allows one learner; one that nobody explains stops everything.
    LearnerPresent,
    /// One voter would be left, and with it the only copy of the data.
    LastCopy,
    /// There is nothing of the kind that the change is about.
    NoneToChange,
}

/// The smallest majority of `voters`.
pub const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

impl VoterCount {
    pub const fn quorum(self) -> usize {
        quorum(self.total)
    }

    pub const fn dead(self) -> usize {
        self.total.saturating_sub(self.healthy)
    }

    /// How many more healthy voters can be lost while a majority stays. Negative: it is lost already.
    pub const fn tolerance(self) -> i64 {
        self.healthy.cast_signed() as i64 - self.quorum().cast_signed() as i64
    }

    pub const fn has_quorum(self) -> bool {
        self.tolerance() >= 0
    }

    const fn quorum_lost(self) -> UnsafeChange {
        UnsafeChange::QuorumLost {
            healthy: self.healthy,
            quorum: self.quorum(),
        }
    }

    /// The counts after one change, whether it is wise or not.
    pub fn apply(self, change: MembershipChange) -> Result<Self, UnsafeChange> {
        let mut after = self;
        let missing = match change {
            MembershipChange::RemoveHealthy => self.healthy == 0,
            MembershipChange::RemoveDead => self.dead() == 0,
            MembershipChange::Promote | MembershipChange::RemoveLearner => self.learners == 0,
            MembershipChange::AddLearner => false,
        };
        if missing {
            return Err(UnsafeChange::NoneToChange);
        }
        match change {
            MembershipChange::RemoveHealthy => {
                after.total -= 1;
                after.healthy -= 1;
            }
            MembershipChange::RemoveDead => after.total -= 1,
            MembershipChange::AddLearner => after.learners += 1,
            MembershipChange::RemoveLearner => after.learners -= 1,
            MembershipChange::Promote => {
                after.learners -= 1;
                after.total += 1;
                after.healthy += 1;
            }
        }
        Ok(after)
    }

    /// The counts after one change that keeps a majority before and after it.
    pub fn step(self, change: MembershipChange) -> Result<Self, UnsafeChange> {
        if !self.has_quorum() {
            return Err(self.quorum_lost());
        }
        let after = self.apply(change)?;
        if after.healthy == 0 || !after.has_quorum() {
            return Err(UnsafeChange::WouldLoseQuorum {
                healthy: after.healthy,
                quorum: after.quorum(),
            });
        }
        Ok(after)
    }
}

/// The counts after each change of a sequence; refused at the first that would not be safe.
pub fn curve(
    start: VoterCount,
    changes: &[MembershipChange],
) -> Result<Vec<VoterCount>, UnsafeChange> {
    let mut now = start;
    changes
        .iter()
        .map(|change| {
            now = now.step(*change)?;
            Ok(now)
        })
        .collect()
}

/// Whether one voter may be removed for good.
pub fn may_remove(now: VoterCount, dead: bool) -> Result<VoterCount, UnsafeChange> {
    if !dead && now.dead() > 0 {
        return Err(UnsafeChange::OtherDead { dead: now.dead() });
    }
    now.step(if dead {
        MembershipChange::RemoveDead
    } else {
        MembershipChange::RemoveHealthy
    })
}

/// The changes that replace one voter, in the safest order that is possible.
///
/// Dead: it goes first, because etcd adds nothing while a voter is down. Healthy: the new one is promoted before the
/// old one goes, unless both have the same address, where the old one has to go first.
pub fn replacement(dead: bool, same_address: bool) -> &'static [MembershipChange] {
    match (dead, same_address) {
        (true, _) => &[
            MembershipChange::RemoveDead,
            MembershipChange::AddLearner,
            MembershipChange::Promote,
        ],
        (false, false) => &[
            MembershipChange::AddLearner,
            MembershipChange::Promote,
            MembershipChange::RemoveHealthy,
        ],
        (false, true) => &[
            MembershipChange::RemoveHealthy,
            MembershipChange::AddLearner,
            MembershipChange::Promote,
        ],
    }
}

/// Whether one voter may be replaced, and the counts after each change of [`replacement`].
pub fn may_replace(
    now: VoterCount,
    dead: bool,
    same_address: bool,
) -> Result<Vec<VoterCount>, UnsafeChange> {
    if !now.has_quorum() {
        return Err(now.quorum_lost());
    }
    if now.learners > 0 {
        return Err(UnsafeChange::LearnerPresent);
    }
    let others = now.dead().saturating_sub(usize::from(dead));
    if others > 0 {
        return Err(UnsafeChange::OtherDead { dead: others });
    }
    if !dead && same_address && now.total == 2 {
        return Err(UnsafeChange::LastCopy);
    }
    curve(now, replacement(dead, same_address))
}

impl fmt::Display for UnsafeChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::QuorumLost { healthy, quorum } => write!(
                f,
                "quorum is lost: {healthy} healthy, {quorum} needed, so etcd rejects membership changes"
            ),
            Self::WouldLoseQuorum { healthy, quorum } => write!(
                f,
                "quorum would be lost: {healthy} healthy would remain, {quorum} needed"
            ),
            Self::OtherDead { dead: 1 } => write!(f, "another member is unhealthy"),
            Self::OtherDead { dead } => write!(f, "{dead} other members are unhealthy"),
            Self::LearnerPresent => write!(
                f,
                "etcd already has a learner that this operation did not add"
            ),
            Self::LastCopy => write!(
                f,
                "only one member would remain, holding the only copy of the data"
            ),
            Self::NoneToChange => write!(f, "there is no such member"),
        }
    }
}

impl std::error::Error for UnsafeChange {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn voters(total: usize, healthy: usize) -> VoterCount {
        VoterCount {
            total,
            healthy,
            learners: 0,
        }
    }

    /// Every cluster up to nine voters.
    fn all() -> impl Iterator<Item = VoterCount> {
        (1..=9).flat_map(|total| (0..=total).map(move |healthy| voters(total, healthy)))
    }

    #[test]
    fn quorums_are_those_of_etcds_table() {
        let table: Vec<usize> = (1..=9).map(quorum).collect();
        assert_eq!(table, [1, 2, 2, 3, 3, 4, 4, 5, 5]);
        let tolerance: Vec<i64> = (1..=9).map(|n| voters(n, n).tolerance()).collect();
        assert_eq!(tolerance, [0, 0, 1, 1, 2, 2, 3, 3, 4]);
    }

    /// Kubespray counts two of four as a majority; nobody else should.
    #[test]
    fn two_of_four_is_no_majority() {
        assert!(!voters(4, 2).has_quorum());
        assert!(voters(4, 3).has_quorum());
    }

    #[test]
    fn curves_of_three_voters_are_those_of_the_book() {
        let tolerances = |dead, same_address, healthy| -> Vec<i64> {
            may_replace(voters(3, healthy), dead, same_address)
                .expect("allowed")
                .into_iter()
                .map(VoterCount::tolerance)
                .collect()
        };
        assert_eq!(tolerances(true, true, 2), [0, 0, 1]);
        assert_eq!(tolerances(false, false, 3), [1, 1, 1]);
        assert_eq!(tolerances(false, true, 3), [0, 0, 1]);
    }

    #[test]
    fn two_voters_never_lose_a_live_one_first() {
        assert_eq!(
            may_replace(voters(2, 2), false, true),
            Err(UnsafeChange::LastCopy)
        );
        assert!(may_replace(voters(2, 2), false, false).is_ok());
        assert_eq!(
            may_replace(voters(1, 1), false, true),
            Err(UnsafeChange::WouldLoseQuorum {
                healthy: 0,
                quorum: 1
            })
        );
        assert_eq!(
            may_replace(voters(2, 1), true, true),
            Err(UnsafeChange::QuorumLost {
                healthy: 1,
                quorum: 2
            })
        );
    }

    #[test]
    fn with_one_dead_a_second_is_not_replaced() {
        assert_eq!(
            may_replace(voters(3, 2), false, true),
            Err(UnsafeChange::OtherDead { dead: 1 })
        );
        assert_eq!(
            may_replace(voters(5, 3), true, true),
            Err(UnsafeChange::OtherDead { dead: 1 })
        );
    }

    #[test]
    fn a_foreign_learner_stops_it() {
        let now = VoterCount {
            learners: 1,
            ..voters(3, 2)
        };
        assert_eq!(
            may_replace(now, true, true),
            Err(UnsafeChange::LearnerPresent)
        );
    }

    /// For every cluster up to nine: what is allowed never passes through a state without a majority, ends with as
    /// many voters as before, and leaves nobody worse off than before.
    #[test]
    fn every_allowed_replacement_keeps_the_majority() {
        let mut allowed = 0;
        for now in all() {
            for (dead, same) in [(true, true), (true, false), (false, true), (false, false)] {
                if (dead && now.dead() == 0) || (!dead && now.healthy == 0) {
                    continue;
                }
                let Ok(states) = may_replace(now, dead, same) else {
                    continue;
                };
                allowed += 1;
                assert!(states.iter().all(|s| s.has_quorum()), "{now:?}");
                let end = states[states.len() - 1];
                assert_eq!((end.total, end.learners), (now.total, 0), "{now:?}");
                assert_eq!(end.healthy, end.total, "{now:?}");
                if !dead && !same {
                    let least = states.iter().map(|s| s.tolerance()).min();
                    assert!(
                        least >= Some(now.tolerance()),
                        "learner first costs nothing: {now:?}"
                    );
                }
            }
        }
        assert_eq!(
            allowed,
            9 + 7 + 7 * 2,
            "learner first, in place, dead by either address"
        );
    }

    #[test]
    fn nothing_is_allowed_without_a_majority() {
        for now in all().filter(|n| !n.has_quorum()) {
            for dead in [true, false] {
                assert!(may_remove(now, dead).is_err(), "{now:?}");
                assert!(may_replace(now, dead, true).is_err(), "{now:?}");
            }
        }
    }

    #[test]
    fn removing_a_dead_voter_never_costs_tolerance() {
        for now in all().filter(|n| n.has_quorum() && n.dead() > 0) {
            let after = may_remove(now, true).expect("allowed");
            assert!(after.tolerance() >= now.tolerance(), "{now:?}");
        }
    }

    fn change() -> impl Strategy<Value = MembershipChange> {
        prop_oneof![
            Just(MembershipChange::RemoveHealthy),
            Just(MembershipChange::RemoveDead),
            Just(MembershipChange::AddLearner),
            Just(MembershipChange::RemoveLearner),
            Just(MembershipChange::Promote),
        ]
    }

    proptest! {
        /// Any walk of allowed steps stays in sensible counts with a majority.
        #[test]
        fn walks_stay_safe(total in 1usize..12, dead in 0usize..12, changes in prop::collection::vec(change(), 0..40)) {
            let mut now = voters(total, total.saturating_sub(dead));
            for change in changes {
                if let Ok(after) = now.step(change) {
                    prop_assert!(now.has_quorum() && after.has_quorum());
                    prop_assert!(after.healthy <= after.total && after.healthy > 0);
                    now = after;
                }
            }
        }
    }
}
