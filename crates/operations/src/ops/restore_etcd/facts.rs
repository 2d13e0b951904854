//! What is known before anything is decided, and what is decided once and for all tries of one restore.

use crate::facts::etcd::detect_quorum::AnsweringMajority;
use crate::facts::etcd::inspect_machine::DataDirState;
use crate::facts::etcd::member_host::{FutureMember, RestoreMachine};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::ids;
use serde::{Deserialize, Serialize};

/// Written down before the first change; a later try of the same restore goes on with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreIntent {
    pub set: String,
    /// Makes the new cluster another one than the old, for its members too.
    pub token: String,
    pub members: Vec<FutureMember>,
    /// By how much etcd's tool raises the revision; none: it can't.
    pub bump: Option<u64>,
    /// The revision that the new cluster has to have reached before it is used.
    pub revision: i64,
}

impl RestoreIntent {
    pub fn member_id(&self, place: &FutureMember) -> u64 {
        ids::member_id(&place.peer_urls, &self.token)
    }

    pub fn cluster_id(&self) -> u64 {
        let members: Vec<u64> = self.members.iter().map(|m| self.member_id(m)).collect();
        ids::cluster_id(&members)
    }

    /// The data are those of this member of the new cluster.
    pub fn is_restored_member(&self, place: &FutureMember, data: DataDirState) -> bool {
        matches!(data, DataDirState::Of(identity)
            if identity.member == self.member_id(place) && identity.cluster == self.cluster_id())
    }

    /// Where the data go that were there. All tries of a restore share it, so each of them can put them back.
    pub fn old_data_name(&self) -> String {
        format!(
            "member.before-{}",
            self.token.trim_start_matches("kopsrun-")
        )
    }

    /// `name=url` of all members, as etcd wants it.
    pub fn initial_cluster(&self) -> String {
        let pairs = self.members.iter().flat_map(|m| {
            m.peer_urls
                .iter()
                .map(move |url| format!("{}={url}", m.member))
        });
        pairs.collect::<Vec<_>>().join(",")
    }
}

/// Everything that decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreFacts {
    pub set: String,
    pub set_version: Option<ReleaseVersion>,
    pub set_revision: i64,
    pub set_keys: u64,
    /// etcd's id of the cluster that was backed up.
    pub set_cluster: Option<u64>,
    /// Size of the unpacked snapshot.
    pub set_size: u64,
    /// A drill has proven the set.
    pub verified: bool,
    /// Why the set isn't known to be of this cluster.
    pub foreign: Option<String>,
    pub quorum: Option<AnsweringMajority>,
    pub machines: Vec<RestoreMachine>,
    /// Hosts of the group that can't be reached, and why.
    pub closed: Vec<(String, String)>,
    /// Members of the set that are on no host of the inventory.
    pub strangers: Vec<String>,
    /// The highest revision that anybody knows of, and where from.
    pub seen_revision: i64,
    pub seen_where: String,
    pub raft_index: u64,
    /// The time, in seconds since 1970.
    pub clock: i64,
    /// What an earlier try of the same restore had decided.
    pub earlier: Option<RestoreIntent>,
    /// The cluster that it made was seen at work: others have written to it.
    pub served: bool,
}

/// What the person said.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOverrides {
    /// Hosts and members that are off for certain.
    pub fenced: Vec<String>,
    pub unverified: bool,
    pub other_cluster: bool,
    /// Also a cluster that has its quorum is set back.
    #[serde(default)]
    pub rollback: bool,
}
