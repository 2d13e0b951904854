//! The way into the restored cluster, and whether it has formed.

use super::restore_context::RestoreContext;
use crate::engine::StepFailure;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember as MemberSeen};
use std::sync::Arc;

impl RestoreContext {
    pub(super) async fn etcd(&self) -> Result<EtcdCluster, StepFailure> {
        let accesses = self
            .hosts
            .iter()
            .map(|host| Arc::new(host.remote.clone()) as Arc<dyn HostAccess>)
            .collect();
        Ok(EtcdCluster::open(accesses).await?)
    }

    /// Why the cluster isn't formed yet; none: all members serve, under the ids that they should have.
    pub(super) fn why_not_formed(&self, view: &ClusterView) -> Option<String> {
        let wanted = self.intent.cluster_id();
        if view.cluster_id != wanted {
            return Some(format!(
                "the cluster has the id {:x} instead of {wanted:x}",
                view.cluster_id
            ));
        }
        for host in self.members() {
            let id = self.intent.member_id(host.place());
            if !view.by_id(id).is_some_and(MemberSeen::healthy) {
                return Some(format!("{} is not healthy yet", host.remote.name));
            }
        }
        match (view.stale, view.leader) {
            (false, Some(_)) => None,
            _ => Some("the members don't agree on a leader yet".to_owned()),
        }
    }
}
