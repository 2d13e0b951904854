//! The way into the restored cluster, and whether it has formed.

use super::restore_context::RestoreContext;
use crate::engine::StepFailure;
use crate::facts::etcd::member_host;
use crate::facts::etcd::status;
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember};

impl RestoreContext {
    pub(super) async fn etcd(&self) -> Result<EtcdCluster, StepFailure> {
        Ok(status::open_through(&member_host::all_remotes(&self.hosts, &[])).await?)
    }

    /// The cluster when it has formed; else why it hasn't.
    pub(super) async fn view_if_formed(&self) -> Result<(EtcdCluster, ClusterView), String> {
        let etcd = self.etcd().await.map_err(|why| why.message)?;
        let view = etcd.cluster_view().await.map_err(|why| why.to_string())?;
        self.why_not_formed(&view).map_or(Ok((etcd, view)), Err)
    }

    /// Why the cluster isn't formed yet; none: all members serve, under the ids that they should have.
    fn why_not_formed(&self, view: &ClusterView) -> Option<String> {
        let wanted = self.intent.cluster_id();
        if view.cluster_id != wanted {
            return Some(format!(
                "the cluster has the id {:x} instead of {wanted:x}",
                view.cluster_id
            ));
        }
        for host in self.members() {
            let id = self.intent.member_id(host.place());
            if !view.by_id(id).is_some_and(ObservedMember::healthy) {
                return Some(format!("{} is not healthy yet", host.remote.name));
            }
        }
        match (view.stale, view.leader) {
            (false, Some(_)) => None,
            _ => Some("the members don't agree on a leader yet".to_owned()),
        }
    }
}
