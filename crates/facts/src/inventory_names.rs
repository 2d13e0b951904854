//! Finds misspelt variables and groups in the inventory. They would be silently ignored, and the
//! default that is used instead may last for the life of the cluster.

use super::kubespray_variables;
use host::suggestions::nearest;
use kopsrun_language::inventory::Inventory;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables::{OF_ALL, OF_CLUSTER, OF_HOSTS, UnreadVariable};
use kopsrun_step_engine::{OperationError, groups};
use std::collections::BTreeSet;

/// Returns whether `name` looks like a misspelling of `known`: only the underscores differ, or
/// exactly one word differs a little or is cut short.
///
/// The rule is narrow because kubespray has hundreds of variables that begin like kopsrun's. Words
/// of up to three letters don't count, because they all resemble each other.
fn is_misspelling(name: &str, known: &str) -> bool {
    let mut differing = name
        .split('_')
        .zip(known.split('_'))
        .filter(|(word, meant)| word != meant);
    if name.split('_').count() != known.split('_').count() {
        return name
            .split('_')
            .flat_map(str::chars)
            .eq(known.split('_').flat_map(str::chars))
            && !name.starts_with('_');
    }

    let first = differing.next();
    differing.next().is_none()
        && first.is_some_and(|(word, meant)| {
            meant.len() > 3 && !nearest(meant, [word], 1).is_empty()
                || word.len() > 3 && meant.starts_with(word)
        })
}

fn is_read(name: &str) -> bool {
    OF_CLUSTER.contains(&name) || OF_HOSTS.contains(&name) || OF_ALL.contains(&name)
}

/// Returns the variable of which `name` is a misspelling, unless `name` is itself a known variable.
fn find_meant(name: &str) -> Option<&'static str> {
    // Ansible has many more names like these.
    let is_ansibles =
        |known: &str| known.starts_with("ansible_") || known.starts_with("inventory_");
    let mut all = OF_CLUSTER.iter().chain(OF_HOSTS).chain(OF_ALL).copied();
    let meant = all.find(|known| is_misspelling(name, known) && !is_ansibles(known))?;
    let is_known = is_read(name) || kubespray_variables::list_unread().contains_key(name);
    (!is_known).then_some(meant)
}

/// Lists each name of an [`UnreadVariable`] once, with the first place that has it. No value is rendered.
pub fn list_unread_variables(site: &ClusterSite) -> &[UnreadVariable] {
    let unread = &site.variables.unread;
    unread.get_or_init(|| scan_variables(&site.inventory))
}

fn scan_variables(inventory: &Inventory) -> Vec<UnreadVariable> {
    let of_all = inventory.group_vars("all").unwrap_or_default();
    let of_groups = inventory.groups().into_iter();
    let of_groups = of_groups.map(|group| inventory.group_vars(&group));
    let of_hosts = inventory.hosts().into_iter();
    let of_hosts = of_hosts.map(|host| inventory.own_vars(&host));

    // Thousands of hosts share the same names.
    let mut checked = BTreeSet::new();
    let mut unread = Vec::new();
    // A file that can't be read is reported where its values are needed.
    for (name, variable) in of_groups.chain(of_hosts).flatten().flatten() {
        if !checked.insert(name.clone()) {
            continue;
        }
        let advice = if OF_ALL.contains(&name.as_str()) && !of_all.contains_key(&name) {
            Some("set it for the group `all`".to_owned())
        } else {
            find_meant(&name).map(|meant| format!("did you mean {meant}?"))
        };
        if advice.is_some() || name.starts_with("kopsrun_") && !is_read(&name) {
            let place = variable.place.to_string();
            unread.push(UnreadVariable {
                name,
                place,
                advice,
            });
        }
    }
    unread
}

/// Returns the names of those variables of the host that kopsrun reads. None is rendered.
pub fn list_known_variables(site: &ClusterSite, host: &str) -> BTreeSet<String> {
    let all = site.inventory.vars(host).unwrap_or_default();
    let names = all.keys().map(ToString::to_string);
    let is_known = |name: &str| OF_CLUSTER.contains(&name) || OF_HOSTS.contains(&name);
    names.filter(|name| is_known(name)).collect()
}

/// Refuses if a variable has nearly the name of one that kopsrun reads, or is in the wrong place.
pub fn check_variable_names(site: &ClusterSite) -> Result<(), OperationError> {
    let mut unread = list_unread_variables(site).iter();
    match unread.find(|variable| variable.advice.is_some()) {
        None => Ok(()),
        Some(variable) => Err(OperationError::new(variable.to_string())
            .hint("correct it; if it is a variable of your own, give it another name")),
    }
}

/// Returns notes on the hosts and values in the inventory that have no effect.
pub fn warn_of_ignored(site: &ClusterSite) -> Vec<String> {
    let repeated = site.inventory.list_repeated_vars().into_iter();
    let ours = repeated.filter(|(name, ..)| OF_CLUSTER.contains(name));
    let notes = ours.map(|(name, first, other)| {
        format!("IGNORED: `{name}` in {first}, because {other} replaces it whole")
    });
    notes.chain(warn_of_other_hosts(site)).collect()
}

fn warn_of_other_hosts(site: &ClusterSite) -> Option<String> {
    let members: BTreeSet<_> = [groups::servers(site), groups::workers(site)]
        .concat()
        .into_iter()
        .collect();
    let mut others: Vec<_> = site
        .inventory
        .hosts()
        .iter()
        .map(ToString::to_string)
        .collect();
    // `bastion` is kubespray's name for its jump host.
    others.retain(|host| !members.contains(host) && host != "bastion");
    let reason = "LEFT OUT: not in the group kube_control_plane, etcd or kube_node".to_owned();
    (!others.is_empty()).then(|| {
        kopsrun_cluster::common_cause::CommonCause {
            hosts: others,
            reason,
        }
        .to_string()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_misspellings_are_refused() {
        let wrong = "kublet_configuration kubeadm_patch kube_addons_manifests kube_pod_subnet node_lables kube_verison kubelet_config kubeversion kopsrun_store kopsrun_hostkey kubespay_dir provisoner";
        for name in wrong.split(' ') {
            assert!(find_meant(name).is_some(), "{name}");
        }
        let others = "kubeadm_images kubeadm_patches_dir kube_control_plane_port kubeadm_phases go_proxy _kube_version ansible_hosts etcd_access_addresses";
        for name in others.split(' ').chain(OF_CLUSTER.iter().copied()) {
            assert_eq!(find_meant(name), None, "{name}");
        }
    }
}
