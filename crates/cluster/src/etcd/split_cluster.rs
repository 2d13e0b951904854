//! Detects a split etcd cluster. A member that starts with `force-new-cluster` keeps the cluster's
//! id, forgets the other members, and accepts writes alone.

use crate::etcd::cluster_view::read_member;
use crate::etcd::etcd_client::{EtcdCluster, HEALTH_LIMIT};
use crate::etcd::etcd_host::EtcdHost;
use crate::etcd::member::{ClusterView, EtcdMember};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::timeout;

/// The member list that one host's etcd reports.
struct HostMemberList<'a> {
    gate: &'a EtcdHost,
    cluster_id: u64,
    own_id: u64,
    members: Vec<EtcdMember>,
}

impl EtcdCluster {
    /// Asks the etcd of every host. Returns a description if two are serving, and one doesn't count
    /// the other as a member. Otherwise returns `None`.
    ///
    /// A member with another cluster id is left to [`Self::describe_other_clusters`], because the
    /// repair is to replace that member.
    pub async fn describe_split(&self) -> Option<String> {
        // Called for its side effect: it opens a connection to each member, once for all callers.
        self.hosts_of_other_clusters().await;

        let mut lists = Vec::new();
        // A member may just be behind, so later attempts begin with a linearizable read, which
        // waits until it has caught up. The third attempt covers a removal between two answers.
        for is_confirmed in [false, true, true] {
            lists = self.read_member_lists(is_confirmed).await;
            let excludes = |one: &HostMemberList<'_>, other: &HostMemberList<'_>| {
                one.cluster_id == other.cluster_id
                    && one.members.iter().all(|member| member.id != other.own_id)
            };
            if !lists
                .iter()
                .any(|one| lists.iter().any(|other| excludes(one, other)))
            {
                return None;
            }
        }
        Some(describe_lists(&lists))
    }

    /// Returns a description if a host's etcd belongs to another cluster, and `view` doesn't show
    /// that host. Otherwise returns `None`.
    pub async fn describe_other_clusters(&self, view: &ClusterView) -> Option<String> {
        let members: Vec<_> = view
            .members
            .iter()
            .map(|seen| seen.member.clone())
            .collect();
        if self.gates().all(|gate| gate.is_in(&members)) {
            return None;
        }
        let lists = self.read_member_lists(false).await;
        let is_hidden = |list: &HostMemberList<'_>| {
            list.cluster_id != view.cluster_id && !list.gate.is_in(&members)
        };
        if !lists.iter().any(is_hidden) {
            return None;
        }

        let revisions = lists.iter().map(|list| async {
            let (revision, _) = self.read_own_revision(list.gate).await?;
            Some((revision, list.gate.host_access.host()))
        });
        let newest = join_all(revisions).await.into_iter().flatten().max();
        let newest = newest.map_or_else(String::new, |(revision, host)| {
            format!("; the side of {host} has the newest data, at revision {revision}")
        });
        Some(describe_lists(&lists) + &newest)
    }

    async fn read_member_lists(&self, is_confirmed: bool) -> Vec<HostMemberList<'_>> {
        let asked: Vec<_> = self
            .gates
            .iter()
            .map(|gate| timeout(HEALTH_LIMIT, self.read_member_list(gate, is_confirmed)))
            .collect();
        let answers = join_all(asked).await;
        answers.into_iter().flatten().flatten().collect()
    }

    async fn read_member_list<'a>(
        &self,
        gate: &'a EtcdHost,
        is_confirmed: bool,
    ) -> Option<HostMemberList<'a>> {
        let mut client = self.host_client(gate).await.ok()?;
        if is_confirmed {
            client.get("health", None).await.ok()?;
        }
        let answer = client.member_list().await.ok()?;
        let header = answer.header()?;
        Some(HostMemberList {
            gate,
            cluster_id: header.cluster_id(),
            own_id: header.member_id(),
            members: answer.members().iter().map(read_member).collect(),
        })
    }
}

fn describe_lists(lists: &[HostMemberList<'_>]) -> String {
    let mut sides: BTreeMap<BTreeSet<&str>, Vec<&str>> = BTreeMap::new();
    for list in lists {
        let names = list.members.iter().map(EtcdMember::label).collect();
        sides
            .entry(names)
            .or_default()
            .push(list.gate.host_access.host());
    }

    let sides: Vec<_> = sides
        .into_iter()
        .map(|(names, hosts)| {
            let names: Vec<_> = names.into_iter().collect();
            format!("[{:.200}] on {}", names.join(", "), hosts.join(", "))
        })
        .collect();
    format!("etcd is split: the member list is {}", sides.join(", but "))
}
