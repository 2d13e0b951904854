//! The facts that `apply` compares: the inventory and the live cluster at one point in time.

use super::node_marks::MarkChanges;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::quorum::VoterCount;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default)]
pub(super) struct DriftFacts {
    /// The inventory's `kube_version`. If it is `None`, versions are not compared.
    pub(super) version: Option<ReleaseVersion>,
    /// The hosts that `--limit` selects.
    pub(super) hosts: Vec<DeclaredHost>,
    /// The nodes and etcd members that the inventory lacks. `--limit` doesn't affect this list.
    pub(super) surplus: Vec<SurplusHost>,
    /// The etcd voters, or `None` if the inventory has no etcd hosts.
    pub(super) voters: Option<VoterCount>,
    pub(super) settings: SettingsFindings,
}

#[derive(Debug, Clone, Default)]
pub(super) struct SettingsFindings {
    pub(super) differences: Vec<super::compare::HostDifference>,
    /// Changes that are refused.
    pub(super) problems: Vec<String>,
    pub(super) notes: Vec<String>,
    pub(super) restarts_control_plane: bool,
    /// True if the inventory has kubespray settings that kopsrun doesn't read.
    pub(super) has_uncompared: bool,
}

/// A host in one of the groups of the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct DeclaredHost {
    pub(super) name: String,
    pub(super) wants_control_plane: bool,
    pub(super) wants_member: bool,
    pub(super) wants_node: bool,
    pub(super) machine: MachineFinding,
    pub(super) node: Option<ComparedNode>,
    pub(super) member: Option<MemberStanding>,
    /// True if the last run that added the host is unfinished. The node itself doesn't show this,
    /// because the final steps of a join leave no trace in it.
    pub(super) has_open_join: bool,
    pub(super) has_expiring_certificates: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum MachineFinding {
    #[default]
    Reachable,
    Unreachable(String),
    /// The host's node was registered by another machine.
    Replaced,
    /// The machine runs the node with this name, which the inventory doesn't link to the host.
    RunsNode(String),
}

#[derive(Debug, Clone, Default)]
pub(super) struct ComparedNode {
    pub(super) kubelet: ReleaseVersion,
    pub(super) is_ready: bool,
    pub(super) is_control_plane: bool,
    /// True if the host is in `kube_node`, but its node has the control-plane taint and the
    /// inventory doesn't list that taint.
    pub(super) refuses_pods: bool,
    pub(super) holder: Option<NodeHolder>,
    pub(super) marks: MarkChanges,
}

/// The run that keeps a node cordoned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NodeHolder {
    Configure,
    Join,
    Upgrade,
    /// A run of which this controller has no record.
    Unknown,
    /// The id of a run of another command.
    Other(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberStanding {
    Healthy,
    Dead,
    Learner,
}

/// A node, an etcd member, or both, that matches no host in the cluster's groups.
///
/// The run that removes it stores a copy of this value: once the node is deleted, nothing else
/// identifies its machine.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SurplusHost {
    /// The host's name if the inventory still has the host, else its name in the cluster.
    pub(super) name: String,
    /// The address that etcd or Kubernetes reports.
    pub(super) address: Option<String>,
    pub(super) machine_id: Option<String>,
    pub(super) member_id: Option<u64>,
    #[serde(rename = "is_plane")]
    pub(super) is_control_plane: bool,
    /// True if its etcd member is not a healthy voter or, without a member, its kubelet doesn't
    /// report.
    #[serde(skip)]
    pub(super) is_down: bool,
    /// True if a run keeps the node cordoned, or an unfinished run has deleted it.
    #[serde(skip)]
    pub(super) is_half_removed: bool,
    #[serde(skip)]
    pub(super) member: Option<MemberStanding>,
}

impl DriftFacts {
    pub(super) fn host(&self, name: &str) -> Option<&DeclaredHost> {
        self.hosts.iter().find(|host| host.name == name)
    }

    pub(super) fn surplus_host(&self, name: &str) -> Option<&SurplusHost> {
        self.surplus.iter().find(|host| host.name == name)
    }

    /// Returns true if something is half done or down. An operation may then refuse to run until an
    /// earlier step has dealt with it.
    pub(super) fn is_unsettled(&self) -> bool {
        let is_half_way = |host: &DeclaredHost| {
            host.has_open_join
                || host.member == Some(MemberStanding::Learner)
                || host.node.as_ref().is_some_and(|node| node.holder.is_some())
        };
        self.hosts.iter().any(is_half_way)
            || self
                .surplus
                .iter()
                .any(|host| host.is_down || host.is_half_removed)
    }
}
