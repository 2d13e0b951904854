//! The rules by which the steps decide. They do no I/O, so that a simulation can test them against
//! thousands of histories.

use super::facts::MembershipOrder;
use super::membership_context::is_new;
use kopsrun_cluster::{ClusterView, EtcdMember, ObservedMember, etcd::quorum};
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_step_engine::{OperationError, StepCheck};

/// Returns `Done` if `target`, the new member's machine, has neither a process nor data of an
/// earlier member. `running` is true if an etcd process runs there.
pub(super) fn check_old_etcd(
    target: &str,
    running: bool,
    data: DataDirState,
    view: &ClusterView,
    new: Option<&EtcdMember>,
) -> StepCheck {
    if is_new(data, new) {
        return StepCheck::Done("the data belongs to the new member".to_owned());
    }

    match data {
        DataDirState::None if !running => {
            StepCheck::Done("no etcd runs, its data directory is clear".to_owned())
        }
        // The new member was started a moment ago and hasn't written its log yet.
        DataDirState::None | DataDirState::Unreadable if running && new.is_some() => {
            StepCheck::Done("the new member is starting".to_owned())
        }
        DataDirState::Of(identity)
            if view
                .by_id(identity.member)
                .is_some_and(ObservedMember::healthy) =>
        {
            StepCheck::Blocked(OperationError::new(format!(
                "{target} runs a healthy etcd member ({:x}), which kopsrun will not stop",
                identity.member
            )))
        }
        _ => StepCheck::Needed,
    }
}

/// Checks that `seen`, the old member of `node`, may be removed now.
pub(super) fn removal(
    node: &str,
    branch: MembershipOrder,
    view: &ClusterView,
    seen: &ObservedMember,
) -> Result<(), OperationError> {
    let dead = !seen.healthy();
    if !dead && branch == MembershipOrder::RemoveFirst {
        return Err(OperationError::new(format!(
            "the etcd member of {node} is healthy again: it answers linearizable reads"
        ))
        .hint("nothing was removed; check whether it still needs replacing"));
    }
    if seen.member.learner {
        return Ok(());
    }
    quorum::may_remove(view.voters(), dead)
        .map(drop)
        .map_err(|why| {
            OperationError::new(format!(
                "{} can't be removed now: {why}",
                seen.member.label()
            ))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_cluster::etcd::wal::WalIdentity;
    use kopsrun_step_engine::test_cluster::view_of;

    #[test]
    fn a_healthy_member_is_not_stopped_as_an_old_one() {
        let data = DataDirState::Of(WalIdentity {
            member: 3,
            cluster: 1,
        });
        let check = |health: &str| check_old_etcd("node3", true, data, &view_of(health), None);

        let why = "node3 runs a healthy etcd member (3), which kopsrun will not stop";
        assert_eq!(check("+++"), StepCheck::Blocked(OperationError::new(why)));
        assert_eq!(check("++-"), StepCheck::Needed);
    }

    #[test]
    fn a_healthy_member_stays_if_another_has_failed_since_the_plan() {
        let remove = |health: &str| {
            let view = view_of(health);
            removal(
                "node1",
                MembershipOrder::LearnerFirst,
                &view,
                &view.members[0],
            )
        };

        assert_eq!(remove("++++"), Ok(()));
        let why = remove("+++-").expect_err("a refusal");
        assert_eq!(
            why.message,
            "etcd1 can't be removed now: another member is unhealthy"
        );
    }
}
