//! The etcd member of a node that leaves. It is removed by its id, after the node's pods are gone
//! and before any service is stopped, and only if the other members keep their quorum.

use super::RemoveContext;
use crate::members;
use crate::membership::remove_member::MemberRemoval;
use kopsrun_cluster::etcd::quorum::may_remove;
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::host_members::identify_member;
use kopsrun_facts::etcd::{events, status};
use kopsrun_state::{ClusterState, PlanChecks, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, RunContext};

/// A member that may be removed.
pub(super) struct LeavingMember {
    pub(super) id: u64,
    /// Notes for the plan on what its removal means.
    pub(super) notes: Vec<String>,
}

/// The host's member in the etcd for events.
pub(super) struct EventsMembership {
    cx: RunContext,
    /// `None` if an earlier run has removed the member.
    id: Option<u64>,
    has_successor: bool,
}

/// Checks that the member may be removed, and returns the notes for the plan. A healthy member whose
/// successor has joined may leave a cluster that tolerates no failure, as it was before.
fn check_leaving_member(
    view: &ClusterView,
    id: u64,
    has_successor: bool,
) -> Result<Vec<String>, OperationError> {
    if !has_successor || !view.by_id(id).is_some_and(ObservedMember::healthy) {
        return members::can_remove(view, id);
    }

    members::check_quorum(view)?;
    let after = may_remove(view.voters(), false);
    let after = after.map_err(|why| OperationError::new(why.to_string()))?;
    let voters = count_of(after.total, "voter");
    Ok(vec![format!("afterwards: {voters}, as before the move")])
}

/// Returns true if an earlier run has removed the host's member.
pub(super) fn is_removed(site: &ClusterSite, host: &str, state: &ClusterState) -> PlanResult<bool> {
    Ok(identify_member(site, state.etcd()?, host)?.is_none())
}

/// Returns the host's member, or `None` if an earlier run has removed it. Refuses if etcd can't do
/// without the member, is split, or has members with different data.
pub(super) fn find_member(
    site: &ClusterSite,
    host: &str,
    has_successor: bool,
    state: &ClusterState,
) -> PlanResult<Option<LeavingMember>> {
    let view = state.etcd()?;
    let Some(member) = identify_member(site, view, host)? else {
        return Ok(None);
    };

    let id = member.member.id;
    let notes = check_leaving_member(view, id, has_successor);
    let mut checks = PlanChecks::default().and(&notes);
    // Without a quorum the data can't be compared, and the attempt would only delay the refusal.
    if notes.is_ok() || !view.stale {
        checks = checks.and(&check_consistency(view, state));
    }
    checks.finish()?;
    Ok(Some(LeavingMember { id, notes: notes? }))
}

fn check_consistency(view: &ClusterView, state: &ClusterState) -> PlanResult<()> {
    status::refuse_split(state.etcd_split()?)?;
    Ok(state.etcd_data()?.require_equal(view)?)
}

/// Returns `None` if the cluster has no etcd for events.
pub(super) fn find_events_member(
    cx: &RunContext,
    host: &str,
    has_successor: bool,
    state: &ClusterState,
) -> PlanResult<Option<EventsMembership>> {
    let Some(view) = state.events_etcd()? else {
        return Ok(None);
    };

    let member = identify_member(&cx.site, view, host).map_err(events::label_failure)?;
    let id = member.map(|member| member.member.id);
    if let Some(id) = id {
        check_leaving_member(view, id, has_successor).map_err(events::label_failure)?;
    }
    Ok(Some(EventsMembership {
        cx: cx.clone(),
        id,
        has_successor,
    }))
}

impl MemberRemoval for RemoveContext {
    fn member_id(&self) -> Option<u64> {
        self.member_id
    }

    async fn etcd(&self) -> Result<&EtcdCluster, OperationError> {
        Ok(self.cx.etcd().await?)
    }

    fn cx(&self) -> &RunContext {
        &self.cx
    }

    /// Checks the quorum again, because other members may have died since the plan was made.
    async fn check_removal(
        &self,
        view: &ClusterView,
        member: &ObservedMember,
    ) -> Result<(), OperationError> {
        check_leaving_member(view, member.member.id, self.has_successor).map(drop)
    }
}

impl MemberRemoval for EventsMembership {
    fn member_id(&self) -> Option<u64> {
        self.id
    }

    async fn etcd(&self) -> Result<&EtcdCluster, OperationError> {
        let etcd = self.cx.events_etcd().await?.map(AsRef::as_ref);
        etcd.ok_or_else(|| events::label_failure(OperationError::new("no host has a member of it")))
    }

    fn cx(&self) -> &RunContext {
        &self.cx
    }

    async fn check_removal(
        &self,
        view: &ClusterView,
        member: &ObservedMember,
    ) -> Result<(), OperationError> {
        let allowed = check_leaving_member(view, member.member.id, self.has_successor);
        allowed.map(drop).map_err(events::label_failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::view_of;

    #[test]
    fn one_of_two_members_leaves_only_for_a_healthy_successor() {
        assert!(check_leaving_member(&view_of("++"), 1, true).is_ok());
        assert!(check_leaving_member(&view_of("++"), 1, false).is_err());
        assert!(check_leaving_member(&view_of("+-"), 1, true).is_err());
        assert!(check_leaving_member(&view_of("+"), 1, true).is_err());
    }
}
