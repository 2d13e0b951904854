//! Evaluates the node selectors of pods and volumes
//! (<https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/>).

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement};
use kopsrun_cluster::kube::{Node, labels};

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
