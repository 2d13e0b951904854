//! Single changes of a running etcd cluster, each guarded by rules that protect quorum and data.

mod apply;
mod rules;

pub use apply::erase_history;
pub use rules::check_quorum;

use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdMember, ObservedMember};
use kopsrun_facts::etcd::corruption::DataAgreement;
use kopsrun_facts::etcd::status;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::report::OperationReport;
use kopsrun_step_engine::{OperationError, RunContext};
use rules::{check_rules, describe_member};
use std::sync::OnceLock;

/// A change of the etcd cluster.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MemberChange {
    /// Add a learner with this peer URL.
    Add(String),
    Remove(String),
    Promote(String),
    MoveLeader(String),
    /// Defragment the databases in which at least `free` percent are unused: that of `member`, or
    /// those of all members with the leader last.
    Defragment {
        member: Option<String>,
        free: u8,
    },
    /// Compact the history, except for the last `keep` revisions.
    Compact {
        keep: i64,
    },
    /// Recover from NOSPACE: compact all history, defragment every database, disarm the alarm.
    Reclaim {},
    /// Remove these members, whose data differs from the quorum's, and disarm a CORRUPT alarm.
    RemoveCorrupt(Vec<u64>),
    /// Disarm alarms whose cause is gone.
    Disarm {
        corrupt: bool,
    },
}

/// A change that every rule allows.
pub struct CheckedChange {
    cx: RunContext,
    member_change: MemberChange,
    /// The lines of the plan that explain the change to the operator.
    pub notes: Vec<String>,
    /// The message for the report, set once the change has been made.
    pub result: OnceLock<String>,
}

impl MemberChange {
    pub fn title(&self) -> String {
        match self {
            Self::Add(url) => format!("Add a learner at {url}"),
            Self::Remove(member) => format!("Remove the etcd member {member}"),
            Self::Promote(member) => format!("Promote {member} to a voter"),
            Self::MoveLeader(member) => format!("Make {member} the etcd leader"),
            Self::Defragment { .. } => "Defragment etcd".to_owned(),
            Self::Compact { .. } => "Compact etcd's history".to_owned(),
            Self::Reclaim {} => "Reclaim space in etcd".to_owned(),
            Self::RemoveCorrupt(_) => "Remove the members whose data differs".to_owned(),
            Self::Disarm { .. } => "Disarm etcd's alarms".to_owned(),
        }
    }

    /// Returns true if the change can help to clear an alarm, and so may run without the cluster
    /// lock while an alarm is active.
    pub fn leads_out_of_alarm(&self) -> bool {
        !matches!(self, Self::Add(_) | Self::Promote(_) | Self::MoveLeader(_))
    }
}

/// Returns the change with the lines for its plan, or the reason to refuse it.
pub fn decide(
    cx: &RunContext,
    member_change: &MemberChange,
    state: &ClusterState,
) -> PlanResult<CheckedChange> {
    let changes_members = matches!(
        member_change,
        MemberChange::Add(_) | MemberChange::Promote(_) | MemberChange::Remove(_)
    );
    let view = state.etcd()?;
    if changes_members {
        status::refuse_split(state.etcd_split()?)?;
    }

    let notes = check_rules(view, member_change)?;
    let leaving = match member_change {
        MemberChange::Remove(name) => Some(rules::find_member(view, name)?.member.id),
        _ => None,
    };
    if changes_members && needs_equal_data(view, leaving) {
        state.etcd_data()?.require_equal(view)?;
    }
    if notes.is_empty() {
        return Err(OperationReport::done("nothing to do").into());
    }

    Ok(CheckedChange {
        cx: cx.clone(),
        member_change: member_change.clone(),
        notes,
        result: OnceLock::new(),
    })
}

/// Returns true unless the membership change removes an unhealthy member, whose data don't count.
/// `leaving` is the id of the member to remove, or `None` if one is added or promoted.
fn needs_equal_data(view: &ClusterView, leaving: Option<u64>) -> bool {
    leaving.is_none_or(|id| view.by_id(id).is_some_and(ObservedMember::healthy))
}

/// Checks the member lists and the data as `etcd add`, `etcd promote` and `etcd remove` do, for a
/// caller that has its own client. `leaving` is the id of the member to remove, if any.
///
/// # Errors
/// etcd is split, or the healthy voters have different data or can't be compared.
pub async fn check_consistency(
    etcd: &EtcdCluster,
    view: &ClusterView,
    leaving: Option<u64>,
) -> Result<(), OperationError> {
    status::refuse_split(etcd.describe_split().await.as_deref())?;
    if needs_equal_data(view, leaving) {
        DataAgreement::read(etcd, view).await?.require_equal(view)?;
    }
    Ok(())
}

/// Checks that the member with this id may be removed now. Returns the lines for the plan.
///
/// # Errors
/// The quorum would be lost, or the member is healthy and etcd would then tolerate no failure.
pub fn can_remove(view: &ClusterView, id: u64) -> Result<Vec<String>, OperationError> {
    check_rules(view, &MemberChange::Remove(format!("{id:x}")))
}

/// Transfers leadership away from the member `id` before it stops for a while, which avoids an
/// election. Does nothing if the member isn't the leader, or if there is no other healthy voter.
///
/// # Errors
/// etcd refuses the transfer, or doesn't answer.
pub async fn move_leader_away(
    etcd: &EtcdCluster,
    view: &ClusterView,
    id: u64,
) -> Result<(), OperationError> {
    if view.leader == Some(id)
        && let Ok(successor) = best_successor(view, id)
    {
        etcd.move_leader(successor.id).await?;
    }
    Ok(())
}

/// Removes the member `id`. If it is the leader, transfers leadership first.
///
/// # Errors
/// No other voter can become the leader, or etcd refuses the request or doesn't answer.
pub async fn remove_by_id(
    etcd: &EtcdCluster,
    view: &ClusterView,
    id: u64,
) -> Result<(), OperationError> {
    if view.leader == Some(id) {
        let successor = best_successor(view, id)?;
        etcd.move_leader(successor.id).await?;
    }
    Ok(etcd.remove(id).await?)
}

/// Returns the healthy voter, other than `leaving`, with the highest applied index.
fn best_successor(view: &ClusterView, leaving: u64) -> Result<&EtcdMember, OperationError> {
    view.members
        .iter()
        .filter(|s| s.healthy() && !s.member.learner && s.member.id != leaving)
        .max_by_key(|s| s.status.as_ref().map(|s| s.applied_index))
        .map(|s| &s.member)
        .ok_or_else(|| OperationError::new("no other healthy voter can become the leader"))
}

/// Compares the keys and history of all members by etcd's own hash at one revision. Returns that
/// revision, true if all members are equal, and one line for each member with its hash.
pub async fn compare_hashes(
    site: &ClusterSite,
) -> Result<(i64, bool, Vec<String>), OperationError> {
    let (etcd, _) = status::open(site).await?;
    let view = etcd.cluster_view().await?;
    if let Some(unhealthy) = view.members.iter().find(|s| !s.healthy()) {
        return Err(OperationError::new(format!(
            "{} is unhealthy, so its hash can't be compared",
            unhealthy.member.label()
        )));
    }

    let members: Vec<EtcdMember> = view.members.into_iter().map(|s| s.member).collect();
    let (revision, same) = etcd.compare_hashes(&members).await?;

    let mut lines = Vec::new();
    for member in &members {
        let hash = match etcd.hash_kv(member, revision).await {
            Ok((hash, begin)) => format!("{hash:08x} from revision {begin}"),
            Err(why) => why.to_string(),
        };
        lines.push(format!("{}: {hash}", describe_member(member)));
    }
    Ok((revision, same, lines))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::view_of;

    #[test]
    fn only_another_healthy_voter_succeeds_the_leader() {
        let mut view = view_of("+-+");
        assert_eq!(best_successor(&view, 1).expect("etcd3").id, 3);

        view.members[2].member.learner = true;
        let why = best_successor(&view, 1).expect_err("a refusal");
        assert_eq!(why.message, "no other healthy voter can become the leader");
    }
}
