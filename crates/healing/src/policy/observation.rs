//! The state of a node as observed in one reconcile pass.

use jiff::Timestamp;

/// The combined results of all probes of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeObservation {
    /// The name of the Node, or of its host while there is no Node. Attempts are counted by this
    /// name, also after a replacement.
    pub node: String,
    /// The index of the node's rule in the settings.
    pub rule: usize,
    pub zone: String,
    pub control_plane: bool,
    /// The health of the etcd voter on the node's machine, or `None` if it has no voter.
    pub member: Option<bool>,
    pub created: Option<Timestamp>,
    pub api: ApiStatus,
    /// True if the node has not been Ready for longer than a kubelet takes to restart.
    pub is_long_unready: bool,
    pub ssh: SshStatus,
    pub findings: Vec<CheckStatus>,
    pub cordon: CordonStatus,
    /// True if another daemon decides about this node. Here it only counts for the guards.
    pub has_other_daemon: bool,
    /// The reason to leave the node alone: an autoscaler is removing it, its cloud has stopped it,
    /// or it is marked to be ignored.
    pub skip_reason: Option<String>,
}

/// The state of the node according to its Ready condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiStatus {
    Ready,
    /// The kubelet reports that the node is not Ready.
    NotReady,
    /// The kubelet has stopped reporting, so the condition is Unknown.
    Silent,
    /// There is no such node.
    Gone,
}

/// The state of the machine according to a probe over SSH, independent of Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SshStatus {
    /// The machine was not probed, for example because a cloud manages it without SSH access.
    Unasked,
    Closed(String),
    Open {
        /// The kernel's boot ID.
        boot: String,
        /// True if the kubelet service is active. If the API server is unreachable, the container
        /// runtime must be running too.
        kubelet: bool,
        /// True if the machine reaches the API server at the address that its kubelet uses.
        reaches_api: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CordonStatus {
    None,
    /// Healing cordoned the node.
    Ours,
    /// The named person or tool cordoned the node.
    Others(String),
}

/// The result of one run of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckResult {
    Fine,
    Bad(String),
    /// The check itself doesn't work, which says nothing about the node.
    Broken(String),
}

/// The state of a check on a node, taking all its runs into account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckStatus {
    pub check: String,
    pub look: CheckResult,
    /// True if the check has failed often enough (`fail_after`) and for long enough (`for`).
    pub ripe: bool,
}
