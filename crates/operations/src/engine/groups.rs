//! Which hosts the inventory gives which role.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use std::collections::BTreeSet;

/// The groups whose hosts run the control plane: kubespray's, and its older names.
pub const PLANES: [&str; 3] = ["kube_control_plane", "kube_master", "kube-master"];

/// The same for nodes that take pods.
pub(crate) const WORKERS: [&str; 2] = ["kube_node", "kube-node"];

/// The groups that kubespray's playbooks make while they run (its role `dynamic_groups`), each with the groups whose hosts it gets. Its
/// sample inventory has nearly all settings in `group_vars/k8s_cluster`, and no such group.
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

/// Hosts of the control plane, as the inventory has them.
pub fn control_plane_hosts(site: &ClusterSite) -> Vec<String> {
    hosts_of(site, &PLANES)
}

/// Hosts that take pods, as the inventory has them: some may be of the control plane too.
pub fn workers(site: &ClusterSite) -> Vec<String> {
    hosts_of(site, &WORKERS)
}

/// With more workers than these, an overview or a plan doesn't ask each of them for what it only shows.
pub(crate) const FEW_WORKERS: usize = 20;

/// Workers that run neither the control plane nor etcd.
pub fn plain_workers(site: &ClusterSite) -> Vec<String> {
    let (mut hosts, servers) = (workers(site), servers(site));
    hosts.retain(|host| !servers.contains(host));
    hosts
}

/// Hosts that are meant to be nodes of either kind, each once.
pub(crate) fn planes_and_workers(site: &ClusterSite) -> BTreeSet<String> {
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
pub const GROUP: &str = "etcd";

/// By the inventory.
pub(crate) fn is_member(site: &ClusterSite, host: &str) -> bool {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    group.iter().any(|member| member.as_ref() == host)
}

/// The hosts of the group: at least one.
pub(crate) fn list_group(site: &ClusterSite) -> Result<Vec<String>, StepFailure> {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    if group.is_empty() {
        return Err(StepFailure::new(format!(
            "the inventory has no group '{GROUP}' with hosts in it"
        )));
    }
    Ok(group.iter().map(ToString::to_string).collect())
}

/// Hosts whose certificates nobody renews by himself: those of the control plane and of etcd.
pub fn servers(site: &ClusterSite) -> Vec<String> {
    let mut hosts = control_plane_hosts(site);
    for host in etcd_hosts(site) {
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    hosts
}

/// Hosts through which etcd is reached.
pub fn etcd_hosts(site: &ClusterSite) -> Vec<String> {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    group.iter().map(ToString::to_string).collect()
}

/// The end of a hint that leaves hosts out. `selected`: those of the operator's own `--limit`, which the hint must not widen.
pub(crate) fn advise_limit(site: &ClusterSite, selected: &[String], left_out: &[&str]) -> String {
    const MOST_NAMES: usize = 8;
    let without = left_out.join(":!");
    let mut all = planes_and_workers(site).into_iter().chain(etcd_hosts(site));
    let mut rest = Vec::from_iter(selected.iter().map(String::as_str));
    rest.retain(|host| !left_out.contains(host));
    match rest.len() {
        _ if all.all(|host| selected.contains(&host)) => format!("--limit 'all:!{without}'"),
        0 => "choose other hosts for --limit".to_owned(),
        1..=MOST_NAMES => format!("--limit {}", rest.join(",")),
        _ => format!("add ':!{without}' to the pattern of --limit"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::TestCluster;

    #[test]
    fn a_hint_never_widens_the_limit() {
        let site = &TestCluster::new().cx.site;
        let all = Vec::from_iter(site.inventory.hosts().iter().map(ToString::to_string));
        assert_eq!(advise_limit(site, &all, &["node2"]), "--limit 'all:!node2'");
        assert_eq!(advise_limit(site, &all[..2], &["node2"]), "--limit node1");
    }
}
