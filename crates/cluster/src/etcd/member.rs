//! The members of an etcd cluster, with their health and status.

use crate::etcd::hex_id;
use crate::etcd::quorum::VoterCount;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// One entry of the member list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdMember {
    #[serde(with = "hex_id")]
    pub id: u64,
    /// Empty until the member has started for the first time.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub learner: bool,
}

impl EtcdMember {
    /// Returns whether the member has ever started and published its name. It may be unhealthy now.
    pub fn has_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// Returns the member's name, or its peer URL if it has no name yet.
    pub fn label(&self) -> &str {
        match (self.name.as_str(), self.peer_urls.first()) {
            ("", Some(url)) => url,
            ("", None) => "(no name)",
            (name, _) => name,
        }
    }
}

/// The status that a member reports. Sizes are in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    pub version: String,
    /// The id of the leader according to this member, or 0 if it knows no leader.
    #[serde(with = "hex_id")]
    pub leader: u64,
    pub raft_term: u64,
    pub raft_index: u64,
    pub applied_index: u64,
    pub revision: i64,
    pub db_size: i64,
    pub db_in_use: i64,
    pub learner: bool,
    pub errors: Vec<String>,
}

/// The health of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "health")]
pub enum MemberHealth {
    /// The member answered a linearizable read, so a quorum agrees with it.
    Healthy {
        #[serde(rename = "took_seconds", with = "seconds")]
        took: Duration,
    },
    /// A learner that answers; it serves no linearizable reads.
    Learning,
    /// The member is in the member list, but has never started.
    Unstarted,
    Sick {
        reason: String,
    },
}

mod seconds {
    use serde::{Deserialize, Deserializer, Serializer};
    use std::time::Duration;

    pub(crate) fn serialize<S: Serializer>(took: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_f64(took.as_secs_f64())
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        let seconds = f64::deserialize(from)?;
        Duration::try_from_secs_f64(seconds).map_err(serde::de::Error::custom)
    }
}

/// A member with its observed health and status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedMember {
    #[serde(flatten)]
    pub member: EtcdMember,
    #[serde(flatten)]
    pub health: MemberHealth,
    pub status: Option<MemberStatus>,
}

impl ObservedMember {
    pub fn healthy(&self) -> bool {
        matches!(self.health, MemberHealth::Healthy { .. })
    }
}

/// The whole cluster at one moment, never from a cache.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    pub members: Vec<ObservedMember>,
    /// The id of the leader, or `None` if the healthy members don't agree on one.
    #[serde(default, with = "hex_id::optional")]
    pub leader: Option<u64>,
    /// The active alarms, such as `NOSPACE on node1` or `CORRUPT on node2`.
    pub alarms: Vec<String>,
    /// True if no quorum confirmed the member list, so it may be outdated.
    pub stale: bool,
    /// Maps a host's inventory name to the id of the member that the host's own settings describe.
    /// A host that couldn't be read is missing.
    #[serde(skip)]
    pub configured_on: BTreeMap<String, u64>,
}

impl ClusterView {
    /// Returns the highest revision of any member, or 0 if none answers.
    pub fn revision(&self) -> i64 {
        let statuses = self.members.iter().filter_map(|seen| seen.status.as_ref());
        statuses
            .map(|status| status.revision)
            .max()
            .unwrap_or_default()
    }

    /// Returns whether a quorum of voters reports a status, with or without a leader.
    pub fn quorum_is_running(&self) -> bool {
        let voters = self.members.iter().filter(|s| !s.member.learner);
        voters.filter(|s| s.status.is_some()).count() >= self.voters().quorum()
    }

    /// Returns the largest database size in bytes, or `None` if no member reports a status.
    pub fn largest_database(&self) -> Option<i64> {
        let statuses = self.members.iter().filter_map(|seen| seen.status.as_ref());
        statuses.map(|status| status.db_size).max()
    }

    /// Returns true if any member has raised an alarm of this kind: `NOSPACE` or `CORRUPT`.
    pub fn has_alarm(&self, kind: &str) -> bool {
        self.alarms.iter().any(|alarm| alarm.starts_with(kind))
    }

    pub fn voters(&self) -> VoterCount {
        let voters = self.members.iter().filter(|s| !s.member.learner);
        VoterCount {
            total: voters.clone().count(),
            healthy: voters.filter(|s| s.healthy()).count(),
            learners: self.members.iter().filter(|s| s.member.learner).count(),
        }
    }

    /// Returns the unhealthy members that have failed themselves. Without a quorum every member is
    /// unhealthy, so those that still report a status are left out.
    pub fn failed_members(&self) -> impl Iterator<Item = &ObservedMember> {
        let has_quorum = self.voters().has_quorum();
        let unhealthy = self.members.iter().filter(|seen| !seen.healthy());
        unhealthy.filter(move |seen| has_quorum || seen.status.is_none())
    }

    /// Returns the view after the members of these hosts have died, and the others have had time
    /// to elect a leader.
    #[must_use]
    pub fn without_hosts(&self, hosts: &[&str]) -> Self {
        let ids = hosts
            .iter()
            .filter_map(|host| self.configured_on.get(*host));
        let lost: Vec<u64> = ids.copied().collect();
        let mut view = self.clone();
        view.configured_on.retain(|_, id| !lost.contains(id));
        for seen in &mut view.members {
            if lost.contains(&seen.member.id) {
                let reason = "assumed to be lost".to_owned();
                seen.health = MemberHealth::Sick { reason };
                seen.status = None;
            }
        }

        if !view.voters().has_quorum() {
            view.stale = true;
            view.leader = None;
        } else if view.leader.is_some_and(|id| lost.contains(&id)) {
            let successor = view.members.iter().find(|seen| seen.healthy());
            view.leader = successor.map(|seen| seen.member.id);
        }
        view
    }

    /// Returns the member that a host's own settings describe.
    pub fn member_configured_on(&self, host: &str) -> Option<&ObservedMember> {
        self.by_id(*self.configured_on.get(host)?)
    }

    pub fn by_id(&self, id: u64) -> Option<&ObservedMember> {
        self.members.iter().find(|s| s.member.id == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_ids_are_read_and_rewritten_as_text() {
        let old = r#"{"cluster_id":14841639068965178418,"members":[],"leader":10276657743932975437,"alarms":[],"stale":false}"#;
        let view: ClusterView = serde_json::from_str(old).expect("readable");
        let new = serde_json::to_value(&view).expect("json");
        assert_eq!(new["cluster_id"], "cdf818194e3a8c32");
        assert_eq!(new["leader"], "8e9e05c52164694d");
        assert_eq!(serde_json::from_value::<ClusterView>(new).ok(), Some(view));
    }

    #[test]
    fn ids_are_written_as_etcdctl_writes_them() {
        let member = EtcdMember {
            id: 0x8e9e_05c5_2164_694d,
            name: String::new(),
            peer_urls: vec!["https://10.0.0.3:2380".into()],
            client_urls: Vec::new(),
            learner: true,
        };
        let text = serde_json::to_string(&member).expect("json");
        assert!(text.contains(r#""id":"8e9e05c52164694d""#), "{text}");
        assert_eq!(
            serde_json::from_str::<EtcdMember>(&text).expect("back"),
            member
        );
        assert_eq!(member.label(), "https://10.0.0.3:2380");

        let took = Duration::from_millis(12);
        let seen = ObservedMember {
            member,
            health: MemberHealth::Healthy { took },
            status: Some(MemberStatus::default()),
        };
        let text = serde_json::to_string(&seen).expect("json");
        assert_eq!(
            serde_json::from_str::<ObservedMember>(&text).expect("back"),
            seen
        );
    }
}
