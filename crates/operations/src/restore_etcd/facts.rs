//! The facts that a restore is planned from, and the decisions that all its attempts share.

use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::ids;
use kopsrun_facts::etcd::detect_quorum::AnsweringMajority;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_facts::etcd::member_host::{FutureMember, RestoreMachine};
use serde::{Deserialize, Serialize};

/// The decisions of a restore. They are recorded before the first change, and a later attempt of
/// the same restore continues with them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreIntent {
    pub set: String,
    /// The initial cluster token. It gives the new cluster and its members new IDs.
    pub token: String,
    pub members: Vec<FutureMember>,
    /// The amount by which etcd's restore tool raises the revision, or `None` if it cannot.
    pub bump: Option<u64>,
    /// The revision that the new cluster must reach before it is used.
    pub revision: i64,
    /// The revision of the emptied member that the restore replaces, if it replaces one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub emptied_revision: Option<i64>,
}

impl RestoreIntent {
    pub fn member_id(&self, place: &FutureMember) -> u64 {
        ids::member_id(&place.peer_urls, &self.token)
    }

    pub fn cluster_id(&self) -> u64 {
        let members: Vec<u64> = self.members.iter().map(|m| self.member_id(m)).collect();
        ids::cluster_id(&members)
    }

    /// Returns true if `data` belongs to the member `place` of the new cluster.
    pub fn is_restored_member(&self, place: &FutureMember, data: DataDirState) -> bool {
        matches!(data, DataDirState::Of(identity)
            if identity.member == self.member_id(place) && identity.cluster == self.cluster_id())
    }

    /// Returns the name of the directory to which the old data is moved. All attempts of a restore
    /// use the same name, so each of them can move the data back.
    pub fn old_data_name(&self) -> String {
        format!(
            "member.before-{}",
            self.token.trim_start_matches("kopsrun-")
        )
    }

    /// Returns the value of etcd's `--initial-cluster`: `name=url` for all members.
    pub fn initial_cluster(&self) -> String {
        let pairs = self.members.iter().flat_map(|m| {
            m.peer_urls
                .iter()
                .map(move |url| format!("{}={url}", m.member))
        });
        pairs.collect::<Vec<_>>().join(",")
    }
}

/// All facts that the plan of a restore depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreFacts {
    pub set: String,
    pub set_version: Option<ReleaseVersion>,
    pub set_revision: i64,
    pub set_keys: u64,
    /// The etcd cluster ID of the cluster that was backed up.
    pub set_cluster: Option<u64>,
    /// The size of the unpacked snapshot, in bytes.
    pub set_size: u64,
    /// True if the set has passed a restore drill.
    pub verified: bool,
    /// The reason why the set is not known to belong to this cluster, or `None` if it does belong.
    pub foreign: Option<String>,
    pub quorum: Option<AnsweringMajority>,
    /// The revision of the only member, if it has lost the cluster's data and has started empty.
    pub emptied_revision: Option<i64>,
    pub machines: Vec<RestoreMachine>,
    /// The unreachable hosts of the etcd group, each with the reason.
    pub closed: Vec<(String, String)>,
    /// The members in the set that are on no host of the etcd group.
    pub strangers: Vec<String>,
    /// The highest known revision. `seen_where` says where it was seen.
    pub seen_revision: i64,
    pub seen_where: String,
    pub raft_index: u64,
    /// The current Unix time, in seconds.
    pub clock: i64,
    /// The decisions of an earlier, unfinished restore.
    pub earlier: Option<RestoreIntent>,
    /// True if the cluster of the earlier restore was seen serving, so clients have written to it.
    pub served: bool,
}

/// The operator's flags that override safety checks of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOverrides {
    /// The hosts and members that are confirmed to be powered off.
    pub fenced: Vec<String>,
    pub unverified: bool,
    /// Restore although some values of the set can't be decrypted any more.
    #[serde(default)]
    pub lost_keys: bool,
    pub other_cluster: bool,
    /// Restore although the cluster has quorum.
    #[serde(default)]
    pub rollback: bool,
}
