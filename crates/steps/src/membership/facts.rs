//! The facts on which the plan is based. They are plain data, so a test can build any situation.

use kopsrun_cluster::{ClusterView, EtcdMember};
use kopsrun_facts::etcd::inspect_member_machine::MachineState;
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The observed state of the etcd cluster and of the new machine at one moment.
#[derive(Debug, Clone)]
pub struct MembershipFacts {
    /// The node whose member is replaced.
    pub node: MemberHost,
    /// The host of the new member: the same node, or the host that `--with` names.
    pub target: MemberHost,
    pub view: ClusterView,
    pub hosts: HostsByMember,
    /// True if the raft term and the leader were the same in two probes, a moment apart.
    pub term_stable: bool,
    /// The machine of `target`.
    pub machine: MachineState,
    pub certificates: CertificateSource,
    /// The intent of an interrupted run on the same node.
    pub earlier: Option<MembershipIntent>,
    /// The systemd unit that starts etcd on the other hosts, or `None` if etcd is a static pod.
    pub unit: Option<String>,
}

/// The inventory name of each member's host, by member id. Members without a host are left out.
#[derive(Debug, Clone, Default)]
pub struct HostsByMember(pub BTreeMap<u64, String>);

impl HostsByMember {
    /// Returns the name to use in commands: the host's name, or the member's own name if no host of
    /// the inventory has the member.
    pub fn host<'a>(&'a self, member: &'a EtcdMember) -> &'a str {
        self.0
            .get(&member.id)
            .map_or(member.label(), String::as_str)
    }

    /// Returns the name to use in messages: the member's name, and its host's if that differs.
    pub fn call(&self, member: &EtcdMember) -> String {
        match (member.label(), self.host(member)) {
            (label, host) if label == host => label.to_owned(),
            (label, host) => format!("{label} on {host}"),
        }
    }
}

/// A host, with the name and the URLs of the etcd member that it has or will get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberHost {
    /// The host's name in the inventory.
    pub host: String,
    /// The name of the etcd member.
    pub member: String,
    pub peer_url: String,
    pub client_url: String,
}

impl MemberHost {
    /// Finds this host's member by its peer URL, which is unique, or else by its name. Returns
    /// `None` if the host has no member.
    pub fn find<'a>(
        &self,
        members: impl IntoIterator<Item = &'a EtcdMember>,
    ) -> Option<&'a EtcdMember> {
        let mut by_name = None;
        for member in members {
            if member.peer_urls.contains(&self.peer_url) {
                return Some(member);
            }
            if member.name == self.member {
                by_name = Some(member);
            }
        }
        by_name
    }
}

/// The source of the new member's certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateSource {
    /// The machine already has usable certificates.
    OnMachine,
    /// The backup set with this name has usable certificates.
    Backup(String),
    /// The etcd CA signs new certificates on this host, which has the CA's key.
    New(String),
    Missing(OperationError),
}

/// The change that a run set out to make. It is stored in the run record, so that a later run
/// recognizes what is already done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipIntent {
    pub node: String,
    pub target: String,
    /// The hexadecimal id of the member to remove, or `None` if it was already gone.
    pub old: Option<String>,
    /// The order in which the run removes the old member and adds the new one.
    pub branch: MembershipOrder,
}

/// The order in which members change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MembershipOrder {
    /// The old member is dead or gone: remove it, then add the new one.
    RemoveFirst,
    /// The old member is healthy and the new one has another address: add, promote, then remove.
    LearnerFirst,
    /// The old member is healthy and has to go first, because the new one needs its address.
    InPlace,
}
