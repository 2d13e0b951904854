//! A node's name may stay while its address goes: its successor, or the machine itself, has another one. Or both are gone, and a
//! balancer still lists the address.

use super::NodeRoute;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::host::list_addresses;
use crate::facts::node;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::PORT;
use kopsrun_cluster::pki::port_certificate;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// All of `addresses` if the machine has none of them, else none. A node reports its addresses itself, and one of them may be a virtual
/// one: so they don't count where the inventory gives one to any host, or an API server is ready there.
pub(crate) async fn find(
    site: &ClusterSite,
    machine: &RemoteHost,
    addresses: impl IntoIterator<Item = String>,
) -> BTreeSet<String> {
    let former = keep_if_unlisted(site, addresses);
    if former.is_empty() || !super::names_of(site, &machine.name).is_disjoint(&former) {
        return BTreeSet::new();
    }
    let is_gone = lacks_all(machine, &former).await;
    let serves = former
        .iter()
        .map(|address| super::is_ready(machine, address, PORT));
    if is_gone && !join_all(serves).await.contains(&true) {
        former
    } else {
        BTreeSet::new()
    }
}

/// The machine has none of these addresses. False where it can't be asked, or they are only names and wildcards.
pub(crate) async fn lacks_all(
    machine: &RemoteHost,
    addresses: impl IntoIterator<Item = &String>,
) -> bool {
    let plain: Vec<IpAddr> = addresses
        .into_iter()
        .filter_map(|text| plain_ip(text))
        .collect();
    let has_one = |own: Vec<String>| {
        own.iter()
            .filter_map(|one| plain_ip(one))
            .any(|ip| plain.contains(&ip))
    };
    !plain.is_empty() && !list_addresses(machine).await.map_or(true, has_one)
}

fn plain_ip(text: &str) -> Option<IpAddr> {
    let ip: IpAddr = text.parse().ok()?;
    (!ip.is_loopback() && !ip.is_unspecified()).then_some(ip)
}

/// All of `addresses` if the inventory gives none of them to a host, else none.
pub(crate) fn keep_if_unlisted(
    site: &ClusterSite,
    addresses: impl IntoIterator<Item = String>,
) -> BTreeSet<String> {
    let mut former: BTreeSet<String> = addresses.into_iter().collect();
    former.retain(|address| plain_ip(address).is_some());
    let is_listed = |host: &str| !super::names_of(site, host).is_disjoint(&former);
    if site.inventory.hosts().iter().any(|host| is_listed(host)) {
        BTreeSet::new()
    } else {
        former
    }
}

/// Addresses in the API server lists of these nodes that no host of the inventory has and no node, and at which nothing answers.
pub(crate) async fn dead_backends(site: &ClusterSite, routes: &[NodeRoute]) -> BTreeSet<String> {
    // A balancer that lists no address of the inventory may know the control plane by another network.
    let is_plane = |address: &String| super::plane_at(site, address).is_some();
    let routes: Vec<&NodeRoute> = routes
        .iter()
        .filter(|route| route.has_balancer && route.targets.iter().any(is_plane))
        .collect();
    let mut dead: BTreeSet<String> = routes.iter().flat_map(|r| r.targets.clone()).collect();
    dead.retain(|address| !keep_if_unlisted(site, [address.clone()]).is_empty());
    if dead.is_empty() {
        return dead;
    }
    let Ok(kube) = node::open(site).await else {
        return BTreeSet::new();
    };
    let Ok(nodes) = kube.nodes().await else {
        return BTreeSet::new();
    };
    for address in nodes
        .iter()
        .flat_map(|one| node::addresses(one).take_to_hold_up())
    {
        dead.remove(address);
    }
    // Silence proves something only where other addresses are heard.
    let answers = join_all(routes.iter().map(|route| route.answers())).await;
    if answers.contains(&false) {
        return BTreeSet::new();
    }
    let mut asked = Vec::new();
    for route in routes {
        for address in route.targets.intersection(&dead) {
            for port in super::api_ports(route.kubelet.as_ref()) {
                asked.push(async move {
                    let shown = port_certificate::server_certificate(&route.remote, address, port);
                    shown.await.map(|_| address.clone())
                });
            }
        }
    }
    let alive: BTreeSet<String> = join_all(asked).await.into_iter().flatten().collect();
    &dead - &alive
}
