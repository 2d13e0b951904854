//! Evaluates the node selectors of pods and volumes
//! (<https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/>).

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement};
use kopsrun_cluster::kube::{Node, labels};
use std::collections::{BTreeMap, BTreeSet};

pub const HOSTNAME: &str = "kubernetes.io/hostname";

pub(crate) fn label_of<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    labels(node)
        .use_for_this_node_only()
        .get(key)
        .map(String::as_str)
}

/// Returns whether the node meets all requirements of at least one term. An empty term matches no
/// node.
pub(crate) fn selects_node(selector: &NodeSelector, node: &Node) -> bool {
    selector.node_selector_terms.iter().any(|term| {
        let labels = term.match_expressions.iter().flatten();
        let labels = labels
            .map(|requirement| meets_requirement(requirement, label_of(node, &requirement.key)));
        // `metadata.name` is the only field that a selector can match.
        let fields = term.match_fields.iter().flatten();
        let fields =
            fields.map(|requirement| meets_requirement(requirement, node.metadata.name.as_deref()));
        labels.chain(fields).reduce(|all, is_met| all && is_met) == Some(true)
    })
}

/// The nodes by their labels, so that thousands of selectors needn't try each node.
pub(crate) struct NodeIndex<'a> {
    nodes: &'a [Node],
    /// All positions in `nodes`.
    all: Vec<usize>,
    /// The positions in `nodes`, by the key and the value of a label.
    by_label: BTreeMap<(&'a str, &'a str), Vec<usize>>,
}

impl<'a> NodeIndex<'a> {
    pub(crate) fn new(nodes: &'a [Node]) -> Self {
        let mut by_label = BTreeMap::<_, Vec<usize>>::new();
        for (position, node) in nodes.iter().enumerate() {
            for (key, value) in labels(node).use_for_this_node_only() {
                let label = (key.as_str(), value.as_str());
                by_label.entry(label).or_default().push(position);
            }
        }
        Self {
            nodes,
            all: (0..nodes.len()).collect(),
            by_label,
        }
    }

    /// Returns lists of positions. Each node that the selector selects is in at least one.
    fn list_candidates<'s>(&'s self, selector: &'s NodeSelector) -> Vec<&'s [usize]> {
        let mut candidates = Vec::new();
        for term in &selector.node_selector_terms {
            let mut requirements = term.match_expressions.iter().flatten();
            let Some(listed) = requirements.find(|one| one.operator == "In") else {
                return vec![&self.all];
            };
            for value in listed.values.iter().flatten() {
                let found = self.by_label.get(&(listed.key.as_str(), value.as_str()));
                candidates.extend(found.map(Vec::as_slice));
            }
        }
        candidates
    }

    /// Returns the nodes for which [`selects_node`] is true.
    pub(crate) fn list_selected(&self, selector: &NodeSelector) -> Vec<&'a Node> {
        let positions: BTreeSet<_> = self
            .list_candidates(selector)
            .into_iter()
            .flatten()
            .collect();
        let candidates = positions.into_iter().map(|position| &self.nodes[*position]);
        candidates
            .filter(|node| selects_node(selector, node))
            .collect()
    }

    /// Returns true if [`selects_node`] is true for some node.
    pub(crate) fn selects_any(&self, selector: &NodeSelector) -> bool {
        let mut positions = self.list_candidates(selector).into_iter().flatten();
        positions.any(|position| selects_node(selector, &self.nodes[*position]))
    }
}

fn meets_requirement(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let is_listed = values.iter().any(|listed| Some(listed.as_str()) == value);
    let numbers = || {
        Some((
            value?.parse::<i64>().ok()?,
            values.first()?.parse::<i64>().ok()?,
        ))
    };
    match requirement.operator.as_str() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers().is_some_and(|(own, limit)| own > limit),
        "Lt" => numbers().is_some_and(|(own, limit)| own < limit),
        _ => false,
    }
}
