//! Finds the differences between the cluster and the inventory. No I/O.
//!
//! A failure doesn't count as a difference: `recover`, `replace-node` and `heal` deal with
//! failures.

use super::facts::{
    ComparedNode, DeclaredHost, DriftFacts, MachineFinding, MemberStanding, NodeHolder, SurplusHost,
};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::configuration::group_by_text;
use kopsrun_step_engine::groups::CONTROL_PLANE;
use kopsrun_step_engine::groups::ETCD;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DifferenceKind {
    Configure,
    Create,
    Encrypt,
    Endpoint,
    Join,
    /// A difference that is only reported: a manual edit, or a setting that another tool writes.
    Manual,
    Relabel,
    Remove,
    Renew,
    Upgrade,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HostDifference {
    pub host: String,
    pub kind: DifferenceKind,
    /// The description of the difference, without the host's name.
    pub text: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ClusterDrift {
    pub differences: Vec<HostDifference>,
    /// Problems that keep `apply` from changing anything. Each message says what to do.
    pub problems: Vec<OperatorHint>,
    pub notes: Vec<String>,
}

pub(super) fn compare(facts: &DriftFacts) -> ClusterDrift {
    let mut drift = ClusterDrift::default();
    for host in &facts.hosts {
        match find_problem(host, facts.version) {
            Some(problem) => drift.problems.push(problem),
            None => drift.compare_host(host, facts.version),
        }
    }

    for host in &facts.surplus {
        let is_misnamed = |other: &DeclaredHost| matches!(&other.machine, MachineFinding::RunsNode(node) if *node == host.name);
        if !facts.hosts.iter().any(is_misnamed) {
            drift.add(&host.name, DifferenceKind::Remove, describe_surplus(host));
        }
    }

    drift
        .differences
        .extend(facts.settings.differences.iter().cloned());
    drift
        .problems
        .extend(facts.settings.problems.iter().map(OperatorHint::from));
    drift.notes.extend(facts.settings.notes.iter().cloned());
    if facts.version.is_none() {
        let note = "the inventory has no `kube_version`, so versions are not compared";
        drift.notes.push(note.to_owned());
    }

    drift.differences.sort_by_key(|difference| difference.kind);
    drift
}

/// Returns the problem of this host that keeps `apply` from running, or `None` if it has none.
fn find_problem(host: &DeclaredHost, version: Option<ReleaseVersion>) -> Option<OperatorHint> {
    let name = &host.name;
    match &host.machine {
        MachineFinding::Reachable => {}
        MachineFinding::Unreachable(why) => {
            return Some(format!(
                "{name} is unreachable ({why}); repair it, or leave it out with '!{name}' in --limit"
            ).into());
        }
        MachineFinding::Replaced => {
            return Some(
                suggest_command(
                    format!(
                        "the node {name} was registered by another machine; if that one is gone"
                    ),
                    "kopsrun replace-node",
                )
                .value(&name),
            );
        }
        MachineFinding::RunsNode(node) => {
            return Some(format!(
                "the machine of {name} runs the node {node}; give the host that name, or set its `ip` to the node's address"
            ).into());
        }
    }

    if host.member.is_some() && !host.wants_member {
        return Some(
            format!(
                "{name} is an etcd member, but is not in the group '{ETCD}'; add it to that group"
            )
            .into(),
        );
    }

    let node = host.node.as_ref()?;
    let group = CONTROL_PLANE[0];
    if node.is_control_plane && !host.wants_control_plane {
        return Some(format!(
            "{name} is a control-plane node, but is not in the group '{group}'; to change its role, remove it first"
        ).into());
    }
    // A node that is joining has no role yet.
    if host.wants_control_plane
        && !node.is_control_plane
        && node.holder.is_none()
        && !host.has_open_join
    {
        return Some(format!(
            "{name} is in the group '{group}', but no API server answers there; if it is a worker node, remove it before it changes its role"
        ).into());
    }

    match (&node.holder, version) {
        (_, Some(version)) if node.kubelet > version => Some(format!(
            "{name} runs v{}, and a downgrade to v{version} is refused; correct `kube_version` in the inventory",
            node.kubelet
        ).into()),
        (Some(NodeHolder::Other(run)), _) => Some(suggest_command(format!("{name} is cordoned by another operation; to keep the node as it is"), "kopsrun node uncordon").value(&name).followed_by(suggest_command("to finish that operation", "kopsrun resume").value(&run))),
        (Some(NodeHolder::Upgrade), None) => Some(format!(
            "the upgrade of {name} is not finished; set `kube_version` in the inventory"
        ).into()),
        _ => None,
    }
}

fn describe_surplus(host: &SurplusHost) -> String {
    let what = match (&host.machine_id, host.is_control_plane, host.member_id) {
        (None, false, Some(_)) => "an etcd member",
        (_, true, Some(_)) => "a control-plane node and etcd member",
        (_, true, None) => "a control-plane node",
        (_, false, Some(_)) => "a worker node and etcd member",
        (_, false, None) => "a worker node",
    };
    format!("{what} that the inventory's groups don't have")
}

/// Describes why the host has to join, or returns `None` if it has all the roles of its groups.
fn describe_join(host: &DeclaredHost, is_outdated: bool) -> Option<&'static str> {
    let holder = host.node.as_ref().and_then(|node| node.holder.as_ref());
    let lacks_member = host.wants_member && host.member.is_none();
    let lacks_node = host.wants_node && host.node.is_none();
    // An outdated node needs no join for this: an upgrade uncordons it, whichever run cordoned it.
    let is_half_way = host.has_open_join
        || host.member == Some(MemberStanding::Learner)
        || holder == Some(&NodeHolder::Join)
        || holder == Some(&NodeHolder::Unknown) && !is_outdated;
    match (lacks_node, lacks_member) {
        (true, true) => Some("not a node and not an etcd member yet"),
        (true, false) => Some("not a node yet"),
        (false, true) => Some("not an etcd member yet"),
        (false, false) => is_half_way.then_some("an earlier run has left it half-way"),
    }
}

impl ClusterDrift {
    pub(super) fn without_cluster(hosts: Vec<String>) -> Self {
        let mut drift = Self::default();
        for host in hosts {
            drift.add(&host, DifferenceKind::Create, "no complete cluster yet");
        }
        drift
    }

    fn add(&mut self, host: &str, kind: DifferenceKind, text: impl Into<String>) {
        self.differences.push(HostDifference {
            host: host.to_owned(),
            kind,
            text: text.into(),
        });
    }

    fn compare_host(&mut self, host: &DeclaredHost, version: Option<ReleaseVersion>) {
        let name = &host.name;
        let is_outdated =
            |node: &ComparedNode| version.is_some_and(|version| node.kubelet < version);
        let join = describe_join(host, host.node.as_ref().is_some_and(is_outdated));
        if let Some(text) = join {
            self.add(name, DifferenceKind::Join, text);
        }
        if host.has_expiring_certificates {
            self.add(name, DifferenceKind::Renew, "certificates expire soon");
        }
        if host.member == Some(MemberStanding::Dead) {
            let note = format!("the etcd member of {name} is unhealthy; see why: kopsrun doctor");
            self.notes.push(note);
        }

        let Some(node) = &host.node else { return };
        if !node.is_ready && join.is_none() {
            self.notes
                .push(format!("{name} is NotReady; see why: kopsrun doctor"));
        }
        // Only a note: many inventories list tainted control-plane nodes in `kube_node`, and nobody
        // expects pods on them after an `apply`.
        if node.refuses_pods {
            self.notes.push(format!(
                "{name} is in the group 'kube_node', but takes no ordinary pods; to allow them: kopsrun node taint {name} node-role.kubernetes.io/control-plane-"
            ));
        }

        if node.holder == Some(NodeHolder::Configure) {
            self.add(
                name,
                DifferenceKind::Configure,
                "still cordoned for a change of its settings",
            );
        }
        if !node.marks.is_empty() {
            self.add(name, DifferenceKind::Relabel, node.marks.to_string());
        }
        if let Some(version) = version
            && is_outdated(node)
        {
            let text = format!("v{} instead of v{version}", node.kubelet);
            self.add(name, DifferenceKind::Upgrade, text);
        } else if node.holder == Some(NodeHolder::Upgrade) {
            self.add(name, DifferenceKind::Upgrade, "the upgrade is not finished");
        }
    }

    pub(super) fn hosts_with(&self, kind: DifferenceKind) -> Vec<String> {
        let of_kind = self
            .differences
            .iter()
            .filter(|difference| difference.kind == kind);
        of_kind.map(|difference| difference.host.clone()).collect()
    }

    /// Returns one line for each distinct difference, with all hosts that have it.
    pub fn describe_differences(&self) -> Vec<String> {
        group_by_text(
            self.differences
                .iter()
                .map(|difference| (&*difference.host, difference.text.clone())),
        )
    }
}
