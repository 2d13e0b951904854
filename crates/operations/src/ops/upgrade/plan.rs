//! From facts to waves of nodes: first what forbids it, then the order. Pure.

use super::{UpgradeOptions, route, version_skew};
use crate::engine::StepFailure;
use crate::facts::node::disruption_budget::BudgetNode;
use crate::steps::rolling;
use crate::wording::list_some;
use kopsrun_cluster::ReleaseVersion;
use std::collections::BTreeSet;

/// A node as it was seen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedNode {
    /// Its name in Kubernetes.
    pub name: String,
    /// Its name in the inventory; empty: it isn't there, and can't be upgraded.
    pub host: String,
    pub plane: bool,
    /// The version of its API server; none where it has none, or none that answers.
    pub server: Option<ReleaseVersion>,
    pub kubelet: ReleaseVersion,
    pub zone: String,
    /// It is ready and takes pods.
    pub serves: bool,
    /// The leader of etcd is on it.
    pub leads: bool,
    /// Among those that the person means.
    pub chosen: bool,
    /// It is ready, no run holds it, and its API server answers if it has one.
    pub fit: bool,
}

impl ObservedNode {
    /// It is meant, and something is left to do until it runs `version`.
    fn waits_for(&self, version: ReleaseVersion) -> bool {
        let has_it = self.kubelet == version && self.server.is_none_or(|own| own == version);
        self.chosen && !(has_it && self.fit)
    }
}

/// Everything that was seen, at one moment.
#[derive(Debug, Clone, Default)]
pub struct UpgradeFacts {
    pub nodes: Vec<ObservedNode>,
    /// The oldest version among the members of etcd; none where it can't be asked.
    pub etcd: Option<ReleaseVersion>,
    /// A run holds a node.
    pub is_begun: bool,
    /// Who else works on the nodes, a sentence each.
    pub others_at_work: Vec<String>,
}

/// One version on the way.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VersionPlan {
    pub version: ReleaseVersion,
    /// Nodes that are worked on together, in their order, as they will be before.
    pub waves: Vec<Vec<ObservedNode>>,
    /// Workers that are meant, and leave this version out.
    pub skipping: Vec<ObservedNode>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpgradePlan {
    pub notes: Vec<String>,
    /// The last one is the goal.
    pub versions: Vec<VersionPlan>,
}

impl UpgradePlan {
    /// Each that is worked on, once, as it is now.
    pub(super) fn nodes(&self) -> Vec<&ObservedNode> {
        let all = self
            .versions
            .iter()
            .flat_map(|one| one.waves.iter().flatten());
        let mut seen = BTreeSet::new();
        all.filter(|node| seen.insert(&node.name)).collect()
    }
}

/// Each version is judged by the cluster as the one before leaves it.
pub fn plan(
    facts: &UpgradeFacts,
    to: ReleaseVersion,
    options: &UpgradeOptions,
) -> Result<UpgradePlan, StepFailure> {
    let route = route::route(&facts.nodes, to, &options.via)?;
    let (mut nodes, mut versions) = (facts.nodes.clone(), Vec::new());
    for (index, &version) in route.iter().enumerate() {
        let (mut meant, mut skipping) = (nodes.clone(), Vec::new());
        let next = route.get(index + 1);
        for node in meant.iter_mut().filter(|node| node.chosen) {
            node.chosen = next.is_none_or(|next| route::stops_at(node, &nodes, version, *next));
            if !node.chosen && node.kubelet.minor < version.minor {
                skipping.push(node.clone());
            }
        }
        version_skew::check_skew(version, &meant, options.back)?;
        let waves = waves(&meant, version, options)?;
        for (node, _) in nodes
            .iter_mut()
            .zip(&meant)
            .filter(|(_, meant)| meant.waits_for(version))
        {
            (node.kubelet, node.server) = (version, node.server.map(|_| version));
            (node.fit, node.serves) = (true, true);
        }
        versions.push(VersionPlan {
            version,
            waves,
            skipping,
        });
    }
    let mut notes = notes(facts, to, options);
    if !options.back
        && facts
            .nodes
            .iter()
            .any(|node| node.plane && node.waits_for(to))
        && let Some(etcd) = facts.etcd
    {
        notes.extend(version_skew::etcd(to, etcd)?);
    }
    let waves = versions.iter().map(|one| one.waves.len()).sum();
    notes.extend(options.rolling.estimate_time(waves));
    Ok(UpgradePlan { notes, versions })
}

fn waves(
    nodes: &[ObservedNode],
    to: ReleaseVersion,
    options: &UpgradeOptions,
) -> Result<Vec<Vec<ObservedNode>>, StepFailure> {
    let (control_plane_hosts, workers): (Vec<_>, Vec<_>) =
        nodes.iter().partition(|node| node.plane);
    let mut control_plane_hosts: Vec<_> = control_plane_hosts
        .into_iter()
        .filter(|node| node.waits_for(to))
        .collect();
    // What is broken can't break more; whoever leads etcd is disturbed once, and last.
    control_plane_hosts.sort_by_key(|node| (node.serves, node.leads));
    let control_plane_hosts = control_plane_hosts
        .into_iter()
        .map(|node| vec![node.clone()]);
    let is_tried = workers
        .iter()
        .any(|node| node.chosen && !node.waits_for(to));
    let members = workers.iter().map(|node| BudgetNode {
        name: node.name.clone(),
        zone: node.zone.clone(),
        serves: node.serves,
        waits: node.waits_for(to),
    });
    let names = rolling::worker_waves(members.collect(), options.rolling.budget, is_tried)?;
    let workers = names.iter().map(|wave| {
        let wave = nodes.iter().filter(|node| wave.contains(&node.name));
        wave.cloned().collect()
    });
    Ok(if options.back {
        // Kubelets are never newer than their API server.
        workers.chain(control_plane_hosts).collect()
    } else {
        control_plane_hosts.chain(workers).collect()
    })
}

fn notes(facts: &UpgradeFacts, to: ReleaseVersion, options: &UpgradeOptions) -> Vec<String> {
    let mut notes = facts.others_at_work.clone();
    let stays = |node: &&ObservedNode| !node.chosen && node.kubelet != to;
    let stay: Vec<String> = facts
        .nodes
        .iter()
        .filter(stays)
        .map(|node| format!("{} (v{})", node.name, node.kubelet))
        .collect();
    if !stay.is_empty() && !options.back {
        notes.push(format!("not upgraded: {}", list_some(&stay)));
    }
    let control_plane_hosts = facts.nodes.iter().filter(|node| node.plane);
    if control_plane_hosts.clone().count() == 1
        && control_plane_hosts.clone().any(|node| node.waits_for(to))
    {
        notes.push(
            "the cluster has only one control-plane node: the API is down while it restarts"
                .to_owned(),
        );
    }
    let workers = facts.nodes.iter().filter(|node| !node.plane).count();
    notes.push(format!(
        "at most {} of {workers} worker nodes are unavailable at a time{}",
        options.rolling.budget.total.count_out_of(workers),
        options
            .rolling
            .budget
            .zone
            .map_or_else(String::new, |most| format!(", and at most {most} per zone"))
    ));
    notes
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
