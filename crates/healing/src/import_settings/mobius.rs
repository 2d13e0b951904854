//! Imports the settings of Digital Mobius, which replaces a DigitalOcean node whose kubelet has
//! stopped reporting.

use super::{FlatTree, ImportedSettings, duration, finish_import, settings};
use serde_json::json;

/// The keys that are not reported as unknown.
const KNOWN: [&str; 8] = [
    "DELAY_NODE_CREATION",
    "DIGITAL_OCEAN_TOKEN",
    "DIGITAL_OCEAN_CLUSTER_ID",
    "DIGITALOCEAN_TOKEN",
    "DIGITALOCEAN_CLUSTER_ID",
    "LOG_LEVEL",
    "KUBECONFIG",
    "enabledFeatures",
];

pub(super) fn import(from: &FlatTree) -> ImportedSettings {
    let delay = from
        .text("DELAY_NODE_CREATION")
        .unwrap_or_else(|| "10m".to_owned());
    let delay = duration(&delay);
    let cluster = ["DIGITAL_OCEAN_CLUSTER_ID", "DIGITALOCEAN_CLUSTER_ID"];
    let cluster = cluster.iter().find_map(|name| from.text(name));

    let rule = json!({
        "name": "nodes",
        "nodes": "doks.digitalocean.com/node-id",
        "grace": delay,
        "checks": [{ "kind": "condition", "is": ["Unknown", "False"], "for": delay }],
        "steps": [{ "replace": "digitalocean" }],
    });
    let mut settings = settings("15s", &[rule]);

    let mut cloud = json!({ "kind": "digitalocean", "skip_drain": true });
    if let Some(cluster) = cluster {
        cloud["cluster"] = cluster.into();
    }
    settings.insert("clouds".to_owned(), json!({ "digitalocean": cloud }));

    let notes = vec![
        "Digital Mobius compared DELAY_NODE_CREATION with the node's age; kopsrun compares it with how long the node has been unhealthy".to_owned(),
        "Ready=False also counts as unhealthy (Digital Mobius documents this but does not implement it)".to_owned(),
        "nodes are replaced one at a time, and not while more than 30% are unhealthy".to_owned(),
        "the token is not copied: set DIGITAL_OCEAN_TOKEN, DIGITALOCEAN_TOKEN or `token_file`".to_owned(),
    ];
    finish_import(
        "Digital Mobius",
        settings,
        notes,
        &from.unknown_keys(&KNOWN),
    )
}
