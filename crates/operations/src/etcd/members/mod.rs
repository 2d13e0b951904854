//! Single changes of a running etcd, each behind the rules that keep its quorum and its data.

mod apply;
mod rules;

use crate::certs::etcd_member_certs;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::etcd::{corruption, status};
use crate::node::api_route::host_and_port;
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdMember, ObservedMember};
use kopsrun_journal::EventSink;
use rules::{check_rules, describe_member};
use std::sync::Arc;

/// A change of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Add a learner with this peer URL.
    Add(String),
    Remove(String),
    Promote(String),
    MoveLeader(String),
    /// Rewrite databases of which at least so many percent are free; of one member or of all, the leader last.
    Defragment {
        member: Option<String>,
        free: u8,
    },
    /// Forget the history but for the last so many revisions.
    Compact {
        keep: i64,
    },
    /// The way out of NOSPACE: forget all history, rewrite every database, take the alarm back.
    Reclaim,
    /// Remove these members, whose data differ from the majority's, and disarm a CORRUPT alarm.
    RemoveCorrupt(Vec<u64>),
    /// Take alarms back whose cause is gone.
    Disarm {
        corrupt: bool,
    },
}

/// What is going to happen, after every rule was asked.
pub struct CheckedChange {
    etcd: Arc<EtcdCluster>,
    view: ClusterView,
    member_change: MemberChange,
    /// One line each, for the person who is asked.
    pub plan: Vec<String>,
}

/// Look at the cluster and judge.
///
/// # Errors
/// The change would cost the quorum or data, or there is no such member.
pub async fn prepare(
    site: &ClusterSite,
    member_change: MemberChange,
    sink: &dyn EventSink,
) -> Result<CheckedChange, StepFailure> {
    let (etcd, closed) = status::open(site).await?;
    status::warn_of_closed_hosts(&closed, sink);
    let view = status::after_election(&etcd).await?;
    if matches!(
        member_change,
        MemberChange::Add(_) | MemberChange::Promote(_) | MemberChange::Remove(_)
    ) {
        status::require_no_split(&etcd).await?;
    }
    let plan = check_rules(&view, &member_change)?;
    let changes_copies = match &member_change {
        MemberChange::Add(_) | MemberChange::Promote(_) => true,
        MemberChange::Remove(name) => rules::find_member(&view, name)?.healthy(),
        _ => false,
    };
    if changes_copies {
        corruption::require_equal_data(&etcd, &view).await?;
    }
    Ok(CheckedChange {
        etcd: Arc::new(etcd),
        view,
        member_change,
        plan,
    })
}

/// The member that lives on this host: by the host's addresses, or the name that it may have.
pub fn of_host<'a>(
    site: &ClusterSite,
    view: &'a ClusterView,
    host: &str,
) -> Option<&'a ObservedMember> {
    let addresses = etcd_member_certs::addresses(site, host);
    let name = (site.variable)(host, "etcd_member_name");
    let lives_there = |seen: &&ObservedMember| {
        let mut urls = seen.member.peer_urls.iter();
        urls.any(|url| host_and_port(url).is_some_and(|(at, _)| addresses.contains(at.as_str())))
    };
    let named = |seen: &&ObservedMember| seen.member.name == name.as_deref().unwrap_or(host);
    let mut members = view.members.iter();
    members
        .find(lives_there)
        .or_else(|| view.members.iter().find(named))
}

/// Whether the member with this id may leave now; what that means, in sentences.
pub(crate) fn can_remove(view: &ClusterView, id: u64) -> Result<Vec<String>, StepFailure> {
    check_rules(view, &MemberChange::Remove(format!("{id:x}")))
}

/// Before a member stops for a while: a leader that hands over costs no election.
pub(crate) async fn move_leader_away(
    etcd: &EtcdCluster,
    view: &ClusterView,
    id: u64,
) -> Result<(), StepFailure> {
    if view.leader == Some(id)
        && let Ok(heir) = best_successor(view, id)
    {
        etcd.move_leader(heir.id).await?;
    }
    Ok(())
}

/// The leadership goes first.
pub(crate) async fn remove_by_id(
    etcd: &EtcdCluster,
    view: &ClusterView,
    id: u64,
) -> Result<(), StepFailure> {
    if view.leader == Some(id) {
        let heir = best_successor(view, id)?;
        etcd.move_leader(heir.id).await?;
    }
    Ok(etcd.remove(id).await?)
}

/// The healthy voter that has applied most.
fn best_successor(view: &ClusterView, leaving: u64) -> Result<&EtcdMember, StepFailure> {
    view.members
        .iter()
        .filter(|s| s.healthy() && !s.member.learner && s.member.id != leaving)
        .max_by_key(|s| s.status.as_ref().map(|s| s.applied_index))
        .map(|s| &s.member)
        .ok_or_else(|| StepFailure::new("no other healthy voter can become the leader"))
}

/// Whether all members have the same keys and history, by etcd's own hash at one revision.
pub async fn compare_hashes(site: &ClusterSite) -> Result<(i64, bool, Vec<String>), StepFailure> {
    let (etcd, _) = status::open(site).await?;
    let view = etcd.cluster_view().await?;
    if let Some(sick) = view.members.iter().find(|s| !s.healthy()) {
        return Err(StepFailure::new(format!(
            "{} is unhealthy, so its hash can't be compared",
            sick.member.label()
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
