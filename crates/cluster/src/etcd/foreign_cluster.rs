//! A member that has lost its disk may come back as a cluster of its own: the manifest of kubeadm's first one tells it to. What
//! it says then is true of nobody else, so it isn't asked.

use crate::etcd::etcd_client::{EtcdCluster, EtcdHost, HEALTH, connect, first, list};
use crate::etcd::member::EtcdMember;
use futures::future::join_all;
use std::sync::Arc;
use tokio::time::timeout;

impl EtcdHost {
    /// Its own member is in this list.
    pub(crate) fn is_in(&self, members: &[EtcdMember]) -> bool {
        let (clients, peers) = (self.settings.client_urls(), self.settings.peer_urls());
        members.iter().any(|member| {
            member.client_urls.iter().any(|url| clients.contains(url))
                || member.peer_urls.iter().any(|url| peers.contains(url))
        })
    }
}

impl EtcdCluster {
    /// Gates whose own etcd is of another cluster than the one that knows most of them. Asked once; the connections are kept.
    pub(crate) async fn hosts_of_other_clusters(&self) -> &[usize] {
        self.foreign_hosts
            .get_or_init(|| async {
                let asked = self.gates.iter().map(|gate| async {
                    let members = timeout(HEALTH, self.of_gate(gate)).await.ok()??;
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

    /// The cluster that this gate's own etcd is of, and its members.
    async fn of_gate(&self, gate: &Arc<EtcdHost>) -> Option<(u64, Vec<EtcdMember>)> {
        let url = first(&gate.settings.client_urls())?.clone();
        let mut client = connect(gate, &url).await.ok()?;
        let members = list(&mut client).await.ok()?;
        self.clients.lock().await.insert(url, client);
        Some(members)
    }
}
