//! kubespray's variables in the inventory of a cluster that kopsrun creates. Many have the same names, so people expect all to work.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::variables::{self, OF_CLUSTER};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// A line for each that changes a cluster: its name, and `off` if that is its default. `kubespray_variables.sh` writes it.
const ALL: &str = include_str!("kubespray_variables.txt");

/// Without these the cluster wouldn't start, or would be another one for good: the name, the one value that holds, and the way out.
const UNSUPPORTED: [(&str, &str, &str); 6] = [
    (
        "container_manager",
        "containerd",
        "kopsrun installs only containerd",
    ),
    (
        "kube_vip_enabled",
        "",
        "kopsrun doesn't install kube-vip; use a load balancer that exists, or remove `loadbalancer_apiserver` too and get nginx on each worker",
    ),
    (
        "kube_proxy_remove",
        "",
        "kopsrun always installs kube-proxy",
    ),
    ("ipv6_stack", "", "kopsrun creates no dual-stack network"),
    (
        "enable_dual_stack_networks",
        "",
        "kopsrun creates no dual-stack network",
    ),
    (
        "kube_apiserver_port",
        "6443",
        "the API servers of a new cluster listen on port 6443",
    ),
];

fn is_off(value: &Json) -> bool {
    let text = value.to_string();
    let text = text.trim_matches('"');
    ["", "null", "[]", "{}"].contains(&text) || host::parse_boolean(text) == Some(false)
}

fn is_supported(value: &Json, supported: &str) -> bool {
    is_off(value) || value.to_string().trim_matches('"') == supported
}

/// # Errors
/// A host has a variable that asks for a cluster which kopsrun can't create.
pub(crate) fn refuse_unsupported(site: &ClusterSite, hosts: &[String]) -> Result<(), StepFailure> {
    let mut hints = Vec::new();
    for (name, supported, way_out) in UNSUPPORTED {
        for host in hosts {
            if let Some(value) = site
                .variable(host, variables::name_unsupported(name))?
                .filter(|value| !is_supported(value, supported))
            {
                hints.push(format!("`{name}: {value}`: {way_out}"));
                break;
            }
        }
    }
    if hints.is_empty() {
        return Ok(());
    }
    let message = "the inventory has variables of kubespray that kopsrun can't follow".to_owned();
    Err(StepFailure { message, hints }.hint(
        "remove them, or create the cluster with kubespray; kopsrun can maintain it afterwards",
    ))
}

/// A note that names the variables which kopsrun doesn't read. `consequence` follows "so they".
pub(crate) fn warn_of_unused(
    site: &ClusterSite,
    hosts: &[String],
    consequence: &str,
) -> Option<String> {
    let known = list_unread();
    let mut unused = BTreeSet::new();
    for host in hosts {
        for (name, variable) in &site.inventory.vars(host).ok()? {
            let Some((name, is_off_by_default)) = known
                .get_key_value(&**name)
                .filter(|(name, _)| !unused.contains(**name))
            else {
                continue;
            };
            // A template isn't rendered: it may need kubespray's defaults, or write a file as `lookup('password', …)` does.
            let value = variable.value.to_json();
            if value.to_string().contains("{{") || changes_cluster(name, *is_off_by_default, &value)
            {
                unused.insert(*name);
            }
        }
    }
    (!unused.is_empty()).then(|| {
        format!(
            "kopsrun doesn't read these variables of kubespray, so they {consequence}: {}",
            Vec::from_iter(unused).join(", ")
        )
    })
}

/// By name, whether it is off by default.
pub(super) fn list_unread() -> BTreeMap<&'static str, bool> {
    let lines = ALL.lines().filter(|line| !line.starts_with('#'));
    let mut all = BTreeMap::from_iter(lines.map(|line| {
        line.strip_suffix(" off")
            .map_or((line, false), |name| (name, true))
    }));
    all.retain(|name, _| !OF_CLUSTER.contains(name) && !variables::OF_HOSTS.contains(name));
    all
}

fn changes_cluster(name: &str, is_off_by_default: bool, value: &Json) -> bool {
    match UNSUPPORTED.iter().find(|entry| entry.0 == name) {
        Some((_, supported, _)) => !is_supported(value, supported),
        None => !(is_off_by_default && is_off(value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_variable_is_named_unless_it_is_read_or_asks_for_nothing() {
        let known = list_unread();
        let is_named = |name, value| {
            known
                .get(name)
                .is_some_and(|off| changes_cluster(name, *off, &value))
        };
        assert!(
            is_named("metallb_enabled", json!(true))
                && !is_named("metallb_enabled", json!("False"))
        );
        assert!(
            is_named("kube_proxy_mode", json!("ipvs"))
                && is_named("kubelet_rotate_certificates", json!(false))
        );
        assert!(
            is_named("container_manager", json!("crio"))
                && !is_named("container_manager", json!("containerd"))
        );
        assert!(
            !is_named("http_proxy", json!("http://proxy"))
                && !is_named("download_run_once", json!(true))
        );
    }

    #[test]
    fn every_variable_that_counts_as_read_is_documented() {
        let docs = [
            include_str!("../../../../docs/apply.md"),
            include_str!("../../../../docs/settings.md"),
        ]
        .concat();
        for name in OF_CLUSTER
            .iter()
            .copied()
            .chain(UNSUPPORTED.map(|entry| entry.0))
        {
            assert!(docs.contains(&format!("`{name}")), "{name}");
        }
    }
}
