//! Detects hosts whose etcd belongs to another cluster.
//!
//! A member that has lost its disk may start as a new cluster, because kubeadm's first manifest is
//! configured that way. Its answers say nothing about the real cluster, so it is not asked.

use crate::etcd::client_route::ClientRoute;
use crate::etcd::cluster_view::list;
use crate::etcd::etcd_client::{EtcdCluster, HEALTH_LIMIT};
use crate::etcd::etcd_host::{EtcdHost, connect};
use crate::etcd::member::EtcdMember;
use futures::future::join_all;
use std::sync::Arc;
use tokio::time::timeout;

impl EtcdHost {
    /// Returns whether this host's member is in the list.
    pub(crate) fn is_in(&self, members: &[EtcdMember]) -> bool {
        members.iter().any(|member| self.is_host_of(member))
    }
}

impl EtcdCluster {
    /// Returns the indexes of the hosts whose etcd is not in the cluster that knows the most hosts.
    /// The result and the connections are cached.
    pub(crate) async fn hosts_of_other_clusters(&self) -> &[usize] {
        self.foreign_hosts
            .get_or_init(|| async {
                let asked = self.gates.iter().map(|gate| async {
                    let members = timeout(HEALTH_LIMIT, self.of_gate(gate)).await.ok()??;
                    let known = self.gates.iter().filter(|gate| gate.is_in(&members.1));
                    Some((known.count(), members.0))
                });
                let answers = join_all(asked).await;

                let most = answers.iter().flatten().max().map(|(_, cluster)| *cluster);
                let other = |answer: &Option<(usize, u64)>| {
                    answer.is_some_and(|(_, cluster)| Some(cluster) != most)
                };
                let answers = answers.iter().enumerate();
                answers
                    .filter(|(_, a)| other(a))
                    .map(|(index, _)| index)
                    .collect()
            })
            .await
    }

    /// Returns the cluster id and the members that this host's own etcd reports.
    async fn of_gate(&self, gate: &Arc<EtcdHost>) -> Option<(u64, Vec<EtcdMember>)> {
        let route = ClientRoute::to_host(gate).ok()?;
        let mut client = connect(gate, &route.url).await.ok()?;
        let members = list(&mut client).await.ok()?;
        self.clients.lock().await.insert(route, client);
        Some(members)
    }
}
