//! Decides which labels, taints and annotations of a node its successor inherits. This module does
//! no I/O.
//!
//! Those that a person has set are inherited. Those that a Kubernetes controller has set describe
//! the old machine, and that controller sets them again for the new one.

use crate::labels_taints::NodeMarks;
use crate::maintenance_cordon::by_a_run;
use kopsrun_cluster::kube::{annotations, cordoned_by};
use kopsrun_facts::node;
use kopsrun_facts::node::field_writers::{FieldWriter, describes_machine, find_writer};
use kopsrun_facts::node::node_details::NodeDetails;
use kopsrun_step_engine::wording::list_some;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Prefixes of annotations that describe one Node object and are never inherited.
const OF_THE_OBJECT: [&str; 3] = [
    "kopsrun.io/",
    "kubectl.kubernetes.io/",
    "kubeadm.alpha.kubernetes.io/",
];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct InheritedMarks {
    pub(super) marks: NodeMarks,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) annotations: BTreeMap<String, String>,
    /// The keys of the labels that are not inherited.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    left_out: Vec<String>,
    /// The keys of annotations that are not inherited because their writer is unknown. A person
    /// may have set them, but those of a network add-on would break the new node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    of_unknown_writer: Vec<String>,
    /// The writer of the old node's cordon, unless that was a run. The cordon is not inherited: it
    /// is usually there because the old machine was unhealthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cordoned_by: Option<String>,
}

impl InheritedMarks {
    /// Selects what the successor of this node inherits.
    pub(super) fn from_node(details: &NodeDetails) -> Self {
        let node = &details.node;
        let follows = |key: &str| match find_writer(node, "labels", key) {
            FieldWriter::Controller => false,
            FieldWriter::Kubelet | FieldWriter::Merged => {
                !describes_machine(key) && !details.topology_keys.iter().any(|own| own == key)
            }
            FieldWriter::Person | FieldWriter::Unknown => true,
        };
        let mut marks = NodeMarks::from_node(node);
        let left_out = marks
            .labels
            .keys()
            .filter(|key| !follows(key))
            .cloned()
            .collect();
        marks.labels.retain(|key, _| follows(key));
        if let Some(isolation) = &details.healing_taint {
            marks
                .taints
                .retain(|taint| taint.to_string().replace("=:", ":") != *isolation);
        }

        let mut annotations = annotations(node).use_for_this_node_only().clone();
        annotations.retain(|key, _| !OF_THE_OBJECT.iter().any(|prefix| key.starts_with(prefix)));
        let is_merged =
            |key: &&String| find_writer(node, "annotations", key) == FieldWriter::Merged;
        let of_unknown_writer = annotations.keys().filter(is_merged).cloned().collect();
        annotations.retain(|key, value| {
            find_writer(node, "annotations", key) == FieldWriter::Person
                && !node::internal_addresses(node)
                    .use_for_this_node_only()
                    .any(|address| value.split('/').next() == Some(address))
        });

        let cordon = cordoned_by(node).filter(|cordon| !by_a_run(cordon));
        Self {
            marks,
            annotations,
            left_out,
            of_unknown_writer,
            cordoned_by: cordon.map(|cordon| cordon.by),
        }
    }

    /// Returns notes for the plan on what is inherited from the node `old`, and what is not.
    pub(super) fn describe(&self, old: &str) -> Vec<String> {
        let annotations = self
            .annotations
            .iter()
            .map(|(key, value)| format!("{key}={value:.60}"));
        let keys = self.marks.labels.keys().cloned().chain(annotations);
        let mut kept: Vec<String> = keys
            .chain(self.marks.taints.iter().map(ToString::to_string))
            .collect();
        // Leave out the control-plane role: it is obvious, and the plan must fit a screen.
        kept.retain(|mark| {
            !mark
                .split(['=', ':'])
                .next()
                .is_some_and(node::is_control_plane_role)
        });

        let mut notes = Vec::new();
        // Name all: the old node's kubelet may have written them, and could hide one among many.
        if !kept.is_empty() {
            notes.push(format!(
                "labels, annotations and taints of {old} that the new node gets: {}",
                kept.join(", ")
            ));
        }
        if !self.left_out.is_empty() {
            notes.push(format!(
                "labels that a controller or the kubelet has set, and that are not copied: {} (to keep one, add it to `node_labels`)",
                list_some(&self.left_out)
            ));
        }
        if !self.of_unknown_writer.is_empty() {
            notes.push(format!(
                "annotations whose writer Kubernetes has forgotten, and that are not copied: {}",
                list_some(&self.of_unknown_writer)
            ));
        }
        if let Some(by) = &self.cordoned_by {
            notes.push(format!(
                "{old} is cordoned by {by}, but the new node will take pods"
            ));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::node::node_details::find_healing_taint;
    use serde_json::{Value as Json, json};

    fn written_by(manager: &str, section: &str, keys: &[&str]) -> Json {
        let fields: BTreeMap<String, Json> = keys
            .iter()
            .map(|key| (format!("f:{key}"), json!({})))
            .collect();
        json!({ "manager": manager, "fieldsV1": { "f:metadata": { format!("f:{section}"): fields } } })
    }

    fn inherit() -> InheritedMarks {
        let node = json!({
            "metadata": {
                "name": "node4",
                "uid": "1",
                "labels": {
                    "disk": "ssd", "pool": "a", "old": "1", "topology.kubernetes.io/zone": "zone-a",
                    "node.kubernetes.io/instance-type": "large", "csi.example.org/node": "node4",
                },
                "annotations": {
                    "projectcalico.org/ASNumber": "64512", "projectcalico.org/IPv4Address": "10.0.0.4/24", "flannel/mac": "x",
                    "heal.kopsrun.io/state": r#"{"ours": {"taint": "gpu=:NoSchedule"}}"#,
                },
                "managedFields": [
                    written_by("kubectl-label", "labels", &["disk"]),
                    written_by("kubelet", "labels", &["pool", "node.kubernetes.io/instance-type", "csi.example.org/node"]),
                    written_by("cloud-controller-manager", "labels", &["topology.kubernetes.io/zone"]),
                    written_by("kubectl-annotate", "annotations", &["projectcalico.org/ASNumber", "projectcalico.org/IPv4Address"]),
                    written_by("flanneld", "annotations", &["flannel/mac"]),
                    written_by("kubelet", "annotations", &["heal.kopsrun.io/state"]),
                ],
            },
            "spec": { "unschedulable": true, "taints": [{ "key": "unhealthy", "effect": "NoSchedule" }, { "key": "gpu", "effect": "NoSchedule" }] },
            "status": { "addresses": [{ "type": "InternalIP", "address": "10.0.0.4" }] },
        });

        let incident =
            json!({ "uid": "1", "record": { "ours": { "taint": "unhealthy=:NoSchedule" } } });
        let healing = json!({ "slots": { "node4": { "incident": incident } } });
        let node = serde_json::from_value(node).expect("a node");
        InheritedMarks::from_node(&NodeDetails {
            topology_keys: vec!["csi.example.org/node".to_owned()],
            healing_taint: find_healing_taint(&node, &healing),
            node,
        })
    }

    #[test]
    fn labels_of_the_machine_are_left_to_their_writers() {
        let inherited = inherit();
        assert!(inherited.marks.labels.keys().eq(["disk", "old", "pool"]));
        assert_eq!(inherited.left_out.len(), 3);
    }

    #[test]
    fn annotations_of_a_person_follow_unless_they_name_the_old_address() {
        assert!(
            inherit()
                .annotations
                .keys()
                .eq(["projectcalico.org/ASNumber"])
        );
    }

    #[test]
    fn the_oldest_labels_follow_when_their_writers_were_merged() {
        let node = json!({ "metadata": {
            "labels": { "team": "a", "topology.kubernetes.io/zone": "zone-a" },
            "annotations": { "rack": "7" },
            "managedFields": [
                written_by("ancient-changes", "labels", &["team", "topology.kubernetes.io/zone"]),
                written_by("ancient-changes", "annotations", &["rack"]),
            ],
        }});
        let inherited = InheritedMarks::from_node(&NodeDetails {
            node: serde_json::from_value(node).expect("a node"),
            topology_keys: Vec::new(),
            healing_taint: None,
        });
        assert!(inherited.marks.labels.keys().eq(["team"]));
        assert_eq!(inherited.of_unknown_writer, ["rack"]);
    }

    #[test]
    fn the_plan_names_every_mark_that_follows() {
        let mut inherited = inherit();
        inherited
            .marks
            .labels
            .extend((0..20).map(|n| (format!("filler{n}"), String::new())));

        let notes = inherited.describe("node4").join("\n");

        assert!(
            notes.contains("projectcalico.org/ASNumber=") && notes.contains("gpu"),
            "{notes}"
        );
    }

    #[test]
    fn the_plan_says_that_a_cordon_ends() {
        let notes = inherit().describe("node4").join("\n");
        assert!(notes.contains("but the new node will take pods"), "{notes}");
    }

    #[test]
    fn the_taint_of_healing_stays_with_the_dead_node() {
        let taints = inherit().marks.taints;
        assert!(taints.iter().map(|taint| &taint.key).eq(["gpu"]));
    }
}
