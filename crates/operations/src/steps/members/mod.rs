//! Single changes of a running etcd cluster, each guarded by rules that protect quorum and data.

mod apply;
mod rules;

pub(crate) use apply::erase_history;

use crate::engine::cluster_site::ClusterSite;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::step::StepDefinition;
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::etcd::{corruption, status};
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdMember};
use kopsrun_journal::RunEnd;
use rules::{check_rules, describe_member};
use std::sync::{Arc, OnceLock};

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
pub(crate) struct CheckedChange {
    cx: RunContext,
    etcd: Arc<EtcdCluster>,
    member_change: MemberChange,
    /// The lines of the plan that explain the change to the operator.
    notes: Vec<String>,
    /// The message for the report, set once the change has been made.
    result: OnceLock<String>,
}

impl MemberChange {
    fn title(&self) -> String {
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
    fn leads_out_of_alarm(&self) -> bool {
        !matches!(self, Self::Add(_) | Self::Promote(_) | Self::MoveLeader(_))
    }
}

impl Operation for MemberChange {
    type Facts = Arc<CheckedChange>;

    /// A member name may refer to another member by the time of a `resume`.
    const CAN_RESUME: bool = false;
    const CHANGES_HOSTS: bool = false;
    /// These changes repair a broken etcd, so they must not depend on Kubernetes.
    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        match self {
            Self::Add(_) => "etcd add",
            Self::Remove(_) | Self::RemoveCorrupt(_) => "etcd remove",
            Self::Promote(_) => "etcd promote",
            Self::MoveLeader(_) => "etcd move-leader",
            Self::Defragment { .. } => "etcd defrag",
            Self::Compact { .. } => "etcd compact",
            Self::Reclaim {} => "etcd reclaim",
            Self::Disarm { .. } => "etcd disarm",
        }
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let (etcd, closed) = status::open(&cx.site).await?;
        status::warn_of_closed_hosts(&closed, cx);
        let view = status::after_election(&etcd).await?;

        if matches!(
            self,
            MemberChange::Add(_) | MemberChange::Promote(_) | MemberChange::Remove(_)
        ) {
            status::require_no_split(&etcd).await?;
        }
        let notes = check_rules(&view, self)?;
        let changes_copies = match self {
            MemberChange::Add(_) | MemberChange::Promote(_) => true,
            MemberChange::Remove(name) => rules::find_member(&view, name)?.healthy(),
            _ => false,
        };
        if changes_copies {
            corruption::require_equal_data(&etcd, &view).await?;
        }
        if notes.is_empty() {
            return Err(OperationReport::done("nothing to do").into());
        }

        let etcd = Arc::new(etcd);
        match cx.lock_etcd(&etcd).await {
            // During an alarm etcd accepts no writes, so the lock can't be taken.
            Err(OperationStop::Refused(_))
                if !view.alarms.is_empty() && self.leads_out_of_alarm() => {}
            locked => drop(locked?),
        }

        Ok(Arc::new(CheckedChange {
            cx: cx.clone(),
            etcd,
            member_change: self.clone(),
            notes,
            result: OnceLock::new(),
        }))
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let step = StepDefinition::once("change-etcd", CheckedChange::run)
            .title(self.title())
            .sentence("check the quorum rules again, then make the change");
        let part = PlanPart::new(facts.notes.clone(), vec![step.bind_context(facts)]);
        Ok(OperationPlan::new(self.title(), part))
    }

    async fn report(
        &self,
        _: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        Ok(match ended.failure {
            None => OperationReport::done(facts.result.get().cloned().unwrap_or_default())
                .hints(matches!(self, Self::Promote(_)).then(|| {
                    "the API servers use it only when their --etcd-servers names it; to check that: kopsrun doctor".to_owned()
                })),
            Some((_, why)) if ended.end == RunEnd::Interrupted => {
                OperationReport::from_interruption(why)
            }
            Some((_, why)) => OperationReport::failed(why),
        })
    }
}

/// Checks that the member with this id may be removed now. Returns the lines for the plan.
pub(crate) fn can_remove(view: &ClusterView, id: u64) -> Result<Vec<String>, StepFailure> {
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
) -> Result<(), StepFailure> {
    if view.leader == Some(id)
        && let Ok(successor) = best_successor(view, id)
    {
        etcd.move_leader(successor.id).await?;
    }
    Ok(())
}

/// Removes the member `id`. If it is the leader, transfers leadership first.
pub(crate) async fn remove_by_id(
    etcd: &EtcdCluster,
    view: &ClusterView,
    id: u64,
) -> Result<(), StepFailure> {
    if view.leader == Some(id) {
        let successor = best_successor(view, id)?;
        etcd.move_leader(successor.id).await?;
    }
    Ok(etcd.remove(id).await?)
}

/// Returns the healthy voter, other than `leaving`, with the highest applied index.
fn best_successor(view: &ClusterView, leaving: u64) -> Result<&EtcdMember, StepFailure> {
    view.members
        .iter()
        .filter(|s| s.healthy() && !s.member.learner && s.member.id != leaving)
        .max_by_key(|s| s.status.as_ref().map(|s| s.applied_index))
        .map(|s| &s.member)
        .ok_or_else(|| StepFailure::new("no other healthy voter can become the leader"))
}

/// Compares the keys and history of all members by etcd's own hash at one revision. Returns that
/// revision, true if all members are equal, and one line for each member with its hash.
pub async fn compare_hashes(site: &ClusterSite) -> Result<(i64, bool, Vec<String>), StepFailure> {
    let (etcd, _) = status::open(site).await?;
    let view = etcd.cluster_view().await?;
    if let Some(unhealthy) = view.members.iter().find(|s| !s.healthy()) {
        return Err(StepFailure::new(format!(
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
