//! The name of a cluster on the web page and in a kubeconfig. Kubernetes itself has no such name.

use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::variables;
use std::path::Path;

/// Names that don't identify a cluster: defaults of kubespray and kubeadm, and usual file names.
const GENERIC: [&str; 5] = [
    "cluster.local",
    "kubernetes",
    "inventory",
    "inventories",
    "hosts",
];

pub fn guess_name(site: &ClusterSite) -> String {
    let control_plane_hosts = groups::control_plane_hosts(site);
    // The name is only shown, so a variable that can't be read leaves the guess to the path.
    let variable = control_plane_hosts
        .first()
        .and_then(|host| site.variable(host, variables::CLUSTER_NAME).ok()?);
    choose_name(variable, &site.cluster)
}

/// Returns the first name that is not generic: the variable, the file stem of the first inventory,
/// or one of its directories. `inventories` is a comma-separated list of paths.
fn choose_name(variable: Option<String>, inventories: &str) -> String {
    let first = Path::new(inventories.split(',').next().unwrap_or_default());
    let folders = first.ancestors().skip(1).filter_map(Path::file_name);
    let names = first.file_stem().into_iter().chain(folders);
    let names = names.map(|name| name.to_string_lossy().into_owned());
    let mut names = variable.into_iter().chain(names);
    let name = names.find(|name| !GENERIC.contains(&name.as_str()));
    name.unwrap_or_else(|| "cluster".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generic_names_are_passed_over() {
        for (variable, inventories, name) in [
            (Some("shop"), "/srv/prod.yml", "shop"),
            (Some("cluster.local"), "/srv/prod.yml,/srv/more.yml", "prod"),
            (None, "/srv/inventory/eu.prod/hosts.ini", "eu.prod"),
            (None, "/inventory.yml", "cluster"),
        ] {
            assert_eq!(choose_name(variable.map(str::to_owned), inventories), name);
        }
    }
}
