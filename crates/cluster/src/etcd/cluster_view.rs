//! Reads the member list, the health of each member, and the alarms.

use crate::error::EtcdError;
use crate::etcd::etcd_client::{EtcdCluster, HEALTH_LIMIT};
use crate::etcd::member::{ClusterView, EtcdMember, MemberHealth, MemberStatus, ObservedMember};
use etcd_client::Client;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::timeout;

impl EtcdCluster {
    /// Returns the member list that a quorum agrees on.
    ///
    /// etcd 3.4 serves the list from what the member has applied. So a linearizable read on that
    /// member comes first: after it, the member has applied everything that is committed.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn members(&self) -> Result<Vec<EtcdMember>, EtcdError> {
        Ok(self.members_and_cluster().await?.1)
    }

    async fn members_and_cluster(&self) -> Result<(u64, Vec<EtcdMember>), EtcdError> {
        self.call_any_member(
            "read the member list",
            HEALTH_LIMIT,
            |mut client| async move {
                client.get("health", None).await?;
                list(&mut client).await
            },
        )
        .await
    }

    /// Returns the member list of any member that answers, for a cluster that has lost its quorum.
    pub(crate) async fn members_unconfirmed(&self) -> Result<(u64, Vec<EtcdMember>), EtcdError> {
        self.call_any_member(
            "read the member list",
            HEALTH_LIMIT,
            |mut client| async move { list(&mut client).await },
        )
        .await
    }

    /// Reads the member list, and the health and status of all members concurrently.
    ///
    /// # Errors
    /// No member answers, etcd denies access, or the alarms can't be read. A lost quorum is no
    /// error: see [`ClusterView::stale`].
    pub async fn cluster_view(&self) -> Result<ClusterView, EtcdError> {
        // Without a quorum, the confirmed list fails only at its timeout. Read the rest meanwhile.
        let unconfirmed = async {
            let (cluster_id, list) = self.members_unconfirmed().await?;
            let seen = join_all(list.into_iter().map(|m| self.member_health(m))).await;
            Ok::<_, EtcdError>((cluster_id, seen))
        };
        let (confirmed, seen) = tokio::join!(self.members_and_cluster(), unconfirmed);

        let stale = confirmed.is_err();
        let (cluster_id, members) = match (confirmed, seen) {
            (Ok((id, list)), Ok((_, seen))) if list.iter().eq(seen.iter().map(|s| &s.member)) => {
                (id, seen)
            }
            // The member that gave the unconfirmed list had not yet applied the latest change.
            (Ok((id, list)), _) => (
                id,
                join_all(list.into_iter().map(|m| self.member_health(m))).await,
            ),
            // Denied access says nothing about the quorum.
            (Err(error @ EtcdError::Denied(_)), _) => return Err(error),
            (Err(_), seen) => seen?,
        };

        let alarms = if stale {
            Vec::new()
        } else {
            self.alarms(&members).await?
        };
        Ok(ClusterView {
            cluster_id,
            leader: agreed_leader(&members),
            configured_on: self.match_hosts(&members),
            members,
            alarms,
            stale,
        })
    }

    fn match_hosts(&self, members: &[ObservedMember]) -> BTreeMap<String, u64> {
        let matches = self.gates().filter_map(|gate| {
            let own = members.iter().find(|seen| gate.is_host_of(&seen.member))?;
            Some((gate.host_access.host().to_owned(), own.member.id))
        });
        matches.collect()
    }

    /// Reads one member's health and status.
    pub async fn member_health(&self, member: EtcdMember) -> ObservedMember {
        if !member.has_started() {
            return ObservedMember {
                member,
                health: MemberHealth::Unstarted,
                status: None,
            };
        }

        let (health, status) = match self.probe_member(&member).await {
            Ok((_, status)) if member.learner => (MemberHealth::Learning, Some(status)),
            Ok((Some(took), status)) => (MemberHealth::Healthy { took }, Some(status)),
            Ok((None, status)) => (
                MemberHealth::Sick {
                    reason: format!(
                        "etcd is running but did not answer a linearizable read within {} s",
                        HEALTH_LIMIT.as_secs()
                    ),
                },
                Some(status),
            ),
            Err(error) => {
                self.forget(self.route_to(&member)).await;
                let reason = error.to_string();
                (MemberHealth::Sick { reason }, None)
            }
        };
        ObservedMember {
            member,
            health,
            status,
        }
    }

    /// Returns the duration of a linearizable read (`None` if it failed), and the member's status.
    async fn probe_member(
        &self,
        member: &EtcdMember,
    ) -> Result<(Option<Duration>, MemberStatus), EtcdError> {
        let mut reader = self.client(member).await?;
        let mut asker = reader.clone();
        let begin = Instant::now();
        let read = async {
            if member.learner {
                return None;
            }
            match timeout(HEALTH_LIMIT, reader.get("health", None)).await {
                // A refusal by etcd's access control also proves a quorum.
                Ok(Err(e)) => EtcdError::call("read", e)
                    .is_denied()
                    .then(|| begin.elapsed()),
                Ok(Ok(_)) => Some(begin.elapsed()),
                _ => None,
            }
        };
        let (took, status) = tokio::join!(read, timeout(HEALTH_LIMIT, asker.status()));

        let status = status
            .map_err(|_| EtcdError::timeout("read the member status", HEALTH_LIMIT))?
            .map_err(|e| EtcdError::call("read the member status", e))?;
        let answering = status.header().map(etcd_client::ResponseHeader::member_id);
        if answering.is_some_and(|id| id != member.id) {
            return Err(EtcdError::Unreachable(format!(
                "the etcd at its address belongs to another cluster (ID {:x})",
                status
                    .header()
                    .map_or(0, etcd_client::ResponseHeader::cluster_id)
            )));
        }
        Ok((took, read_status(&status)))
    }

    async fn alarms(&self, members: &[ObservedMember]) -> Result<Vec<String>, EtcdError> {
        use etcd_client::{AlarmAction, AlarmType};
        let response = self
            .call_any_member("read the alarms", HEALTH_LIMIT, |mut client| async move {
                client.alarm(AlarmAction::Get, AlarmType::None, None).await
            })
            .await?;
        let label = |id: u64| {
            members
                .iter()
                .find(|s| s.member.id == id)
                .map_or_else(|| format!("{id:x}"), |s| s.member.label().to_owned())
        };
        Ok(response
            .alarms()
            .iter()
            .filter(|a| a.alarm() != AlarmType::None)
            .map(|a| {
                let kind = match a.alarm() {
                    AlarmType::Nospace => "NOSPACE",
                    AlarmType::Corrupt => "CORRUPT",
                    AlarmType::None => "",
                };
                format!("{kind} on {}", label(a.member_id()))
            })
            .collect())
    }
}

pub(crate) async fn list(
    client: &mut Client,
) -> Result<(u64, Vec<EtcdMember>), etcd_client::Error> {
    let response = client.member_list().await?;
    let cluster = response
        .header()
        .map_or(0, etcd_client::ResponseHeader::cluster_id);
    let members = response.members().iter().map(read_member).collect();
    Ok((cluster, members))
}

pub(crate) fn read_member(m: &etcd_client::Member) -> EtcdMember {
    EtcdMember {
        id: m.id(),
        name: m.name().to_owned(),
        peer_urls: m.peer_urls().to_vec(),
        client_urls: m.client_urls().to_vec(),
        learner: m.is_learner(),
    }
}

fn read_status(s: &etcd_client::StatusResponse) -> MemberStatus {
    MemberStatus {
        version: s.version().to_owned(),
        leader: s.leader(),
        raft_term: s.raft_term(),
        raft_index: s.raft_index(),
        applied_index: s.raft_applied_index(),
        revision: s.header().map_or(0, etcd_client::ResponseHeader::revision),
        db_size: s.db_size(),
        db_in_use: s.raft_used_db_size(),
        learner: s.is_learner(),
        errors: s.errors().to_vec(),
    }
}

/// Returns the leader that all healthy members name, or `None` if they don't agree on one.
fn agreed_leader(members: &[ObservedMember]) -> Option<u64> {
    let mut named = members
        .iter()
        .filter(|s| s.healthy())
        .filter_map(|s| s.status.as_ref())
        .map(|s| s.leader);
    let first = named.next().filter(|id| *id != 0)?;
    named.all(|id| id == first).then_some(first)
}
