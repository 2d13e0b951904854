//! One step of the plan of `apply`, and how the plan shows it.

use super::compare::DifferenceKind;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::quorum::VoterCount;
use kopsrun_journal::PlannedStep;
use kopsrun_step_engine::wording::count_of;
use kopsrun_steps::membership;

/// The maximum number of hosts that a title names. With more, it shows their count.
const MAX_NAMED_HOSTS: usize = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ApplyAction {
    pub(super) kind: DifferenceKind,
    /// The hosts of the action. Exactly one for a removal, or for a join of the control plane or
    /// etcd.
    pub(super) hosts: Vec<String>,
    /// True if the action changes etcd or the control plane.
    pub(super) needs_backup: bool,
    /// The etcd voters after the action.
    pub(super) voters: Option<VoterCount>,
}

impl ApplyAction {
    pub(super) fn planned_step(&self, version: Option<ReleaseVersion>) -> PlannedStep {
        let all = self.hosts.join(", ");
        let few = match self.hosts.len() {
            ..=MAX_NAMED_HOSTS => all.clone(),
            count => count_of(count, "node"),
        };
        let version = version.unwrap_or_default();

        let (verb, title, sentence) = match self.kind {
            DifferenceKind::Create | DifferenceKind::Join => (
                "join",
                format!("Join {few}"),
                format!("prepare {all}, join, and wait until healthy, as add-node does"),
            ),
            DifferenceKind::Configure => (
                "configure",
                "Change the settings".to_owned(),
                "try them on a copy of the data, then change one node at a time; a node that fails gets its old settings back".to_owned(),
            ),
            DifferenceKind::Encrypt => (
                "encrypt",
                "Encrypt the Secrets".to_owned(),
                "give all API servers a key, write each Secret again, and take a backup, as secrets rotate does".to_owned(),
            ),
            DifferenceKind::Endpoint => (
                "endpoint",
                "Move the API endpoint".to_owned(),
                "add its name to the certificates, change the kubeconfigs node by node, then kube-proxy and kubeadm's configuration".to_owned(),
            ),
            DifferenceKind::Manual | DifferenceKind::Relabel => (
                "relabel",
                format!("Set labels and taints of {few}"),
                format!("give {all} the inventory's node_labels and node_taints"),
            ),
            DifferenceKind::Remove => (
                "remove",
                format!("Remove {few}"),
                format!("drain {all}, delete it and reset its machine, as remove-node does"),
            ),
            DifferenceKind::Renew => (
                "renew",
                format!("Renew certificates on {few}"),
                format!("renew the certificates that expire soon on {all}, one host at a time"),
            ),
            DifferenceKind::Upgrade => (
                "upgrade",
                format!("Upgrade {few} to v{version}"),
                format!("drain and upgrade {all}, control-plane nodes first and one at a time"),
            ),
        };

        PlannedStep {
            // The id has all hosts, because a plan that was shown is recognized by its ids and
            // titles.
            id: format!("{verb}-{}", self.hosts.join("-")),
            title,
            sentence,
            done: false,
            point_of_no_return: self.kind == DifferenceKind::Remove,
            tolerance: self.voters.map(membership::tolerance),
            hosts: Vec::new(),
        }
    }
}
