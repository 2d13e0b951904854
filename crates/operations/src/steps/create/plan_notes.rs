//! What the plan says about the new cluster: above all what can't be changed later.

use super::create_context::CreateContext;
use crate::facts::kubespray_variables;
use crate::wording::count_of;
use host::suggestions::nearest;

/// A misspelt one would get its default in silence, and keep it for the life of the cluster.
const LASTING_VARIABLES: [&str; 12] = [
    "apiserver_loadbalancer_domain_name",
    "cluster_name",
    "dns_domain",
    "kube_addon_manifests",
    "kube_pods_subnet",
    "kube_proxy_configuration",
    "kube_service_addresses",
    "kubeadm_cluster_configuration",
    "kubelet_cgroup_driver",
    "kubelet_configuration",
    "loadbalancer_apiserver",
    "supplementary_addresses_in_ssl_keys",
];

pub(super) fn describe_cluster(creation: &CreateContext) -> Vec<String> {
    let control_plane_hosts = &creation.spec.control_plane_hosts;
    let [pods, services, domain] = creation.networking();
    let mut notes = vec![
        format!(
            "Kubernetes v{} with {} and {}; API endpoint: {}",
            creation.version,
            count_of(control_plane_hosts.len(), "control-plane node"),
            count_of(
                creation.nodes.len() - control_plane_hosts.len(),
                "worker node"
            ),
            creation.describe_endpoint()
        ),
        format!(
            "pods {pods}, services {services}, DNS domain {domain}; these and the endpoint can't be changed later"
        ),
    ];
    if creation.spec.workers.is_empty() {
        notes
            .push("no host is in the group 'kube_node', so no node takes ordinary pods".to_owned());
    }
    if let Ok(variables) = creation.cx.site.inventory.vars(creation.init_node().host()) {
        notes.extend(find_misspelt(&Vec::from_iter(
            variables.keys().map(|name| &**name),
        )));
    }
    notes.extend(kubespray_variables::warn_of_unused(
        &creation.cx.site,
        &creation.spec.hosts(),
    ));
    notes
}

fn find_misspelt(names: &[&str]) -> Vec<String> {
    let unknown = || {
        names
            .iter()
            .copied()
            .filter(|name| !LASTING_VARIABLES.contains(name))
    };
    let unset = LASTING_VARIABLES
        .iter()
        .filter(|known| !names.contains(known));
    let notes = unset.filter_map(|known| {
        let near = nearest(known, unknown(), 1).pop()?;
        Some(format!(
            "the variable `{near}` is not used here; did you mean `{known}`?"
        ))
    });
    notes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_near_miss_is_named_unless_the_variable_is_set_too() {
        let notes = find_misspelt(&["kube_version", "kube_pod_subnet", "kubelet_configuration"]);
        assert!(
            matches!(&notes[..], [note] if note.ends_with("`kube_pods_subnet`?")),
            "{notes:?}"
        );
        assert_eq!(
            find_misspelt(&["kube_pod_subnet", "kube_pods_subnet"]),
            [""; 0]
        );
    }
}
