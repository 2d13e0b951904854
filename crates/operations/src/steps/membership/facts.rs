//! What the plan rests on. Plain data, so that every situation can be made in a test.

use crate::engine::StepFailure;
use crate::facts::etcd::inspect_machine::MachineState;
use kopsrun_cluster::{ClusterView, EtcdMember};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Everything that was seen, at one moment.
#[derive(Debug, Clone)]
pub struct MembershipFacts {
    /// The node whose member is replaced.
    pub node: MemberHost,
    /// Where the new member will live: the same node, or the one of `--with`.
    pub target: MemberHost,
    pub view: ClusterView,
    pub hosts: HostsByMember,
    /// Two looks at the cluster, a moment apart, saw the same raft term.
    pub term_stable: bool,
    /// The machine of `target`.
    pub machine: MachineState,
    pub certificates: CertificateSource,
    /// What an interrupted run on the same node had set out to do.
    pub earlier: Option<MembershipIntent>,
    /// What starts etcd on the other hosts. None: it is a static pod.
    pub unit: Option<String>,
}

/// By a member's id, the name in the inventory of the host that it lives on, as far as there is one.
#[derive(Debug, Clone, Default)]
pub struct HostsByMember(pub BTreeMap<u64, String>);

impl HostsByMember {
    /// What commands take: the host's name; the member's own name when no host of the inventory has it.
    pub fn host<'a>(&'a self, member: &'a EtcdMember) -> &'a str {
        self.0
            .get(&member.id)
            .map_or(member.label(), String::as_str)
    }

    /// What people read: the member's name, and its host where that is named otherwise.
    pub fn call(&self, member: &EtcdMember) -> String {
        match (member.label(), self.host(member)) {
            (label, host) if label == host => label.to_owned(),
            (label, host) => format!("{label} on {host}"),
        }
    }
}

/// A host as a place for a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberHost {
    /// Name in the inventory.
    pub host: String,
    /// Name of its member.
    pub member: String,
    pub peer_url: String,
    pub client_url: String,
}

impl MemberHost {
    /// The member that lives here: by its address, which is unique, and otherwise by its name.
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

/// Where the certificates of the new member come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateSource {
    /// They lie on the machine already and fit.
    OnMachine,
    /// A backup set has them, and they fit. The text names the set.
    Backup(String),
    /// The cluster's authority signs new ones; its key lies on this host.
    New(String),
    Missing(StepFailure),
}

/// What a run set out to do, kept in its record so that a later one recognises its own traces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipIntent {
    pub node: String,
    pub target: String,
    /// Id of the member that was to go, in hexadecimal; none when it was gone already.
    pub old: Option<String>,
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
