//! A node's name may stay while its address goes: its successor, or the machine itself, has another one.

use crate::engine::cluster_site::ClusterSite;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::PORT;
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
    let own = machine.script("ip -o addr").await;
    let is_gone = own.is_ok_and(|own| !own.split([' ', '/']).any(|word| former.contains(word)));
    let serves = former
        .iter()
        .map(|address| super::is_ready(machine, address, PORT));
    match is_gone && !join_all(serves).await.contains(&true) {
        true => former,
        false => BTreeSet::new(),
    }
}

/// All of `addresses` if the inventory gives none of them to a host, else none.
pub(crate) fn keep_if_unlisted(
    site: &ClusterSite,
    addresses: impl IntoIterator<Item = String>,
) -> BTreeSet<String> {
    let is_plain = |ip: IpAddr| !ip.is_loopback() && !ip.is_unspecified();
    let mut former: BTreeSet<String> = addresses.into_iter().collect();
    former.retain(|address| address.parse().is_ok_and(is_plain));
    let is_listed = |host: &str| !super::names_of(site, host).is_disjoint(&former);
    match site.inventory.hosts().iter().any(|host| is_listed(host)) {
        true => BTreeSet::new(),
        false => former,
    }
}
