//! Finds addresses that a node no longer has. A node's name may stay while its address changes,
//! because its successor or the machine itself has another one. Or the node is gone, and a load
//! balancer still lists its address.

use super::NodeRoute;
use crate::host::list_addresses;
use crate::node;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::PORT;
use kopsrun_cluster::pki::port_certificate;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Returns the IP addresses among `addresses` if the machine has none of them, and otherwise an
/// empty set.
///
/// A node reports its addresses itself, and one of them may be a virtual IP. So the result is also
/// empty if the inventory gives one of them to a host, or if an API server is ready at one.
pub async fn find(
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

/// Returns true if the machine has none of `addresses`. Returns false if it can't be queried, or if
/// they are only names, loopback addresses and wildcards.
pub(crate) async fn lacks_all(
    machine: &RemoteHost,
    addresses: impl IntoIterator<Item = &String>,
) -> bool {
    let actual = list_addresses(machine).await;
    actual.is_ok_and(|actual| has_none_of(&actual, addresses))
}

/// Does the check of [`lacks_all`] for a machine whose addresses are `actual`.
pub fn has_none_of<'a>(actual: &[String], addresses: impl IntoIterator<Item = &'a String>) -> bool {
    let plain: Vec<IpAddr> = addresses
        .into_iter()
        .filter_map(|text| plain_ip(text))
        .collect();
    let mut actual = actual.iter().filter_map(|text| plain_ip(text));
    !plain.is_empty() && !actual.any(|ip| plain.contains(&ip))
}

fn plain_ip(text: &str) -> Option<IpAddr> {
    let ip: IpAddr = text.parse().ok()?;
    (!ip.is_loopback() && !ip.is_unspecified()).then_some(ip)
}

/// Returns the IP addresses among `addresses` if the inventory gives none of them to a host, and
/// otherwise an empty set.
pub fn keep_if_unlisted(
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

/// Returns the dead addresses in the load balancers of these nodes: those that belong to no host of
/// the inventory and to no Node, and at which nothing answers.
pub async fn dead_backends(site: &ClusterSite, routes: &[NodeRoute]) -> BTreeSet<String> {
    // Skip a load balancer that lists no address of the inventory: it may reach the control plane
    // through another network.
    let is_control_plane = |address: &String| super::find_control_plane_at(site, address).is_some();
    let routes: Vec<&NodeRoute> = routes
        .iter()
        .filter(|route| route.has_balancer && route.targets.iter().any(is_control_plane))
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
        .flat_map(|node| node::addresses(node).use_to_refuse_or_wait())
    {
        dead.remove(address);
    }

    // A missing answer proves something only if these nodes reach an API server at all.
    let answers = join_all(routes.iter().map(|route| route.answers(site))).await;
    if answers.contains(&false) {
        return BTreeSet::new();
    }

    let mut probes = Vec::new();
    for route in routes {
        for address in route.targets.intersection(&dead) {
            for port in super::api_ports(route.kubelet.as_ref()) {
                probes.push(async move {
                    // An address that can't be tried is not known to be dead.
                    let Ok(remote) = site.host(&route.host).await else {
                        return Some(address.clone());
                    };
                    let shown = port_certificate::server_certificate(&remote, address, port);
                    shown.await.map(|_| address.clone())
                });
            }
        }
    }
    let alive: BTreeSet<String> = join_all(probes).await.into_iter().flatten().collect();
    &dead - &alive
}
