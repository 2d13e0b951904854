//! From facts to waves of nodes: first what forbids it, then the order. Pure.

use super::{UpgradeOptions, version_skew};
use crate::engine::StepFailure;
use crate::node::disruption_budget::BudgetNode;
use crate::node::rolling;
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;

/// A node as it was seen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedNode {
    /// Its name in Kubernetes.
    pub name: String,
    /// Its name in the inventory; empty: it isn't there, and can't be upgraded.
    pub host: String,
    pub plane: bool,
    /// The version of its API server; none where it has none, or none that answers.
    pub server: Option<EtcdVersion>,
    pub kubelet: EtcdVersion,
    pub zone: String,
    /// It is ready and takes pods.
    pub serves: bool,
    /// The leader of etcd is on it.
    pub leads: bool,
    /// Among those that the person means.
    pub chosen: bool,
    /// Nothing is left to do on it.
    pub done: bool,
}

/// Everything that was seen, at one moment.
#[derive(Debug, Clone, Default)]
pub struct UpgradeFacts {
    pub nodes: Vec<ObservedNode>,
    /// The oldest version among the members of etcd; none where it can't be asked.
    pub etcd: Option<EtcdVersion>,
    /// Who else works on the nodes, a sentence each.
    pub others_at_work: Vec<String>,
}

/// Names of nodes that are worked on together, in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpgradePlan {
    pub notes: Vec<String>,
    pub waves: Vec<Vec<String>>,
}

pub fn plan(
    facts: &UpgradeFacts,
    to: EtcdVersion,
    options: &UpgradeOptions,
) -> Result<UpgradePlan, StepFailure> {
    version_skew::check_skew(to, &facts.nodes, options.back)?;
    let waits = |node: &&ObservedNode| node.chosen && !node.done;
    let mut planes: Vec<&ObservedNode> = facts
        .nodes
        .iter()
        .filter(waits)
        .filter(|n| n.plane)
        .collect();
    // What is broken can't break more; whoever leads etcd is disturbed once, and last.
    planes.sort_by_key(|node| (node.serves, node.leads));
    let mut notes = notes(facts, to, options);
    if !planes.is_empty()
        && !options.back
        && let Some(etcd) = facts.etcd
    {
        notes.extend(version_skew::etcd(to, etcd)?);
    }
    let mut waves: Vec<Vec<String>> = planes.iter().map(|n| vec![n.name.clone()]).collect();
    let workers = facts.nodes.iter().filter(|node| !node.plane);
    let is_tried = workers.clone().any(|node| node.chosen && node.done);
    let workers = rolling::worker_waves(
        workers.map(member).collect(),
        options.rolling.budget,
        is_tried,
    )?;
    match options.back {
        // Kubelets are never newer than their API server.
        true => waves.splice(0..0, workers).for_each(drop),
        false => waves.extend(workers),
    }
    Ok(UpgradePlan { notes, waves })
}

fn member(node: &ObservedNode) -> BudgetNode {
    BudgetNode {
        name: node.name.clone(),
        zone: node.zone.clone(),
        serves: node.serves,
        waits: node.chosen && !node.done,
    }
}

fn notes(facts: &UpgradeFacts, to: EtcdVersion, options: &UpgradeOptions) -> Vec<String> {
    let mut notes = facts.others_at_work.clone();
    let stays = |node: &&ObservedNode| !node.chosen && node.kubelet != to;
    let stay: Vec<String> = facts
        .nodes
        .iter()
        .filter(stays)
        .map(|node| format!("{} (v{})", node.name, node.kubelet))
        .collect();
    if !stay.is_empty() && !options.back {
        notes.push(format!("as they are stay {}", stay.join(", ")));
    }
    let planes = facts.nodes.iter().filter(|node| node.plane);
    if planes.clone().count() == 1 && planes.clone().any(|node| node.chosen && !node.done) {
        notes.push(
            "there is one control plane: its API doesn't answer while it starts anew".to_owned(),
        );
    }
    let workers = facts.nodes.iter().filter(|node| !node.plane).count();
    notes.push(format!(
        "of {workers} workers at most {} are out of service at once{}",
        options.rolling.budget.total.count_out_of(workers),
        options
            .rolling
            .budget
            .zone
            .map_or_else(String::new, |most| format!(", and {most} in a zone"))
    ));
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(minor: u32) -> EtcdVersion {
        EtcdVersion {
            major: 1,
            minor,
            patch: 0,
        }
    }

    /// Three control planes, of which the first has etcd's leader, and four workers.
    fn cluster() -> UpgradeFacts {
        let node = |i: usize| ObservedNode {
            name: format!("node{i}"),
            host: format!("node{i}"),
            plane: i <= 3,
            server: (i <= 3).then(|| version(20)),
            kubelet: version(20),
            serves: true,
            leads: i == 1,
            chosen: true,
            ..ObservedNode::default()
        };
        UpgradeFacts {
            nodes: (1..=7).map(node).collect(),
            etcd: EtcdVersion::parse("3.4.23"),
            others_at_work: Vec::new(),
        }
    }

    fn two_at_once() -> UpgradeOptions {
        let mut options = UpgradeOptions::default();
        options.rolling.budget.total = "2".parse().expect("a budget");
        options
    }

    fn waves(facts: &UpgradeFacts, to: u32, options: &UpgradeOptions) -> Vec<String> {
        let plan = plan(facts, version(to), options).expect("a plan");
        plan.waves.iter().map(|wave| wave.join("+")).collect()
    }

    #[test]
    fn control_planes_one_by_one_then_a_canary_then_the_others() {
        let mut facts = cluster();
        let options = two_at_once();
        let all = ["node2", "node3", "node1", "node4", "node5+node6", "node7"];
        assert_eq!(waves(&facts, 21, &options), all);
        // Broken ones first, and without a second canary when it goes on.
        facts.nodes[2].serves = false;
        (facts.nodes[3].done, facts.nodes[3].kubelet) = (true, version(21));
        let all = ["node3", "node2", "node1", "node5+node6", "node7"];
        assert_eq!(waves(&facts, 21, &options), all);
        for node in &mut facts.nodes {
            node.done = true;
        }
        assert!(waves(&facts, 21, &options).is_empty());
    }

    #[test]
    fn back_goes_the_other_way_round() {
        let mut facts = cluster();
        for node in &mut facts.nodes {
            (node.kubelet, node.chosen) = (version(20), false);
        }
        for i in [0, 3] {
            facts.nodes[i].chosen = true;
            facts.nodes[i].kubelet = version(21);
        }
        facts.nodes[0].server = Some(version(21));
        let options = UpgradeOptions {
            back: true,
            ..UpgradeOptions::default()
        };
        assert_eq!(waves(&facts, 20, &options), ["node4", "node1"]);
    }

    #[test]
    fn a_limit_leaves_the_gates_of_the_whole_cluster() {
        let mut facts = cluster();
        for node in &mut facts.nodes {
            node.chosen = node.name == "node4";
        }
        let options = UpgradeOptions::default();
        let why = plan(&facts, version(21), &options).expect_err("planes first");
        assert!(why.message.contains("API server of node1"), "{why}");
        // Another worker that is out uses up the budget, although nobody means it.
        facts.nodes[5].serves = false;
        let why = plan(&facts, version(20), &options).expect_err("no budget");
        assert!(why.message.contains("node6"), "{why}");
    }
}
