//! The record of the labels and taints that the last `apply` found in the inventory.

use kopsrun_cluster::kube::KubeClient;
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The ConfigMap in kube-system that has the record.
pub const CONFIG_MAP: &str = "kopsrun-applied";

/// The labels (by key) and taints (by `key:effect`) that the last `apply` found in the inventory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppliedMarks {
    pub labels: Vec<String>,
    pub taints: Vec<String>,
}

/// Reads the labels and taints that the last `apply` recorded, by node name.
pub async fn read_applied(
    kube: &KubeClient,
) -> Result<BTreeMap<String, AppliedMarks>, OperationError> {
    let map = kube.config_map("kube-system", CONFIG_MAP).await?;
    let data = map.and_then(|map| map.data).unwrap_or_default();
    let parse = |(node, text): (String, String)| Some((node, serde_json::from_str(&text).ok()?));
    Ok(data.into_iter().filter_map(parse).collect())
}
