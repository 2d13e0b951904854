//! The inventory and the live cluster side by side, at one moment.

use super::node_marks::MarkChanges;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::quorum::VoterCount;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default)]
pub(super) struct DriftFacts {
    /// `kube_version`; without it, versions are not compared.
    pub(super) version: Option<ReleaseVersion>,
    /// Those that `--limit` selects.
    pub(super) hosts: Vec<DeclaredHost>,
    /// Found by the whole inventory, whatever `--limit` says.
    pub(super) surplus: Vec<SurplusHost>,
    /// None: the inventory has no etcd hosts.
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
    /// The inventory has settings of kubespray that kopsrun doesn't read.
    pub(super) has_uncompared: bool,
}

/// A host in one of the groups of the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct DeclaredHost {
    pub(super) name: String,
    pub(super) wants_plane: bool,
    pub(super) wants_member: bool,
    pub(super) wants_node: bool,
    pub(super) machine: MachineFinding,
    pub(super) node: Option<ComparedNode>,
    pub(super) member: Option<MemberStanding>,
    /// The last run that added it did not end. Its final steps leave no trace in the node.
    pub(super) has_open_join: bool,
    pub(super) has_expiring_certificates: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum MachineFinding {
    #[default]
    Reachable,
    Unreachable(String),
    /// Its node was registered by another machine.
    Replaced,
    /// It runs this node, which the inventory doesn't link to it.
    RunsNode(String),
}

#[derive(Debug, Clone, Default)]
pub(super) struct ComparedNode {
    pub(super) kubelet: ReleaseVersion,
    pub(super) is_ready: bool,
    pub(super) is_plane: bool,
    /// It is in `kube_node`, but has the control plane's taint, which the inventory doesn't list.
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
    /// This controller has no record of it.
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

/// A node or an etcd member, or both, that no host of the cluster's groups stands for.
///
/// The run that removes it keeps a copy: once the node is deleted, nothing else leads to its machine.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SurplusHost {
    /// In the inventory if it is still there, else in the cluster.
    pub(super) name: String,
    /// As the cluster has it.
    pub(super) address: Option<String>,
    pub(super) machine_id: Option<String>,
    pub(super) member_id: Option<u64>,
    pub(super) is_plane: bool,
    /// Its etcd member is no healthy voter; without one, its kubelet has stopped reporting.
    #[serde(skip)]
    pub(super) is_down: bool,
    /// A run keeps it cordoned, or has deleted it and did not end.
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

    /// Something is half done or down, which an operation would refuse until an earlier step has dealt with it.
    pub(super) fn is_unsettled(&self) -> bool {
        let is_half_way = |host: &DeclaredHost| {
            host.has_open_join
                || host.member == Some(MemberStanding::Learner)
                || host.node.as_ref().is_some_and(|node| node.holder.is_some())
        };
        self.hosts.iter().any(is_half_way)
            || (self.surplus.iter()).any(|host| host.is_down || host.is_half_removed)
    }
}
