//! Finds the clients that must be updated when a control-plane node leaves or joins, and what
//! forbids the change. Changes nothing.

use super::keepalived_peers::PeerChange;
use super::move_endpoint::EndpointMove;
use super::{RouteFindings, virtual_address};
use kopsrun_cluster::kube;
use kopsrun_facts::api_route::endpoint_change::{EndpointChange, LeavingControlPlane};
use kopsrun_facts::api_route::fixed_addresses::API_HOST_VARIABLE;
use kopsrun_facts::api_route::{AddressHolder, NodeRoute};
use kopsrun_facts::urls::host_and_port;
use kopsrun_facts::{control_plane, node};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{list_texts, suggest_command};
use kopsrun_step_engine::{OperationError, RunContext, groups};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns what must change in the routes to the API servers. `coming` is the host that joins.
/// Refuses if a node would lose the last address that it knows.
pub fn decide(
    cx: &RunContext,
    leaving: Option<LeavingControlPlane<'_>>,
    coming: Option<&str>,
    state: &ClusterState,
) -> PlanResult<RouteFindings> {
    let site = &cx.site;
    let peers = PeerChange::new(cx, leaving, coming);
    let changes_peers = peers.is_needed(state);
    let routes = list_routes(site, leaving.map(|leaving_node| leaving_node.host), state);
    PlanChecks::default()
        .and(&routes)
        .and(&changes_peers)
        .finish()?;
    let (routes, unreachable) = routes?;

    let successor = coming.and_then(|host| node::address(site, host));
    let control_plane_hosts = groups::control_plane_hosts(site);
    let mut findings = RouteFindings {
        notes: advise_on_balancers(site, &routes, leaving, successor.as_deref()),
        keepalived: changes_peers?.then(|| Arc::new(peers)),
        has_keepalived: routes.iter().any(|route| {
            route.holder == Some(AddressHolder::Keepalived)
                && control_plane_hosts.contains(&route.host)
        }),
        ..RouteFindings::default()
    };
    let Some(leaving_node) = leaving else {
        return Ok(findings);
    };

    let leaving = state.host(leaving_node.host);
    let change = choose_endpoint(site, leaving_node, state)?;
    let node = find_cut_off_node(site, leaving_node, &routes, change.is_some(), state);
    let add_on = find_cut_off_add_on(site, leaving_node, state);
    PlanChecks::default().and(&node).and(&add_on).finish()?;
    // A new node never becomes Ready while its add-on asks a dead address.
    if let (Some(why), Some(_)) = (add_on.clone()?, coming) {
        return Err(why.into());
    }
    for why in node?.into_iter().chain(add_on?) {
        // If its API server is already down, the clients have nothing left to lose.
        if may_serve_clients(leaving)? {
            return Err(why.into());
        }
        findings.notes.push(format!(
            "{}: {}",
            why.message,
            list_texts(&why.hints).join("; ")
        ));
    }
    if !unreachable.is_empty() {
        findings.notes.push(format!(
            "these unreachable hosts may keep using the address of {}: {}",
            leaving.name,
            unreachable.join(", ")
        ));
    }

    findings.endpoint = change.map(|change| {
        Arc::new(EndpointMove {
            cx: cx.clone(),
            leaving: leaving.name.to_owned(),
            successor,
            change,
        })
    });
    // With former addresses, the host's name leads to the new machine, so there is nothing to stop.
    if leaving_node.former.is_empty() {
        findings.virtual_address = virtual_address::plan_handover(cx, leaving, routes)?;
    }
    Ok(findings)
}

/// Returns true if the host's API server is ready, or if it runs and has given no answer: it may only
/// be slow. A machine that can't be read counts as down, because a dead one must be replaceable.
fn may_serve_clients(host: ClusterHost<'_>) -> PlanResult<bool> {
    if let Some(is_ready) = host.api_server_readiness()? {
        return Ok(is_ready);
    }
    let machine = host.machine().attempt()?;
    Ok(machine.is_ok_and(|machine| control_plane::api_address(machine).is_some()))
}

/// Refuses if a node would lose the API server when `leaving` goes, even after another control-plane
/// node has joined.
pub fn check_movable_clients(
    site: &ClusterSite,
    leaving: &str,
    state: &ClusterState,
) -> PlanResult<()> {
    // The route of the leaving node counts too, because its successor gets a copy.
    let (routes, _) = list_routes(site, None, state)?;
    let leaving_node = LeavingControlPlane::with_all_addresses(leaving);
    let node = find_cut_off_node(site, leaving_node, &routes, true, state)?;
    let Some(why) = node.or(find_cut_off_add_on(site, leaving_node, state)?) else {
        return Ok(());
    };
    let purpose = "if that needs the new control-plane node, add it first";
    let hint = suggest_command(purpose, "kopsrun add-node NODE");
    Err(why.hint(hint).into())
}

/// Returns the routes of all nodes of the inventory other than `except`, and the hosts whose route
/// can't be read.
fn list_routes(
    site: &ClusterSite,
    except: Option<&str>,
    state: &ClusterState,
) -> PlanResult<(Vec<NodeRoute>, Vec<String>)> {
    let mut hosts = groups::control_planes_and_workers(site);
    hosts.retain(|host| Some(host.as_str()) != except);
    let attempts = collect_all(hosts.iter().map(|host| state.host(host).route().attempt()))?;

    let mut routes = Vec::new();
    let mut unreachable = Vec::new();
    for (host, attempt) in hosts.iter().zip(attempts) {
        match attempt {
            Ok(route) => routes.push(route.clone()),
            Err(_) => unreachable.push(host.clone()),
        }
    }
    Ok((routes, unreachable))
}

/// Returns a change to the first other control-plane node that can be the endpoint, or `None` if
/// there is no such node.
pub(crate) fn choose_endpoint(
    site: &ClusterSite,
    leaving: LeavingControlPlane<'_>,
    state: &ClusterState,
) -> PlanResult<Option<EndpointChange>> {
    for host in groups::control_plane_hosts(site) {
        if host != leaving.host
            && let Some(new) = node::address(site, &host)
            && state.host(&host).can_be_endpoint()?
        {
            let old = leaving.names(site);
            return Ok(Some(EndpointChange { old, new }));
        }
    }
    Ok(None)
}

/// Returns a note for each change that the operator must make in a load balancer.
fn advise_on_balancers(
    site: &ClusterSite,
    routes: &[NodeRoute],
    leaving: Option<LeavingControlPlane<'_>>,
    successor: Option<&str>,
) -> Vec<String> {
    let old = leaving
        .map(|leaving_node| leaving_node.names(site))
        .unwrap_or_default();
    let gone = leaving.and_then(|leaving_node| {
        let former = leaving_node.former.first().cloned();
        former.or_else(|| node::address(site, leaving_node.host))
    });

    let mut notes = Vec::new();
    for balancer in foreign_balancers(site, routes, &old) {
        if let Some(address) = &gone {
            notes.push(format!(
                "remove {address} from {balancer} yourself, or with --before-node"
            ));
        }
        if let Some(address) = successor {
            notes.push(format!(
                "add {address} to {balancer} yourself, or with --after-node"
            ));
        }
    }
    notes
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
        .map(|route| route.host.as_str())
        .collect();
    if !hosts.is_empty() {
        balancers.push(format!("the local load balancer on {}", hosts.join(", ")));
    }
    balancers
}

/// Returns a refusal if an add-on knows only the API server that leaves. kopsrun can't change that
/// for good, because Helm or an operator would put it back.
fn find_cut_off_add_on(
    site: &ClusterSite,
    leaving_node: LeavingControlPlane<'_>,
    state: &ClusterState,
) -> PlanResult<Option<OperationError>> {
    let old = leaving_node.names(site);
    let mut fixed = state.fixed_api_addresses()?.clone();
    fixed.retain(|_, own| !own.is_disjoint(&old));
    let Some(address) = fixed.values().find_map(|own| own.intersection(&old).next()) else {
        return Ok(None);
    };

    let edits = fixed.keys().map(|object| {
        format!("set {API_HOST_VARIABLE} to another API server, and restart the pods: kubectl edit {object}")
    });
    let why = OperationError::new(format!(
        "an add-on reaches the API server only at {address}, which is {}",
        leaving_node.host
    ));
    Ok(Some(why.hints(edits).hint(
        "change its source too: Cilium's k8sServiceHost, or Calico's ConfigMap kubernetes-services-endpoint",
    )))
}

/// Returns a refusal if a node would, or might, be left without an API server.
fn find_cut_off_node(
    site: &ClusterSite,
    leaving_node: LeavingControlPlane<'_>,
    routes: &[NodeRoute],
    can_move: bool,
    state: &ClusterState,
) -> PlanResult<Option<OperationError>> {
    let leaving = leaving_node.host;
    let old = leaving_node.names(site);
    if node::address(site, leaving).is_none() && routes.iter().any(|route| route.is_external(site))
    {
        return Ok(Some(
            OperationError::new(format!(
                "nodes may depend on {leaving}, but its IP address is not in the inventory"
            ))
            .hint("set `ip` for all control-plane nodes"),
        ));
    }

    for route in routes.iter().filter(|route| !route.has_balancer) {
        let Some((host, _)) = &route.kubelet else {
            continue;
        };
        let only = OperationError::new(format!(
            "{} reaches the API server only at {host}, which is {leaving}",
            route.host
        ));
        if old.contains(host) && !can_move {
            return Ok(Some(only.hint(suggest_command(
                "first add a control-plane node",
                "kopsrun add-node NODE",
            ))));
        }
        if !old.contains(host) && !route.targets.is_empty() && route.targets.is_subset(&old) {
            return Ok(Some(only.hint(format!(
                "make {host} resolve to another control-plane node"
            ))));
        }
    }

    if !state
        .api_endpoint()?
        .and_then(host_and_port)
        .is_some_and(|(host, _)| old.contains(&host))
        || routes.iter().any(|route| route.has_balancer)
    {
        return Ok(None);
    }

    let nodes = state.nodes()?;
    let hosts = routes
        .iter()
        .map(|route| route.host.as_str())
        .chain([leaving]);
    let read: BTreeSet<&str> = hosts
        .filter_map(|host| state.find_node(site, nodes, host))
        .map(node::name)
        .collect();

    let unread = nodes
        .iter()
        .filter(|node| kube::is_ready(node))
        .map(node::name)
        .find(|name| !read.contains(name));
    Ok(unread.map(|name| {
        OperationError::new(format!(
            "{leaving} is the cluster's API endpoint, and kopsrun can't update the kubeconfig on {name}"
        ))
        .hint(format!(
            "add {name} to the group kube_node, and make it reachable over SSH"
        ))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn an_unknown_address_may_be_that_of_the_leaving_node() {
        let cluster =
            TestCluster::with_inventory("[kube_control_plane]\nnode1\n[kube_node]\nnode4\n");
        let route = serde_json::json!({
            "host": "node4", "kubeconfig": "kubelet.conf", "kubelet": ["10.0.0.1", 6443],
            "targets": ["10.0.0.1"], "has_balancer": false, "servers": ["10.0.0.1"],
            "restart_due": false, "held": [],
        });
        let routes: [NodeRoute; 1] = [serde_json::from_value(route).expect("a route")];
        let leaving = LeavingControlPlane::with_all_addresses("node1");

        let found = PlantedState::new(&cluster.cx)
            .result(|state| find_cut_off_node(&cluster.cx.site, leaving, &routes, false, state));

        assert_eq!(
            found.expect("a refusal").message,
            "nodes may depend on node1, but its IP address is not in the inventory"
        );
    }
}
