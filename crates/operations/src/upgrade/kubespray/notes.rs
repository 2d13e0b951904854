//! Says in the plan what else kubespray upgrades and restarts. No I/O.

use super::{KubesprayInput, KubesprayUpgrade};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_state::PlanResult;
use kopsrun_step_engine::variables::{self, Variable};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanImpact, groups};
use kopsrun_steps::kubespray::KubespraySettings;
use std::collections::BTreeMap;

/// The values of `kube_network_plugin` that have a version.
const NETWORK_PLUGINS: [(&str, Variable<String>); 5] = [
    ("calico", variables::CALICO_VERSION),
    ("cilium", variables::CILIUM_VERSION),
    ("flannel", variables::FLANNEL_VERSION),
    ("kube-ovn", variables::KUBE_OVN_VERSION),
    ("kube-router", variables::KUBE_ROUTER_VERSION),
];

/// The common add-ons, each with its switch and its version.
const ADD_ONS: [(&str, Variable<bool>, Variable<String>); 5] = [
    (
        "node-local DNS",
        variables::ENABLE_NODELOCALDNS,
        variables::NODELOCALDNS_VERSION,
    ),
    (
        "MetalLB",
        variables::METALLB_ENABLED,
        variables::METALLB_VERSION,
    ),
    (
        "ingress-nginx",
        variables::INGRESS_NGINX_ENABLED,
        variables::INGRESS_NGINX_VERSION,
    ),
    (
        "cert-manager",
        variables::CERT_MANAGER_ENABLED,
        variables::CERT_MANAGER_VERSION,
    ),
    (
        "metrics-server",
        variables::METRICS_SERVER_ENABLED,
        variables::METRICS_SERVER_VERSION,
    ),
];

impl KubesprayInput<'_> {
    pub(super) fn describe_upgrade(self, upgrade: &KubesprayUpgrade) -> PlanResult<Vec<String>> {
        let mut notes = upgrade.members.notes.clone();
        notes.extend(describe_runtimes(upgrade));

        let mut rebooted = Vec::new();
        for (host, node) in upgrade
            .nodes
            .iter()
            .filter(|(_, node)| node.upgrades_system)
        {
            let settings = node.checkout.read_settings(self.to, self.state)?;
            if settings
                .get(host, variables::SYSTEM_UPGRADE_REBOOT)?
                .as_deref()
                != Some("never")
            {
                rebooted.push(host);
            }
        }
        if !rebooted.is_empty() {
            let hosts = list_some(rebooted);
            notes.push(PlanImpact::Reboot.describe(format!("{hosts}, as `system_upgrade` asks")));
        }

        let control_plane_hosts = groups::control_plane_hosts(self.site);
        if let Some(host) = control_plane_hosts.first()
            && let Some(node) = upgrade.nodes.get(host)
        {
            let add_ons = list_add_ons(node.checkout.read_settings(self.to, self.state)?, host)?;
            notes.push(PlanImpact::Restart.describe(format!(
                "with {host}, on all nodes and without a drain: {}",
                add_ons.join(", ")
            )));
        }
        if let Some(first) = upgrade
            .first
            .as_ref()
            .filter(|host| upgrade.nodes.contains_key(*host))
        {
            notes.push(format!(
                "{first} is the first node, because kubespray upgrades the cluster's configuration with it"
            ));
        }
        Ok(notes)
    }
}

/// Returns one note for each change of a container runtime's version, and for each that stays.
fn describe_runtimes(upgrade: &KubesprayUpgrade) -> impl Iterator<Item = String> {
    let mut changes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (host, node) in &upgrade.nodes {
        let change = (&node.runtime, node.running_runtime);
        changes.entry(change).or_default().push(host);
    }

    changes
        .into_iter()
        .map(|(((name, wanted), running), hosts)| {
            let hosts = list_some(hosts);
            let wanted = wanted.as_deref().unwrap_or("the checkout's version");
            PlanImpact::Restart.describe(match (running, ReleaseVersion::parse(wanted)) {
                (Some(running), Some(new)) if new == running => {
                    format!("{name} on {hosts}, if its settings change; it stays at {running}")
                }
                (Some(running), Some(new)) if new < running => {
                    format!("{name} on {hosts}, which is DOWNGRADED from {running} to {wanted}")
                }
                (Some(running), _) => {
                    format!("{name} on {hosts}, which goes from {running} to {wanted}")
                }
                (None, _) => format!("{name} on {hosts}, which gets {wanted}"),
            })
        })
}

/// Lists the add-ons that kubespray applies with the first control-plane host, with their versions.
fn list_add_ons(settings: &KubespraySettings, host: &str) -> Result<Vec<String>, OperationError> {
    let mut add_ons = Vec::new();
    let plugin = settings
        .get(host, variables::KUBE_NETWORK_PLUGIN)?
        .unwrap_or_default();
    let known = NETWORK_PLUGINS
        .into_iter()
        .find(|(name, _)| *name == plugin);
    add_ons.extend(known);
    let dns = settings.get(host, variables::DNS_MODE)?;
    if dns.is_some_and(|mode| mode.starts_with("coredns")) {
        add_ons.push(("CoreDNS", variables::COREDNS_VERSION));
    }
    for (name, switch, version) in ADD_ONS {
        if settings.is_on(host, switch)? {
            add_ons.push((name, version));
        }
    }

    let mut names = Vec::new();
    if known.is_none() && plugin == "custom_cni" {
        names.push("your network add-on".to_owned());
    }
    for (name, version) in add_ons {
        let version = settings.get(host, version)?;
        names.push(version.map_or_else(|| name.to_owned(), |version| format!("{name} {version}")));
    }
    names.push("kube-proxy if it runs".to_owned());
    Ok(names)
}
