//! The labels and taints that people have put on a node, and that its replacement gets again.

use crate::maintenance_cordon;
use crate::taints::retaint;
use crate::waiting_taint::WAITING_TAINT;
use kopsrun_cluster::kube::{KubeClient, Node, NodeTaint, labels, taints};
use kopsrun_facts::node::field_writers::{FieldWriter, find_writer};
use kopsrun_facts::node::{self, parse_labels};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{groups, variables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Prefixes of the labels that each kubelet sets by itself.
const OWN_LABELS: &[&str] = &[
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/",
];
/// Prefixes of the taints that Kubernetes controllers and rollouts set and remove.
const OWN_TAINTS: &[&str] = &[
    WAITING_TAINT,
    "node.kubernetes.io/",
    "node.cloudprovider.kubernetes.io/",
    "node.cilium.io/",
    "ToBeDeletedByClusterAutoscaler",
    "DeletionCandidateOfClusterAutoscaler",
];
/// The prefix of the labels that name a node's role.
pub const ROLE: &str = "node-role.kubernetes.io/";
/// The role of the control plane, and its name before Kubernetes 1.24.
const CONTROL_PLANE_ROLES: [&str; 2] = [
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
];
/// The names that installers give to the role of an ordinary worker.
const WORKER: [&str; 2] = ["worker", "node"];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMarks {
    pub labels: BTreeMap<String, String>,
    pub taints: Vec<NodeTaint>,
}

pub fn is_temporary(taint: &NodeTaint) -> bool {
    OWN_TAINTS.iter().any(|own| taint.key.starts_with(own))
}

pub fn is_control_plane_taint(taint: &NodeTaint) -> bool {
    CONTROL_PLANE_ROLES.contains(&taint.key.as_str()) && taint.effect == "NoSchedule"
}

impl NodeMarks {
    /// Returns the node's labels and taints, without those of the kubelet and of maintenance, and
    /// without temporary taints.
    pub(crate) fn from_node(node: &Node) -> Self {
        let labels = labels(node).use_for_this_node_only().iter();
        let own = |(key, value): (&str, &str)| {
            OWN_LABELS.iter().any(|own| key.starts_with(own))
                || maintenance_cordon::is_maintenance_label(key, value)
        };
        let mut taints = taints(node);
        taints.retain(|taint| !is_temporary(taint));
        Self {
            labels: labels
                .filter(|(key, value)| !own((key, value)))
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect(),
            taints,
        }
    }

    /// Returns what a new node of the same role gets: the role labels, and the taint that keeps
    /// pods off control-plane nodes. A special role, such as `ingress`, must come from the inventory.
    pub(crate) fn role_of(node: &Node) -> Self {
        let mut marks = Self::from_node(node);
        let is_general = |key: &str| {
            CONTROL_PLANE_ROLES.contains(&key)
                || key
                    .strip_prefix(ROLE)
                    .is_some_and(|role| WORKER.contains(&role))
        };
        marks.labels.retain(|key, _| is_general(key));
        marks
            .taints
            .retain(|taint| CONTROL_PLANE_ROLES.contains(&taint.key.as_str()));
        marks
    }

    /// Returns the role label and the taint that other control-plane nodes have, and that the node
    /// of the control-plane `host` lacks. A host without a node lacks both.
    pub fn find_missing_role(site: &ClusterSite, nodes: &[Node], host: &str) -> Self {
        let workers = groups::workers(site);
        let works = |name: &str| workers.iter().any(|worker| worker == name);
        let mut missing = Self::default();
        for peer in groups::control_plane_hosts(site) {
            let Some(mut role) = node::find(site, nodes, &peer).map(Self::role_of) else {
                continue;
            };
            role.labels
                .retain(|key, _| node::is_control_plane_role(key));
            if missing.labels.is_empty() {
                missing.labels = role.labels;
            }
            // A host that is also a worker is meant to take pods, unless such peers have the taint.
            if missing.taints.is_empty() && (works(&peer) || !works(host)) {
                missing.taints = role.taints;
            }
        }

        if let Some(own) = node::find(site, nodes, host) {
            if node::has_control_plane_label(own) {
                missing.labels.clear();
            }
            if !Self::role_of(own).taints.is_empty() {
                missing.taints.clear();
            }
        }
        missing
    }

    /// Adapts the marks to the new node's own groups, which may differ from the template's.
    /// `works` is true if the new node is a worker, and `peer_works` if the template is one.
    pub(crate) fn for_role(
        mut self,
        is_control_plane: bool,
        works: bool,
        peer_works: bool,
    ) -> Self {
        let belongs_to_control_plane = |key: &str| CONTROL_PLANE_ROLES.contains(&key);
        if !is_control_plane {
            self.labels.retain(|key, _| !belongs_to_control_plane(key));
        }
        if !is_control_plane || works {
            self.taints
                .retain(|taint| !belongs_to_control_plane(&taint.key));
        } else if peer_works
            && !self
                .taints
                .iter()
                .any(|taint| belongs_to_control_plane(&taint.key))
        {
            // As with kubespray, a node that isn't in kube_node takes no pods.
            self.taints.push(NodeTaint {
                key: CONTROL_PLANE_ROLES[0].to_owned(),
                value: String::new(),
                effect: "NoSchedule".to_owned(),
            });
        }
        self
    }

    /// Adds the host's `node_labels` and `node_taints` from the inventory, as kubespray does.
    pub fn with_inventory(
        mut self,
        site: &ClusterSite,
        host: &str,
    ) -> Result<Self, OperationError> {
        if let Some(serde_json::Value::Object(labels)) =
            site.variable(host, variables::NODE_LABELS)?
        {
            for (key, value) in labels {
                let value = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                self.labels.insert(key, value);
            }
        }
        if let Some(serde_json::Value::Array(more)) = site.variable(host, variables::NODE_TAINTS)? {
            let more = more
                .iter()
                .filter_map(|taint| taint.as_str().map(str::to_owned));
            self.taints = parse_labels::taints(&self.taints, &more.collect::<Vec<_>>())?;
        }

        let taints = self.taints.iter().map(|taint| (&taint.key, &taint.value));
        let mut all = self.labels.iter().chain(taints);
        if let Some((key, value)) = all.find(|(key, value)| !parse_labels::is_valid(key, value)) {
            return Err(OperationError::new(format!("{host}: '{key}={value}' in `node_labels` or `node_taints` is not valid"))
                .hint("a name or value has at most 63 letters, digits, '-', '_' and '.', and begins and ends with a letter or digit")
                .hint("a name may have a prefix such as example.org/"));
        }
        Ok(self)
    }

    /// Returns the labels and taints that the node lacks, or `None` if it has them all.
    fn missing_on(&self, node: &Node) -> Option<Self> {
        let present = Self::from_node(node);
        let mut lacks = self.clone();
        // Skip a label that a controller writes: it would restore its own value again and again.
        lacks.labels.retain(|key, value| {
            present.labels.get(key) != Some(value)
                && find_writer(node, "labels", key) != FieldWriter::Controller
        });
        // The inventory may list a taint that a controller removes.
        let is_missing =
            |taint: &NodeTaint| !is_temporary(taint) && !present.taints.contains(taint);
        lacks.taints.retain(is_missing);
        (!lacks.labels.is_empty() || !lacks.taints.is_empty()).then_some(lacks)
    }

    /// Lists the labels and taints that the node lacks. Returns `None` if it has them all.
    pub(crate) fn describe_missing(&self, node: &Node) -> Option<String> {
        let lacks = self.missing_on(node)?;
        let labels = lacks
            .labels
            .iter()
            .map(|(key, value)| format!("{key}={value}"));
        let all: Vec<String> = labels
            .chain(lacks.taints.iter().map(ToString::to_string))
            .collect();
        Some(all.join(", "))
    }

    pub(crate) fn are_on(&self, node: &Node) -> bool {
        self.missing_on(node).is_none()
    }

    pub async fn put_on(&self, kube: &KubeClient, name: &str) -> Result<(), OperationError> {
        let gone = || OperationError::new(format!("the node {name} no longer exists"));
        let node = kube.node(name).await?.ok_or_else(gone)?;
        let Some(lacks) = self.missing_on(&node) else {
            return Ok(());
        };

        // Set the taints first, so that no pod is scheduled on the node meanwhile.
        if !lacks.taints.is_empty() {
            let change = |now: &[NodeTaint]| {
                let same =
                    |a: &NodeTaint, b: &NodeTaint| (&a.key, &a.effect) == (&b.key, &b.effect);
                let stays = |old: &&NodeTaint| !lacks.taints.iter().any(|new| same(new, old));
                let mut all: Vec<NodeTaint> = now.iter().filter(stays).cloned().collect();
                all.extend(lacks.taints.iter().cloned());
                Ok(all)
            };
            retaint(kube, name, change).await?;
        }

        let labels = lacks
            .labels
            .into_iter()
            .map(|(key, value)| (key, Some(value)));
        Ok(kube.label(name, &labels.collect()).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    #[test]
    fn only_what_people_put_there_comes_back() {
        let node: Node = serde_json::from_value(json!({
            "metadata": { "name": "a", "labels": {
                "kubernetes.io/hostname": "a", "disk": "ssd", "node-role.kubernetes.io/ingress": "", "node-role.kubernetes.io/control-plane": "",
                "node.kubernetes.io/exclude-from-external-load-balancers": "kopsrun",
            } },
            "spec": { "taints": [
                { "key": "node.kubernetes.io/unreachable", "effect": "NoExecute" },
                { "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" },
                { "key": "node.cloudprovider.kubernetes.io/shutdown", "effect": "NoSchedule" },
                { "key": "gpu", "value": "1", "effect": "NoSchedule" },
                { "key": "node-role.kubernetes.io/ingress", "value": "1", "effect": "NoSchedule" },
            ] },
        }))
        .expect("a node");

        let marks = NodeMarks::from_node(&node);
        assert_eq!(marks.labels.len(), 3);
        assert_eq!(marks.taints.len(), 3);
        assert!(marks.are_on(&node));
        let listed = NodeMarks {
            taints: taints(&node),
            ..NodeMarks::default()
        };
        assert!(listed.are_on(&node));

        let role = NodeMarks::role_of(&node);
        assert_eq!((role.labels.len(), role.taints.len()), (1, 1));

        // A first worker, and a control-plane node that is also a worker.
        assert_eq!(
            role.clone().for_role(false, true, false),
            NodeMarks::default()
        );
        let both = role.clone().for_role(true, true, false);
        assert_eq!((both.labels.len(), both.taints.len()), (1, 0));
        assert_eq!(both.for_role(true, false, true), role);

        let bare: Node =
            serde_json::from_value(json!({ "metadata": { "name": "b" } })).expect("a node");
        assert!(!role.are_on(&bare) && NodeMarks::default().are_on(&bare));
    }

    #[test]
    fn a_control_plane_node_lacks_only_what_its_peers_have() {
        let cluster =
            TestCluster::with_inventory("[kube_control_plane]\na\nb\nc\n[kube_node]\nc\n");
        let role = "node-role.kubernetes.io/control-plane";
        let tainted = json!({
            "metadata": { "name": "a", "labels": { role: "" } },
            "spec": { "taints": [{ "key": role, "effect": "NoSchedule" }] },
        });
        let nodes = json!([tainted, { "metadata": { "name": "b" } }]);
        let nodes: Vec<Node> = serde_json::from_value(nodes).expect("nodes");
        let count = |nodes: &[Node], host: &str| {
            let missing = NodeMarks::find_missing_role(&cluster.cx.site, nodes, host);
            (missing.labels.len(), missing.taints.len())
        };

        assert_eq!(count(&nodes, "a"), (0, 0));
        assert_eq!(count(&nodes, "b"), (1, 1));
        assert_eq!(count(&nodes, "c"), (1, 0));
        assert_eq!(count(&nodes[1..], "b"), (0, 0));
    }

    #[test]
    fn a_label_that_kubernetes_would_reject_is_refused() {
        let read = |value: &str| {
            let inventory = format!("[kube_node]\nnode4 node_labels=\"{{'disk': '{value}'}}\"\n");
            let cluster = TestCluster::with_inventory(&inventory);
            NodeMarks::default().with_inventory(&cluster.cx.site, "node4")
        };

        assert_eq!(read("ssd").expect("valid").labels["disk"], "ssd");
        assert_eq!(
            read("ssd/fast").expect_err("a refusal").message,
            "node4: 'disk=ssd/fast' in `node_labels` or `node_taints` is not valid"
        );
    }
}
