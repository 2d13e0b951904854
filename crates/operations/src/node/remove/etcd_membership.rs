//! The member of etcd that a leaving node is. It goes by its id, after its pods and before anything of it is stopped, and only when the
//! others keep their quorum without it.

use super::RemoveContext;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::etcd::membership::remove_member::MemberRemoval;
use crate::{etcd::members, etcd::status};
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// A way into etcd, and the id of the member; none: an earlier run has removed it, and has not told the API servers yet.
pub(super) struct EtcdMembership {
    pub(super) etcd: Arc<EtcdCluster>,
    pub(super) id: Option<u64>,
}

/// The member of this host, and while it is one, what its removal means.
pub(super) async fn membership(
    site: &ClusterSite,
    host: &str,
) -> Result<(EtcdMembership, Option<Vec<String>>), StepFailure> {
    let (etcd, _) = status::open(site).await?;
    let view = etcd.cluster_view().await?;
    let id = members::of_host(site, &view, host).map(|seen| seen.member.id);
    let notes = id.map(|id| members::can_remove(&view, id)).transpose()?;
    if id.is_some() {
        crate::etcd::status::require_no_split(&etcd).await?;
        crate::etcd::corruption::require_equal_data(&etcd, &view).await?;
    }
    let etcd = Arc::new(etcd);
    Ok((EtcdMembership { etcd, id }, notes))
}

impl MemberRemoval for RemoveContext {
    fn leaving_member(&self) -> Option<(&EtcdCluster, u64)> {
        let membership = self.membership.as_ref()?;
        Some((&membership.etcd, membership.id?))
    }

    fn stop_token(&self) -> &CancellationToken {
        &self.stop
    }

    /// Others may have died since the plan was made.
    fn check_removal(
        &self,
        view: &ClusterView,
        member: &ObservedMember,
    ) -> impl Future<Output = Result<(), StepFailure>> + Send {
        std::future::ready(members::can_remove(view, member.member.id).map(drop))
    }
}
