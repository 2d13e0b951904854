//! One node: its conditions, capacity and pods as they are now, and the operations that fit.

use super::request::PageRequest;
use super::{forecast, healing, topology};
use crate::service::ApiError;
use axum::extract::Path;
use axum::response::Response;
use kopsrun_cluster::kube::{self, KubeClient, KubeError, Node, Pod};
use kopsrun_facts::{capacity, fence, node};
use kopsrun_reports::doctor::LossScope;
use kopsrun_reports::finding::FindingSubject;
use kopsrun_step_engine::cluster_site::ClusterSite;
use minijinja::value::Serde;
use minijinja::{Value, context};
use std::time::Duration;

/// The page and its operations are needed most when the API server hangs.
const PATIENCE: Duration = Duration::from_secs(5);
const NO_ANSWER: &str = "the API server does not answer";

#[derive(Default)]
struct LiveNode {
    node: Option<Node>,
    /// Its name in the inventory, if that is another one.
    host: Option<String>,
    pods: Vec<Pod>,
}

/// Reads the node or the host `name`. Fails if it is unknown whether the host has a node.
async fn read_node(site: &ClusterSite, api: &KubeClient, name: &str) -> Result<LiveNode, String> {
    // The client's own words say nothing to an operator.
    let describe = |error: KubeError| {
        tracing::debug!("cannot read the node {name}: {error}");
        "the request to the API server has failed".to_owned()
    };
    let is_host = site.inventory.has_host(name);
    let mut live = LiveNode::default();
    if is_host {
        live.node = api.node(name).await.map_err(describe)?;
    }

    if live.node.is_none() {
        let all = api.nodes().await.map_err(describe)?;
        if is_host {
            live.node = node::find(site, &all, name).cloned();
            if live.node.is_none() {
                node::require_absent(site, &all, name).map_err(|why| why.to_line())?;
            }
        } else {
            live.node = all.iter().find(|one| node::name(one) == name).cloned();
            live.host = node::host(site, &all, name);
        }
    }

    if let Some(found) = &live.node {
        let pods = api.pods_on(node::name(found), "").await;
        live.pods = pods.map_err(describe)?.use_for_display();
    }
    Ok(live)
}

pub(super) async fn show(page: PageRequest, Path(name): Path<String>) -> Response {
    let site = &page.service.site;
    let seen = page.service.cluster_cache.latest();
    let read = match seen.as_ref().and_then(|seen| seen.kube.as_ref()) {
        Some(api) => match tokio::time::timeout(PATIENCE, read_node(site, api, &name)).await {
            Ok(read) => read,
            Err(_) => Err(NO_ANSWER.to_owned()),
        },
        None if seen.is_none() => Err("the first check of the cluster is running".to_owned()),
        None => Err(NO_ANSWER.to_owned()),
    };
    let unread = read.as_ref().err().cloned();
    let live = read.unwrap_or_default();
    let is_host = site.inventory.has_host(&name);
    if !is_host && live.node.is_none() {
        return page.render_error(match unread {
            Some(why) => ApiError::upstream(why),
            None => ApiError::not_found(format!("node {name} not found")),
        });
    }
    let host = live.host.clone().or_else(|| is_host.then(|| name.clone()));
    let mut operations = fitting_operations(live.node.as_ref(), unread.is_none()).to_vec();
    if host
        .as_ref()
        .is_some_and(|host| fence::has_device(site, host))
    {
        match &live.node {
            Some(node) if fence::is_out_of_service(node) => operations.insert(0, "unfence"),
            Some(node) if !kube::is_ready(node) => operations.insert(1, "fence"),
            _ => operations.push("fence"),
        }
    }
    let name = live.node.as_ref().map_or(name.as_str(), node::name);
    let mut tiles = topology::list_tiles(site, seen.as_deref()).into_iter();
    let tile = tiles.find(|tile| tile.name == name || host.is_some() && tile.host == host);
    let latest = page.service.loss_cache.latest();
    let outlook = latest.find_current(seen.as_deref());
    let scope = host.clone().map(LossScope::Host);
    let mut losses = outlook.iter().flat_map(|outlook| &outlook.losses);
    let loss = losses.find(|loss| Some(&loss.scope) == scope.as_ref());
    let data = outlook.and_then(|outlook| outlook.data.as_ref());
    let is_read = seen
        .as_ref()
        .zip(host.as_ref())
        .is_some_and(|(seen, host)| !seen.is_unread(host));
    let subject = FindingSubject::Host(host.as_deref().unwrap_or(name).to_owned());
    let findings = seen.iter().flat_map(|seen| &seen.overview.findings);
    let problems = findings.filter(|finding| finding.subject == subject);
    let values = context! {
        tile => Serde(tile),
        is_read => is_read,
        problems => problems.map(|finding| finding.message.clone()).collect::<Vec<_>>(),
        has_no_tolerance => seen.as_ref().and_then(|seen| seen.overview.etcd.as_ref()).is_some_and(|etcd| etcd.view.voters().tolerance() == 0),
        loss => loss.map(|loss| forecast::describe_loss(loss, page.is_operator())),
        predicted => Serde(outlook.and(latest.made)),
        data => data.map(|data| forecast::describe_copies(data, Some(name))),
        name => name,
        host => host,
        unread => unread,
        node => live.node.as_ref().map(|node| describe_node(node, &live.pods)),
        pods => live.pods.iter().map(describe_pod).collect::<Vec<_>>(),
        healing => healing::describe_nodes(&page, Some(name)).pop(),
        ..page.operation_forms(&operations)
    };
    page.render("node.html", values)
}

/// The most likely one first.
fn fitting_operations(node: Option<&Node>, is_read: bool) -> &'static [&'static str] {
    match node {
        None if is_read => &["add-node", "replace-node"],
        // Nothing says that this node is the cause.
        None => &["recover", "replace-node"],
        Some(node) if !kube::is_ready(node) => &["replace-node", "drain", "remove-node"],
        Some(node) if kube::cordoned_by(node).is_some() => {
            &["uncordon", "drain", "patch", "replace-node", "remove-node"]
        }
        Some(_) => &["patch", "drain", "cordon", "replace-node", "remove-node"],
    }
}

/// Without annotations, which may hold secrets.
fn describe_node(node: &Node, pods: &[Pod]) -> Value {
    let (requested, room) = (capacity::total_requests(pods), capacity::allocatable(node));
    context! {
        ready => kube::ready(node),
        cordoned => Serde(kube::cordoned_by(node)),
        taints => Serde(kube::taints(node)),
        labels => Serde(kube::labels(node).use_for_display()),
        created => Serde(&node.metadata.creation_timestamp),
        address => node::addresses(node).use_for_display().next(),
        system => Serde(kube::system_info(node).use_for_display()),
        conditions => Serde(kube::conditions(node).use_for_display()),
        cpu => vec![requested.cpu / 1000.0, room.cpu / 1000.0],
        memory => vec![requested.memory, room.memory],
        pods => vec![requested.pods, room.pods],
    }
}

/// Without its spec: environment and arguments may hold secrets.
fn describe_pod(pod: &Pod) -> Value {
    let status = pod.status.as_ref();
    let containers = || {
        status
            .iter()
            .flat_map(|s| s.container_statuses.iter().flatten())
    };
    let waiting =
        containers().find_map(|one| one.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    let state = match pod.metadata.deletion_timestamp {
        Some(_) => Some("Terminating"),
        None => waiting.or_else(|| status?.phase.as_deref()),
    };
    context! {
        name => pod.metadata.name.as_deref(),
        namespace => pod.metadata.namespace.as_deref(),
        state => state.unwrap_or("Unknown"),
        ready => kube::pod_is_ready(pod),
        restarts => containers().map(|one| i64::from(one.restart_count)).sum::<i64>(),
        owner => kube::controller(pod).map(|(kind, name)| format!("{kind} {name}")),
        created => Serde(&pod.metadata.creation_timestamp),
    }
}
