//! Finds the clients that must be updated when a control-plane node leaves or joins, and what
//! forbids the change. Changes nothing.

use super::keepalived_peers::PeerChange;
use super::move_endpoint::EndpointMove;
use super::{RouteFindings, virtual_address};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::{RunContext, StepFailure};
use crate::facts::api_route::endpoint_change::{EndpointChange, LeavingPlane};
use crate::facts::api_route::{AddressHolder, NodeRoute, cluster_endpoint, read_all};
use crate::facts::node::{self, api};
use crate::facts::urls::host_and_port;
use kopsrun_cluster::kube::{self, KubeClient};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Collects what must change in the routes to the API servers. `coming` is the host that joins.
///
/// # Errors
/// A node would lose the last address that it knows.
pub(crate) async fn observe(
    cx: &RunContext,
    kube: &KubeClient,
    leaving: Option<LeavingPlane<'_>>,
    coming: Option<&str>,
) -> Result<RouteFindings, StepFailure> {
    let (routes, closed) = read_all(&cx.site, leaving.map(|plane| plane.host)).await;

    let mut notes = Vec::new();
    let successor = coming.and_then(|host| node::address(&cx.site, host));
    let old = leaving
        .map(|plane| plane.names(&cx.site))
        .unwrap_or_default();
    let gone = leaving.and_then(|plane| {
        let former = plane.former.first().cloned();
        former.or_else(|| node::address(&cx.site, plane.host))
    });
    for balancer in foreign_balancers(&cx.site, &routes, &old) {
        if let Some(address) = &gone {
            notes.push(format!(
                "remove {address} from {balancer} yourself, or with --before-node"
            ));
        }
        if let Some(address) = &successor {
            notes.push(format!(
                "add {address} to {balancer} yourself, or with --after-node"
            ));
        }
    }

    let control_plane_hosts = groups::control_plane_hosts(&cx.site);
    let has_keepalived = routes.iter().any(|route| {
        route.holder == Some(AddressHolder::Keepalived)
            && control_plane_hosts.contains(&route.remote.name)
    });
    let peers = PeerChange::new(cx, leaving, coming);
    let keepalived = peers.is_needed().await.then(|| Arc::new(peers));

    let Some(plane) = leaving else {
        return Ok(RouteFindings {
            notes,
            keepalived,
            has_keepalived,
            ..RouteFindings::default()
        });
    };

    let leaving = plane.host;
    let change = EndpointChange::away_from(&cx.site, plane).await;
    if let Some(why) = cut_off(&cx.site, kube, plane, &routes, change.is_some()).await? {
        // If its API server is already down, the clients have nothing left to lose.
        if api::answers(&cx.site, leaving).await {
            return Err(why);
        }
        notes.push(format!("{}: {}", why.message, why.hints.join("; ")));
    }

    if !closed.is_empty() {
        notes.push(format!(
            "these unreachable hosts may keep using the address of {leaving}: {}",
            closed.join(", ")
        ));
    }

    let endpoint = change.map(|change| EndpointMove {
        cx: cx.clone(),
        kube: kube.clone(),
        leaving: leaving.to_owned(),
        successor,
        change,
    });
    let virtual_address = if plane.former.is_empty() {
        virtual_address::observe(cx, leaving, routes).await?
    } else {
        // The host's name now leads to the new machine, so there is nothing to stop.
        None
    };
    Ok(RouteFindings {
        notes,
        virtual_address,
        endpoint: endpoint.map(Arc::new),
        keepalived,
        has_keepalived,
    })
}

/// Describes the load balancers that nodes use and that kopsrun can't change. The names in `old`
/// belong to the leaving node, so they don't count as load balancers.
fn foreign_balancers(
    site: &ClusterSite,
    routes: &[NodeRoute],
    old: &BTreeSet<String>,
) -> Vec<String> {
    let mut balancers = Vec::new();
    // A virtual IP that the nodes hold themselves leads to their own load balancers, which kopsrun updates.
    let is_own = routes
        .iter()
        .any(|route| route.can_hold_endpoint(site, routes));
    if !is_own
        && routes
            .iter()
            .any(|route| route.is_external(site) && !route.targets.is_subset(old))
    {
        balancers.push("the external load balancer".to_owned());
    }

    let hosts: Vec<&str> = routes
        .iter()
        .filter(|route| route.has_unknown_balancer(site))
        .map(|route| route.remote.name.as_str())
        .collect();
    if !hosts.is_empty() {
        balancers.push(format!("the local load balancer on {}", hosts.join(", ")));
    }
    balancers
}

/// Returns a refusal if a node would, or might, be left without an API server.
async fn cut_off(
    site: &ClusterSite,
    kube: &KubeClient,
    plane: LeavingPlane<'_>,
    routes: &[NodeRoute],
    can_move: bool,
) -> Result<Option<StepFailure>, StepFailure> {
    let leaving = plane.host;
    let old = plane.names(site);
    if node::address(site, leaving).is_none() && routes.iter().any(|route| route.is_external(site))
    {
        return Ok(Some(
            StepFailure::new(format!(
                "nodes may depend on {leaving}, but its IP address is not in the inventory"
            ))
            .hint("set `ip` for all control-plane nodes"),
        ));
    }

    for route in routes.iter().filter(|route| !route.has_balancer) {
        let Some((host, _)) = &route.kubelet else {
            continue;
        };
        let only = StepFailure::new(format!(
            "{} reaches the API server only at {host}, which is {leaving}",
            route.remote.name
        ));
        if old.contains(host) && !can_move {
            return Ok(Some(
                only.hint("first add a control-plane node: kopsrun add-node NODE"),
            ));
        }
        if !old.contains(host) && !route.targets.is_empty() && route.targets.is_subset(&old) {
            return Ok(Some(only.hint(format!(
                "make {host} resolve to another control-plane node"
            ))));
        }
    }

    let endpoint = cluster_endpoint(kube).await?;
    if !endpoint
        .as_deref()
        .and_then(host_and_port)
        .is_some_and(|(host, _)| old.contains(&host))
        || routes.iter().any(|route| route.has_balancer)
    {
        return Ok(None);
    }

    let nodes = kube.nodes().await?;
    let hosts = routes
        .iter()
        .map(|route| route.remote.name.as_str())
        .chain([leaving]);
    let read: BTreeSet<&str> = hosts
        .filter_map(|host| node::find(site, &nodes, host))
        .map(node::name)
        .collect();

    let unread = nodes
        .iter()
        .filter(|node| kube::is_ready(node))
        .map(node::name)
        .find(|name| !read.contains(name));
    Ok(unread.map(|name| {
        StepFailure::new(format!(
            "{leaving} is the cluster's API endpoint, and kopsrun can't update the kubeconfig on {name}"
        ))
        .hint(format!(
            "add {name} to the group kube_node, and make it reachable over SSH"
        ))
    }))
}
