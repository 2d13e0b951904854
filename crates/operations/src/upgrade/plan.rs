//! Turns facts into waves of nodes: checks what forbids the upgrade, then orders the nodes. No I/O.

use super::{UpgradeOptions, route, version_skew};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::node::disruption_budget::BudgetNode;
use kopsrun_state::PlanResult;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanImpact};
use kopsrun_steps::rolling;
use std::collections::BTreeSet;

/// The observed state of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedNode {
    /// The name of the node in Kubernetes.
    pub name: String,
    /// The name in the inventory. Empty if the node is not listed there: it can't be upgraded.
    pub host: String,
    pub is_control_plane: bool,
    /// The version of the node's API server, or `None` on a worker. If the API server doesn't
    /// answer, this is the version of the kubelet.
    pub server: Option<ReleaseVersion>,
    /// True if `server` is only the kubelet's version.
    pub is_server_assumed: bool,
    pub kubelet: ReleaseVersion,
    pub zone: String,
    /// True if the node is Ready and accepts pods.
    pub serves: bool,
    /// True if the etcd leader runs on the node.
    pub leads: bool,
    /// True if the operator selected the node.
    pub chosen: bool,
    /// True if the node is Ready, no run has left it half-way, and its API server, if any, answers.
    pub fit: bool,
}

impl ObservedNode {
    /// Returns true if the node is selected and is not yet healthy with `version`.
    pub(super) fn waits_for(&self, version: ReleaseVersion) -> bool {
        let has_it = self.kubelet == version && self.server.is_none_or(|own| own == version);
        self.chosen && !(has_it && self.fit)
    }
}

/// The observed state of the cluster, from which the upgrade is planned.
#[derive(Debug, Clone, Default)]
pub struct UpgradeFacts {
    pub nodes: Vec<ObservedNode>,
    /// The oldest version among the etcd members, or `None` if etcd can't be queried.
    pub etcd: Option<ReleaseVersion>,
    /// True if kubeadm upgrades a control plane that is so old that it has stricter rules of skew.
    pub has_old_kubeadm: bool,
    /// True if an earlier run has left a node half-way, still cordoned.
    pub is_begun: bool,
    /// Other maintenance that is under way on the nodes, one sentence each.
    pub others_at_work: Vec<String>,
    /// The control-plane host with which the installer must begin, if it has such a rule.
    pub first_host: Option<String>,
}

/// The plan for one version on the upgrade path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VersionPlan {
    pub version: ReleaseVersion,
    /// Groups of nodes that are upgraded together, in order, each node in its state before that.
    pub waves: Vec<Vec<ObservedNode>>,
    /// Selected workers that skip this version.
    pub skipping: Vec<ObservedNode>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpgradePlan {
    pub notes: Vec<String>,
    /// The versions on the upgrade path. The last one is the target.
    pub versions: Vec<VersionPlan>,
}

impl UpgradePlan {
    /// Returns each node that the plan changes, once, in its current state.
    pub(super) fn nodes(&self) -> Vec<&ObservedNode> {
        let all = self
            .versions
            .iter()
            .flat_map(|one| one.waves.iter().flatten());
        let mut seen = BTreeSet::new();
        all.filter(|node| seen.insert(&node.name)).collect()
    }
}

/// Plans the upgrade to `to`. Each version is checked against the state in which the previous
/// version leaves the cluster.
pub fn plan(
    facts: &UpgradeFacts,
    to: ReleaseVersion,
    options: &UpgradeOptions,
) -> Result<UpgradePlan, OperationError> {
    let route = route::route(&facts.nodes, to, &options.via)?;

    let mut nodes = facts.nodes.clone();
    let mut versions = Vec::new();
    for (index, &version) in route.iter().enumerate() {
        let mut meant = nodes.clone();
        let mut skipping = Vec::new();
        let next = route.get(index + 1);
        for node in meant.iter_mut().filter(|node| node.chosen) {
            node.chosen = next.is_none_or(|next| {
                route::stops_at(node, &nodes, version, *next)
                    || facts.has_old_kubeadm
                        && version_skew::is_too_old_for_kubeadm(node.kubelet, *next)
            });
            if !node.chosen && node.kubelet.minor < version.minor {
                skipping.push(node.clone());
            }
        }

        version_skew::check_skew(version, &meant, options.back)?;
        if facts.has_old_kubeadm && !options.back && changes_control_plane(&meant, version) {
            version_skew::check_kubeadm_skew(version, &meant)?;
        }
        let waves = waves(&meant, version, facts.first_host.as_deref(), options)?;

        for (node, _) in nodes
            .iter_mut()
            .zip(&meant)
            .filter(|(_, meant)| meant.waits_for(version))
        {
            node.kubelet = version;
            node.server = node.server.map(|_| version);
            node.fit = true;
            node.serves = true;
        }
        versions.push(VersionPlan {
            version,
            waves,
            skipping,
        });
    }

    let notes = notes(facts, to, options);
    Ok(UpgradePlan { notes, versions })
}

/// Checks that the API servers of `to` work with etcd. Returns a note if they come with a newer one.
/// It is no part of [`plan`], so that one refusal can name etcd together with the other obstacles.
pub(super) fn check_etcd_version(
    facts: &UpgradeFacts,
    to: ReleaseVersion,
    options: &UpgradeOptions,
) -> PlanResult<Option<String>> {
    match facts.etcd {
        Some(etcd) if !options.back && changes_control_plane(&facts.nodes, to) => {
            Ok(version_skew::etcd(to, etcd)?)
        }
        _ => Ok(None),
    }
}

/// Returns true if a selected control-plane node is not yet healthy with `version`.
fn changes_control_plane(nodes: &[ObservedNode], version: ReleaseVersion) -> bool {
    nodes
        .iter()
        .any(|node| node.is_control_plane && node.waits_for(version))
}

fn waves(
    nodes: &[ObservedNode],
    to: ReleaseVersion,
    first_host: Option<&str>,
    options: &UpgradeOptions,
) -> Result<Vec<Vec<ObservedNode>>, OperationError> {
    let (control_plane_hosts, workers): (Vec<_>, Vec<_>) =
        nodes.iter().partition(|node| node.is_control_plane);
    let mut control_plane_hosts: Vec<_> = control_plane_hosts
        .into_iter()
        .filter(|node| node.waits_for(to))
        .collect();
    // After the installer's choice come the nodes that are out of service: they can't get worse. The
    // etcd leader goes last, so that the leader changes only once.
    control_plane_hosts
        .sort_by_key(|node| (first_host != Some(&node.host), node.serves, node.leads));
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
        // A kubelet must never be newer than its API server.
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

    let control_plane_hosts = facts.nodes.iter().filter(|node| node.is_control_plane);
    if control_plane_hosts.count() == 1 && changes_control_plane(&facts.nodes, to) {
        notes.push(
            PlanImpact::Downtime
                .describe("the API is down while the only control-plane node restarts"),
        );
    }

    let workers = facts
        .nodes
        .iter()
        .filter(|node| !node.is_control_plane)
        .count();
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
