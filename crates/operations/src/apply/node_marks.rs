//! Compares the inventory's `node_labels` and `node_taints` with the labels and taints of the
//! nodes.
//!
//! A label or taint is removed only if an earlier `apply` found it in the inventory. That record is
//! kept in a ConfigMap: a kubelet could write an annotation of its node, and so get its taints
//! removed.

use super::ApplyOptions;
use crate::configure::config_maps;
use kopsrun_cluster::kube::{ConfigMap, KubeClient, Node, NodeTaint, labels, taints};
use kopsrun_facts::node::applied_marks::{AppliedMarks, CONFIG_MAP};
use kopsrun_facts::node::{self, parse_labels};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::variables;
use kopsrun_steps::labels_taints::{NodeMarks, is_temporary};
use kopsrun_steps::taints::retaint;
use serde_json::Value as Json;
use std::fmt;

/// Changes of labels and taints in kubectl's syntax: `key=value`, `key=value:NoSchedule`, `key-`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MarkChanges {
    pub(super) labels: Vec<String>,
    pub(super) taints: Vec<String>,
}

fn taint_name(taint: &NodeTaint) -> String {
    format!("{}:{}", taint.key, taint.effect)
}

/// Returns the record of these labels and taints. It leaves out the taints that are temporary.
fn summarize_marks(marks: &NodeMarks) -> AppliedMarks {
    let lasting = marks.taints.iter().filter(|taint| !is_temporary(taint));
    AppliedMarks {
        labels: marks.labels.keys().cloned().collect(),
        taints: lasting.map(taint_name).collect(),
    }
}

impl MarkChanges {
    pub(super) fn find(declared: &NodeMarks, applied: &AppliedMarks, node: &Node) -> Self {
        let mut changes = Self::default();
        let labels = labels(node).use_for_this_node_only();
        for (key, value) in &declared.labels {
            if labels.get(key) != Some(value) {
                changes.labels.push(format!("{key}={value}"));
            }
        }
        for key in &applied.labels {
            if labels.contains_key(key) && !declared.labels.contains_key(key) {
                changes.labels.push(format!("{key}-"));
            }
        }

        let present = taints(node);
        let kept = summarize_marks(declared).taints;
        // The inventory may list a taint that a controller removes once the node has started.
        for taint in declared.taints.iter().filter(|taint| !is_temporary(taint)) {
            if !present.contains(taint) {
                let NodeTaint { key, value, effect } = taint;
                changes.taints.push(format!("{key}={value}:{effect}"));
            }
        }
        for name in present.iter().map(taint_name) {
            if applied.taints.contains(&name) && !kept.contains(&name) {
                changes.taints.push(format!("{name}-"));
            }
        }
        changes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.taints.is_empty()
    }

    pub(super) async fn put_on(&self, kube: &KubeClient, name: &str) -> Result<(), OperationError> {
        if !self.taints.is_empty() {
            retaint(kube, name, |current| {
                parse_labels::taints(current, &self.taints)
            })
            .await?;
        }
        if !self.labels.is_empty() {
            kube.label(name, &parse_labels::labels(&self.labels)?)
                .await?;
        }
        Ok(())
    }
}

impl fmt::Display for MarkChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        for (noun, words) in [("label", &self.labels), ("taint", &self.taints)] {
            parts.extend(words.iter().map(|word| match word.strip_suffix('-') {
                Some(name) => format!("remove the {noun} {name}"),
                None => format!("set the {noun} {word}"),
            }));
        }
        f.write_str(&parts.join(", "))
    }
}

/// Reads the host's labels and taints from the inventory. Refuses a variable of the wrong shape: if
/// it counted as empty, labels would be removed.
pub(super) fn read_declared(site: &ClusterSite, host: &str) -> Result<NodeMarks, OperationError> {
    let wrong = |name, expected| {
        OperationError::new(format!(
            "{host}: `{name}` in the inventory must be {expected}"
        ))
    };
    let read = |name| Ok::<_, OperationError>(site.variable(host, name)?.unwrap_or(Json::Null));
    if !matches!(read(variables::NODE_LABELS)?, Json::Null | Json::Object(_)) {
        return Err(wrong("node_labels", "a mapping such as {disk: ssd}"));
    }
    if serde_json::from_value::<Option<Vec<String>>>(read(variables::NODE_TAINTS)?).is_err() {
        return Err(wrong(
            "node_taints",
            "a list such as ['gpu=yes:NoSchedule']",
        ));
    }
    NodeMarks::default().with_inventory(site, host)
}

/// Records the inventory's labels and taints. Call it only when the nodes match the inventory: a
/// label or taint that is dropped from the record is never removed from its node.
pub(super) async fn record(
    site: &ClusterSite,
    kube: &KubeClient,
    options: &ApplyOptions,
) -> Result<(), OperationError> {
    let nodes = kube.nodes().await?;
    let change = |map: &mut ConfigMap| {
        let before = map.data.clone().unwrap_or_default();
        let mut data = before.clone();
        data.retain(|name, _| nodes.iter().any(|node| node::name(node) == name));
        for host in groups::control_planes_and_workers(site) {
            if !options.selects(&host) {
                continue;
            }
            let Some(found) = node::find(site, &nodes, &host) else {
                continue;
            };
            let marks = summarize_marks(&read_declared(site, &host)?);
            let name = node::name(found).to_owned();
            if marks == AppliedMarks::default() {
                data.remove(&name)
            } else {
                data.insert(name, serde_json::to_string(&marks).unwrap_or_default())
            };
        }
        if data != before {
            map.data = Some(data);
        }
        Ok(())
    };
    config_maps::edit(kube, CONFIG_MAP, change).await
}
