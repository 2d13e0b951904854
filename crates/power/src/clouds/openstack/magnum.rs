//! Magnum: the cluster, its groups of nodes, and the health status that it gets from us.

use super::super::CloudError;
use super::keystone::{KeystoneClient, ServiceType};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Deserialize)]
pub(super) struct MagnumCluster {
    pub uuid: String,
    pub status: String,
    pub status_reason: Option<String>,
    pub stack_id: String,
    #[serde(default)]
    pub labels: BTreeMap<String, Value>,
    pub health_status: Option<String>,
    pub health_status_reason: Option<Value>,
}

#[derive(Deserialize)]
pub(super) struct MagnumNodeGroup {
    pub uuid: String,
    pub name: String,
    pub role: String,
    pub node_count: usize,
    /// The groups that a cluster is made with share its stack.
    pub stack_id: Option<String>,
}

pub(super) async fn cluster(
    keystone: &KeystoneClient,
    cluster: &str,
) -> Result<MagnumCluster, CloudError> {
    let answer = keystone
        .get(ServiceType::Containers, &["clusters", cluster], &[])
        .await?;
    answer.read()
}

/// All groups of workers: Magnum gives them page by page.
pub(super) async fn workers(
    keystone: &KeystoneClient,
    cluster: &str,
) -> Result<Vec<MagnumNodeGroup>, CloudError> {
    #[derive(Deserialize)]
    struct NodeGroupPage {
        nodegroups: Vec<MagnumNodeGroup>,
        next: Option<String>,
    }
    let mut groups: Vec<MagnumNodeGroup> = Vec::new();
    loop {
        let last = groups.last().map(|group| group.uuid.clone());
        let query: Vec<(&str, &str)> = last.iter().map(|last| ("marker", last.as_str())).collect();
        let answer = keystone
            .get(
                ServiceType::Containers,
                &["clusters", cluster, "nodegroups"],
                &query,
            )
            .await?;
        let page: NodeGroupPage = answer.read()?;
        let more = page.next.is_some() && !page.nodegroups.is_empty();
        groups.extend(page.nodegroups);
        if !more {
            groups.retain(|group| group.role != "master");
            return Ok(groups);
        }
    }
}

/// Magnum takes the server away and, because the count stays, puts another in its place.
pub(super) async fn replace(
    keystone: &KeystoneClient,
    cluster: &str,
    group: &MagnumNodeGroup,
    server: &str,
) -> Result<(), CloudError> {
    let body = json!({
        "node_count": group.node_count,
        "nodes_to_remove": [server],
        "nodegroup": group.uuid,
    });
    let path = ["clusters", cluster, "actions", "resize"];
    keystone
        .send(ServiceType::Containers, Method::POST, &path, Some(body))
        .await
        .map(drop)
}

pub(super) async fn report(
    keystone: &KeystoneClient,
    cluster: &MagnumCluster,
    unhealthy: &BTreeMap<String, String>,
) -> Result<(), CloudError> {
    let status = if unhealthy.is_empty() {
        "HEALTHY"
    } else {
        "UNHEALTHY"
    };
    let reason = json!(unhealthy);
    if cluster.health_status.as_deref() == Some(status)
        && cluster.health_status_reason.as_ref() == Some(&reason)
    {
        return Ok(());
    }
    let body = json!([
        { "op": "replace", "path": "/health_status", "value": status },
        // It takes text here, and answers with an object.
        { "op": "replace", "path": "/health_status_reason", "value": reason.to_string() },
    ]);
    let path = ["clusters", &cluster.uuid];
    keystone
        .send(ServiceType::Containers, Method::PATCH, &path, Some(body))
        .await
        .map(drop)
}
