//! Connects to the restored cluster, and checks whether it has formed.

use super::restore_context::RestoreContext;
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember};
use kopsrun_facts::etcd::{connect_all, member_host, status};
use kopsrun_step_engine::OperationError;

impl RestoreContext {
    pub(super) async fn etcd(&self) -> Result<EtcdCluster, OperationError> {
        let hosts = member_host::all_hosts(&self.hosts, &[]);
        Ok(status::open_through(&connect_all(&self.cx.site, &hosts).await?).await?)
    }

    /// Returns a client and a view of the cluster, or the reason why it has not formed yet.
    pub(super) async fn view_if_formed(&self) -> Result<(EtcdCluster, ClusterView), String> {
        let etcd = self.etcd().await.map_err(|why| why.message)?;
        let view = etcd.cluster_view().await.map_err(|why| why.to_string())?;
        self.why_not_formed(&view).map_or(Ok((etcd, view)), Err)
    }

    /// Returns the reason why the cluster has not formed yet. Returns `None` if all members are
    /// healthy, have the expected IDs and agree on a leader.
    fn why_not_formed(&self, view: &ClusterView) -> Option<String> {
        let wanted = self.intent.cluster_id();
        if view.cluster_id != wanted {
            return Some(format!(
                "the cluster has the id {:x} instead of {wanted:x}",
                view.cluster_id
            ));
        }
        for host in self.members() {
            let id = self.intent.member_id(host.future_member());
            if !view.by_id(id).is_some_and(ObservedMember::healthy) {
                return Some(format!("{} is not healthy yet", host.name));
            }
        }
        match (view.stale, view.leader) {
            (false, Some(_)) => None,
            _ => Some("the members don't agree on a leader yet".to_owned()),
        }
    }
}
