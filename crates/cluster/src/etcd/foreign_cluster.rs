//! Detects hosts whose etcd belongs to another cluster.
//!
//! A member that has lost its disk may start as a new cluster, because kubeadm's first manifest is
//! configured that way. Its answers say nothing about the real cluster, so it is not asked. Nor
//! are fenced members that have come back after a recovery, and form the old cluster again.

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
    /// Returns the indexes of the hosts whose etcd is not in the real cluster. The result and the
    /// connections are cached.
    pub(crate) async fn hosts_of_other_clusters(&self) -> &[usize] {
        self.foreign_hosts
            .get_or_init(|| async {
                let asked = self
                    .gates
                    .iter()
                    .map(|gate| async { timeout(HEALTH_LIMIT, self.of_gate(gate)).await.ok()? });
                let answers = join_all(asked).await;

                let real = self.choose_cluster(&answers).await;
                let is_other = |index: &usize| {
                    let answer = answers[*index].as_ref();
                    answer.is_some_and(|(cluster, _)| Some(*cluster) != real)
                };
                (0..answers.len()).filter(is_other).collect()
            })
            .await
    }

    /// Returns the id of the cluster that knows the most hosts, unless one of those hosts serves a
    /// higher revision: then a restore has replaced that cluster. `answers` has one entry for each host.
    async fn choose_cluster(&self, answers: &[Option<(u64, Vec<EtcdMember>)>]) -> Option<u64> {
        let count_hosts = |members: &[EtcdMember]| {
            let gates = self.gates.iter();
            gates.filter(|gate| gate.is_in(members)).count()
        };
        let all = answers.iter().flatten();
        let (largest, members) = all
            .clone()
            .max_by_key(|(id, list)| (count_hosts(list), *id))?;
        if all.clone().all(|(id, _)| id == largest) {
            return Some(*largest);
        }

        let asked = self
            .gates
            .iter()
            .zip(answers)
            .map(|(gate, answer)| async move {
                let (id, _) = answer.as_ref()?;
                let (revision, has_leader) = self.read_own_revision(gate).await?;
                (id == largest || has_leader && gate.is_in(members)).then_some((revision, *id))
            });
        let mut revisions: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        revisions.sort_by_key(|(revision, id)| (*revision, id == largest));
        match revisions.last() {
            Some((_, newest)) if revisions.iter().any(|(_, id)| id == largest) => Some(*newest),
            _ => Some(*largest),
        }
    }

    /// Returns the revision of this host's own etcd, and whether it has a leader. Returns `None` if it
    /// doesn't answer.
    pub(crate) async fn read_own_revision(&self, gate: &EtcdHost) -> Option<(i64, bool)> {
        let ask = async { self.host_client(gate).await.ok()?.status().await.ok() };
        let status = timeout(HEALTH_LIMIT, ask).await.ok()??;
        Some((status.header()?.revision(), status.leader() != 0))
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
