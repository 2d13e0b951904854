//! Quorum arithmetic: the failure tolerance of an etcd cluster before, during and after a
//! membership change. Does no I/O.
//!
//! More than half of all voters, dead ones included, must agree on every write (Raft, section 5.2).
//! Learners don't count.

use std::fmt;

/// The numbers of voters, healthy voters and learners in a cluster.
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
    /// A learner becomes a voter. It was seen to follow the leader, so it counts as healthy.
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

/// The reason why a membership change is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnsafeChange {
    /// There is no quorum now: nothing can be committed, membership changes included.
    QuorumLost { healthy: usize, quorum: usize },
    /// The quorum would be lost after the change.
    WouldLoseQuorum { healthy: usize, quorum: usize },
    /// Another voter is dead. Then no healthy voter is touched, and etcd refuses to add members.
    OtherDead { dead: usize },
    /// etcd allows only one learner, and it already has one that this operation did not add.
    LearnerPresent,
    /// One voter would be left, and with it the only copy of the data.
    LastCopy,
    /// The cluster has no member of the kind that the change needs.
    NoneToChange,
}

/// Returns the quorum of a cluster with this many voters: the smallest number above half.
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

    /// Returns how many more voters may fail. It is negative if the quorum is already lost.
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

    /// Returns the counts after one change, even an unsafe one.
    ///
    /// # Errors
    /// [`UnsafeChange::NoneToChange`]: there is no such member.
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

    /// Returns the counts after one safe change.
    ///
    /// # Errors
    /// There is no quorum before or after the change, or no such member.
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

/// Returns the counts after each change of a sequence.
///
/// # Errors
/// One of the changes is unsafe: see [`VoterCount::step`].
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

/// Returns the counts after one voter is removed permanently.
///
/// # Errors
/// The voter is healthy while another is dead, or the change is unsafe: see [`VoterCount::step`].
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

/// Returns the changes that replace one voter, in the safest possible order.
///
/// A dead voter is removed first, because etcd adds no member while a voter is down. A healthy one
/// is removed last, unless the new member needs its address.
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

/// Checks that one voter may be replaced. Returns the counts after each change of [`replacement`].
///
/// # Errors
/// The quorum is or would be lost, a learner exists, another voter is dead, or only one copy of the
/// data would remain.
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

    /// Returns every combination of up to nine voters and their healthy count.
    fn all() -> impl Iterator<Item = VoterCount> {
        (1..=9).flat_map(|total| (0..=total).map(move |healthy| voters(total, healthy)))
    }

    #[test]
    fn quorum_sizes_match_the_etcd_documentation() {
        let table: Vec<usize> = (1..=9).map(quorum).collect();
        assert_eq!(table, [1, 2, 2, 3, 3, 4, 4, 5, 5]);
        let tolerance: Vec<i64> = (1..=9).map(|n| voters(n, n).tolerance()).collect();
        assert_eq!(tolerance, [0, 0, 1, 1, 2, 2, 3, 3, 4]);
    }

    /// Kubespray wrongly counts two of four voters as a quorum.
    #[test]
    fn two_of_four_voters_are_no_quorum() {
        assert!(!voters(4, 2).has_quorum());
        assert!(voters(4, 3).has_quorum());
    }

    #[test]
    fn three_voter_replacement_has_the_documented_tolerances() {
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
    fn two_voter_cluster_never_removes_a_healthy_voter_first() {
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
    fn replacement_is_refused_while_another_voter_is_dead() {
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
    fn replacement_is_refused_while_a_learner_exists() {
        let now = VoterCount {
            learners: 1,
            ..voters(3, 2)
        };
        assert_eq!(
            may_replace(now, true, true),
            Err(UnsafeChange::LearnerPresent)
        );
    }

    /// In every cluster of up to nine voters, an allowed replacement always keeps the quorum, and
    /// ends with the same number of voters.
    #[test]
    fn every_allowed_replacement_keeps_the_quorum() {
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
    fn no_change_is_allowed_without_a_quorum() {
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
        /// Any sequence of allowed changes keeps valid counts and a quorum.
        #[test]
        fn allowed_changes_in_any_order_keep_the_quorum(total in 1usize..12, dead in 0usize..12, changes in prop::collection::vec(change(), 0..40)) {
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
