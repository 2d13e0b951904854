//! The etcd member of a node that leaves. The member is removed by its id, after the drain and
//! before anything on the node is stopped, and only if the others keep their quorum without it.

use super::RemoveContext;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{RunContext, StepFailure};
use crate::facts::etcd::host_members::identify_member;
use crate::facts::etcd::{events, status};
use crate::steps::members;
use crate::steps::membership::remove_member::MemberRemoval;
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember};
use std::sync::Arc;

/// The connection to etcd, and the member to remove.
pub(super) struct EtcdMembership {
    pub(super) etcd: Arc<EtcdCluster>,
    /// The member's id, or `None` if an earlier run has removed the member but has not updated the
    /// API servers yet.
    pub(super) id: Option<u64>,
}

/// The host's membership in the etcd cluster for events.
pub(super) struct EventsMembership {
    pub(super) membership: EtcdMembership,
    cx: RunContext,
}

/// Finds the host's member, and checks that it may be removed. Also returns the notes on its
/// removal, or `None` if the host is no longer a member.
pub(super) async fn membership(
    site: &ClusterSite,
    host: &str,
) -> Result<(EtcdMembership, Option<Vec<String>>), StepFailure> {
    let (etcd, _) = status::open(site).await?;
    let view = etcd.cluster_view().await?;
    let id = identify_member(site, &view, host)?.map(|seen| seen.member.id);
    let notes = id.map(|id| members::can_remove(&view, id)).transpose()?;
    if id.is_some() {
        crate::facts::etcd::status::require_no_split(&etcd).await?;
        crate::facts::etcd::corruption::require_equal_data(&etcd, &view).await?;
    }
    let etcd = Arc::new(etcd);
    Ok((EtcdMembership { etcd, id }, notes))
}

impl MemberRemoval for RemoveContext {
    fn leaving_member(&self) -> Option<(&EtcdCluster, u64)> {
        let membership = self.membership.as_ref()?;
        Some((&membership.etcd, membership.id?))
    }

    fn cx(&self) -> &RunContext {
        &self.cx
    }

    /// Checks the rules again, because other members may have failed since the plan was made.
    fn check_removal(
        &self,
        view: &ClusterView,
        member: &ObservedMember,
    ) -> impl Future<Output = Result<(), StepFailure>> {
        std::future::ready(members::can_remove(view, member.member.id).map(drop))
    }
}

/// Finds the host's member for events, and checks that it may be removed. Returns `None` if the
/// cluster has no etcd for events.
pub(super) async fn events_membership(
    cx: &RunContext,
    host: &str,
) -> Result<Option<Arc<EventsMembership>>, StepFailure> {
    let Some(etcd) = events::open_through(&status::remotes(&cx.site).await).await? else {
        return Ok(None);
    };
    let read = async {
        let view = etcd.cluster_view().await?;
        let id = identify_member(&cx.site, &view, host)?.map(|seen| seen.member.id);
        id.map(|id| members::can_remove(&view, id)).transpose()?;
        Ok(id)
    };
    let id = read.await.map_err(events::label_failure)?;
    let etcd = Arc::new(etcd);
    Ok(Some(Arc::new(EventsMembership {
        membership: EtcdMembership { etcd, id },
        cx: cx.clone(),
    })))
}

impl MemberRemoval for EventsMembership {
    fn leaving_member(&self) -> Option<(&EtcdCluster, u64)> {
        Some((&self.membership.etcd, self.membership.id?))
    }

    fn cx(&self) -> &RunContext {
        &self.cx
    }

    fn check_removal(
        &self,
        view: &ClusterView,
        member: &ObservedMember,
    ) -> impl Future<Output = Result<(), StepFailure>> {
        let allowed = members::can_remove(view, member.member.id);
        std::future::ready(allowed.map(drop).map_err(events::label_failure))
    }
}
