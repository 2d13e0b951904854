//! The member of etcd that a leaving node is. It goes by its id, after its pods and before anything of it is stopped, and only when the
//! others keep their quorum without it.

use super::RemoveContext;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{StepCheck, StepFailure};
use crate::{etcd::members, etcd::status};
use kopsrun_cluster::EtcdCluster;
use std::sync::Arc;

/// A way into etcd, and the id of the member; none: an earlier run has removed it, and has not told the API servers yet.
pub(super) struct EtcdMembership {
    pub(super) etcd: Arc<EtcdCluster>,
    id: Option<u64>,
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
    let etcd = Arc::new(etcd);
    Ok((EtcdMembership { etcd, id }, notes))
}

pub(super) async fn check(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    let Some(membership) = &work.membership else {
        return Ok(StepCheck::Done("it is no member of etcd".to_owned()));
    };
    let there = membership.etcd.members().await?;
    Ok(
        match there.iter().any(|member| Some(member.id) == membership.id) {
            true => StepCheck::Needed,
            false => StepCheck::Done(format!("{} members are left", there.len())),
        },
    )
}

pub(super) async fn remove_etcd_member(work: &RemoveContext) -> Result<(), StepFailure> {
    let Some((membership, id)) = work
        .membership
        .as_ref()
        .and_then(|membership| Some((membership, membership.id?)))
    else {
        return Ok(());
    };
    // Others may have died since the plan was made.
    let view = membership.etcd.cluster_view().await?;
    members::can_remove(&view, id)?;
    members::remove_by_id(&membership.etcd, &view, id).await
}
