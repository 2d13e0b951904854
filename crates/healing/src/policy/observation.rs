//! What was seen of a node in one round.

use jiff::Timestamp;

/// A node as everything that looks at it sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeObservation {
    /// The node's name, and the inventory's where it has one: what its attempts are counted by, also after it was replaced.
    pub node: String,
    /// Index of its rule.
    pub rule: usize,
    pub zone: String,
    pub control_plane: bool,
    /// Its machine runs a voting member of etcd, and whether that answers.
    pub member: Option<bool>,
    pub created: Option<Timestamp>,
    pub api: ApiStatus,
    /// It hasn't been ready for longer than a kubelet takes to restart.
    pub unready: bool,
    pub ssh: SshStatus,
    pub findings: Vec<CheckStatus>,
    pub cordon: CordonStatus,
    /// Another daemon decides about it: it only counts.
    pub elsewhere: bool,
    /// Somebody else's business: an autoscaler removes it, its cloud has stopped it, a label keeps us off.
    pub left_to: Option<String>,
}

/// How Kubernetes sees the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiStatus {
    Ready,
    /// Its kubelet says that it isn't.
    NotReady,
    /// Its kubelet says nothing.
    Silent,
    /// There is no such node.
    Gone,
}

/// How the machine looks from here, without Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SshStatus {
    /// There is no way in: a cloud's own machines.
    Unasked,
    Closed(String),
    Open {
        /// The kernel's id of this boot.
        boot: String,
        /// The kubelet's service is active. Where it can't reach the API server, its container runtime has to be too.
        kubelet: bool,
        /// The machine reaches the API server at the address that its kubelet uses.
        reaches_api: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CordonStatus {
    None,
    /// Healing did it.
    Ours,
    /// By whom.
    Others(String),
}

/// What one look of a check gave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckResult {
    Fine,
    Bad(String),
    /// The check itself doesn't work: that says nothing about the node.
    Broken(String),
}

/// Where a check of a node stands, after all its looks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckStatus {
    pub check: String,
    pub look: CheckResult,
    /// It has been so often and for long enough.
    pub ripe: bool,
}
