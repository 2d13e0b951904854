//! The roles of hosts, as the groups of the inventory define them.

use crate::OperationError;
use crate::cluster_site::ClusterSite;
use crate::hint::{OperatorHint, suggest_options};
use std::collections::BTreeSet;

/// The groups whose hosts run the control plane: kubespray's, and its older names.
pub const CONTROL_PLANE: [&str; 3] = ["kube_control_plane", "kube_master", "kube-master"];

/// The groups whose hosts are worker nodes: kubespray's, and its older name.
pub const WORKERS: [&str; 2] = ["kube_node", "kube-node"];

/// The groups that kubespray creates at run time (in its role `dynamic_groups`), each with the
/// groups whose hosts it gets. Its sample inventory keeps nearly all settings in
/// `group_vars/k8s_cluster`, but does not define that group.
pub const DERIVED: &[(&str, &[&str])] = &[
    ("kube_control_plane", &["kube_master", "kube-master"]),
    ("kube_node", &["kube-node"]),
    ("calico_rr", &["calico-rr"]),
    ("no_floating", &["no-floating"]),
    (
        "k8s_cluster",
        &["kube_control_plane", "kube_node", "calico_rr"],
    ),
];

/// Returns true if `group` gives its hosts a role in the cluster.
pub fn is_cluster_group(group: &str) -> bool {
    let mut derived = DERIVED.iter();
    group == ETCD || derived.any(|(name, sources)| *name == group || sources.contains(&group))
}

/// Returns the control-plane hosts of the inventory.
pub fn control_plane_hosts(site: &ClusterSite) -> Vec<String> {
    hosts_of(site, &CONTROL_PLANE)
}

/// Returns the worker hosts of the inventory. Some of them may also be control-plane hosts.
pub fn workers(site: &ClusterSite) -> Vec<String> {
    hosts_of(site, &WORKERS)
}

/// With more workers than this, an overview or a plan does not query each of them for data that it
/// only displays.
pub const FEW_WORKERS: usize = 20;

/// Returns the workers that run neither the control plane nor etcd.
pub fn plain_workers(site: &ClusterSite) -> Vec<String> {
    let mut hosts = workers(site);
    let servers = servers(site);
    hosts.retain(|host| !servers.contains(host));
    hosts
}

/// Returns the hosts that are meant to be control-plane nodes or worker nodes.
pub fn control_planes_and_workers(site: &ClusterSite) -> BTreeSet<String> {
    control_plane_hosts(site)
        .into_iter()
        .chain(workers(site))
        .collect()
}

fn hosts_of(site: &ClusterSite, groups: &[&str]) -> Vec<String> {
    let groups = groups.iter().filter_map(|g| site.inventory.group_hosts(g));
    let mut hosts: Vec<String> = groups.flatten().map(|host| host.to_string()).collect();
    // Inventories that were migrated list a host under the old and the new name.
    let mut seen = BTreeSet::new();
    hosts.retain(|host| seen.insert(host.clone()));
    hosts
}

/// The group of the inventory whose hosts run etcd.
pub const ETCD: &str = "etcd";

/// Returns true if `host` is in the etcd group of the inventory.
pub fn is_member(site: &ClusterSite, host: &str) -> bool {
    let group = site.inventory.group_hosts(ETCD).unwrap_or_default();
    group.iter().any(|member| member.as_ref() == host)
}

/// Returns the hosts of the etcd group. Fails if there are none.
pub fn require_etcd_hosts(site: &ClusterSite) -> Result<Vec<String>, OperationError> {
    let group = site.inventory.group_hosts(ETCD).unwrap_or_default();
    if group.is_empty() {
        return Err(OperationError::new(format!(
            "the inventory has no group '{ETCD}' with hosts in it"
        )));
    }
    Ok(group.iter().map(ToString::to_string).collect())
}

/// Returns the control-plane hosts and the etcd hosts, each once. These are the hosts whose
/// certificates are not renewed automatically.
pub fn servers(site: &ClusterSite) -> Vec<String> {
    let mut hosts = control_plane_hosts(site);
    for host in etcd_hosts(site) {
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    hosts
}

/// Returns the hosts of the etcd group, through which etcd is reached.
pub fn etcd_hosts(site: &ClusterSite) -> Vec<String> {
    let group = site.inventory.group_hosts(ETCD).unwrap_or_default();
    group.iter().map(ToString::to_string).collect()
}

/// Returns a hint that shows how to exclude the hosts `left_out` with `--limit`.
/// `selected` are the hosts of the operator's own `--limit`, which the hint must not widen.
pub fn advise_limit(
    purpose: &str,
    site: &ClusterSite,
    selected: &[String],
    left_out: &[&str],
) -> OperatorHint {
    const MAX_NAMES: usize = 8;

    let without = left_out.join(":!");
    let mut all = control_planes_and_workers(site)
        .into_iter()
        .chain(etcd_hosts(site));
    let mut rest: Vec<_> = selected.iter().map(String::as_str).collect();
    rest.retain(|host| !left_out.contains(host));

    let limit = |pattern: String| suggest_options(purpose, "--limit").value(&pattern);
    match rest.len() {
        _ if all.all(|host| selected.contains(&host)) => limit(format!("all:!{without}")),
        0 => format!("{purpose}: choose other hosts for --limit").into(),
        1..=MAX_NAMES => limit(rest.join(",")),
        _ => format!("{purpose}: add ':!{without}' to the pattern of --limit").into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::TestCluster;

    #[test]
    fn a_hint_never_widens_the_limit() {
        let site = &TestCluster::new().cx.site;
        let hosts = site.inventory.hosts();
        let all: Vec<_> = hosts.iter().map(ToString::to_string).collect();
        let advise = |selected: &[String]| advise_limit("or", site, selected, &["node2"]);
        assert_eq!(advise(&all), "or: --limit 'all:!node2'");
        assert_eq!(advise(&all[..2]), "or: --limit node1");
    }

    #[test]
    fn an_inventory_without_etcd_hosts_is_refused() {
        for inventory in ["[kube_node]\nnode4\n", "[etcd]\n[kube_node]\nnode4\n"] {
            let cluster = TestCluster::with_inventory(inventory);
            let why = require_etcd_hosts(&cluster.cx.site).expect_err(inventory);
            assert_eq!(
                why.message,
                "the inventory has no group 'etcd' with hosts in it"
            );
        }
    }
}
