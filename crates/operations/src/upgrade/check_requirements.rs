//! Checks that the machines meet the requirements of a Kubernetes version, before the first node is
//! drained. The rules are in `machine_rules`. No I/O.

use super::kubernetes_change::UpgradeTarget;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::system_info;
use kopsrun_facts::configuration::documents::DocumentKind;
use kopsrun_facts::kubelet_setup::KubeletSetup;
use kopsrun_facts::machine::check_node_layout;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, groups, variables};
use kopsrun_steps::machine_rules::{self, KubeletMachine};
use kopsrun_steps::provisioner::NodeProvisioner;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Checks the machines of all targets, and returns notes for the plan. `route` holds the versions
/// that the cluster goes through, with the final one last.
///
/// # Errors
/// A kubelet wouldn't start.
pub(super) fn check(
    site: &ClusterSite,
    targets: &BTreeMap<String, UpgradeTarget>,
    route: &[ReleaseVersion],
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    // A ConfigMap that can't be read is no reason to refuse an upgrade.
    let proxy_mode = state
        .kubeadm_setting(DocumentKind::Proxy, "/mode")
        .attempt();
    let machines = targets
        .values()
        .map(|target| describe_machine(site, target, route, state));

    let goal = route.last().copied().unwrap_or_default();
    let mut notes = machine_rules::apply(&collect_all(machines)?, goal)?;
    if let Ok(mode) = proxy_mode? {
        notes.extend(machine_rules::warn_of_ipvs(&json!({ "mode": mode })));
    }
    Ok(notes)
}

/// Returns the machine as the new kubelet will find it. Refuses a layout that the step files don't
/// know.
fn describe_machine(
    site: &ClusterSite,
    target: &UpgradeTarget,
    route: &[ReleaseVersion],
    state: &ClusterState,
) -> PlanResult<KubeletMachine> {
    let host = state.host(&target.node.host);
    let setup = host.kubelet_setup();
    let allows_cgroup_v1 = will_allow_cgroup_v1(site, target, state);
    PlanChecks::default()
        .and(&check_layout(target, state))
        .and(&setup)
        .and(&allows_cgroup_v1)
        .finish()?;

    let setup = setup?;
    let node = state.find_node(site, state.nodes()?, host.name);
    let info = node.and_then(|node| system_info(node).use_for_this_node_only());
    let runtime = info.map(|info| info.container_runtime_version.as_str());
    let containerd = runtime.and_then(|runtime| runtime.strip_prefix("containerd://"));
    let by_kubeadm = target.provisioner == NodeProvisioner::Kubeadm;
    let skips_minor = setup
        .kubeadm
        .zip(route.first())
        .is_some_and(|(installed, first)| installed.minor < first.minor.saturating_sub(1));

    Ok(KubeletMachine {
        host: host.name.to_owned(),
        kubelet: target.before,
        kernel: info.and_then(|info| ReleaseVersion::parse(&info.kernel_version)),
        containerd: containerd.and_then(ReleaseVersion::parse),
        flags: list_next_flags(setup, &target.provisioner, route),
        refuses_cgroups: setup.has_cgroup_v1 && !allows_cgroup_v1?,
        skips_kubeadm: by_kubeadm && skips_minor,
        has_version_lock: by_kubeadm && setup.has_version_lock,
        has_selinux: setup.has_selinux,
        has_containerd_format_1: setup.has_containerd_format_1,
        has_removed_containerd_settings: setup.has_removed_containerd_settings,
    })
}

fn check_layout(target: &UpgradeTarget, state: &ClusterState) -> PlanResult<()> {
    // Other playbooks may use other names than the layout check expects.
    if matches!(
        target.provisioner,
        NodeProvisioner::Kubespray(_) | NodeProvisioner::Own(_)
    ) {
        return Ok(());
    }

    let host = &target.node.host;
    let machine = state.host(host).machine()?;
    Ok(check_node_layout(
        host,
        machine,
        target.node.is_control_plane,
    )?)
}

/// Returns true if the settings that the node will have after its upgrade accept cgroup v1.
fn will_allow_cgroup_v1(
    site: &ClusterSite,
    target: &UpgradeTarget,
    state: &ClusterState,
) -> PlanResult<bool> {
    let host = &target.node.host;
    match target.provisioner {
        // `kubeadm upgrade` rewrites the kubelet's settings from its ConfigMap.
        NodeProvisioner::Kubeadm => {
            let fails = state.kubeadm_setting(DocumentKind::Kubelet, "/failCgroupV1")?;
            let ignored = site.variable(host, variables::KUBEADM_IGNORE_PREFLIGHT_ERRORS)?;
            let ignored = ignored.unwrap_or_default().to_string();
            return Ok(*fails == false && machine_rules::ignores_cgroup_check(&ignored));
        }
        // kubespray writes the setting only during the upgrade to 1.35.
        NodeProvisioner::Kubespray(_) => {
            if let Some(fails) = site.variable(host, variables::KUBELET_FAIL_CGROUP_V1)? {
                return Ok(!fails);
            }
        }
        NodeProvisioner::Binaries | NodeProvisioner::Own(_) => {}
    }
    Ok(state.host(host).kubelet_setup()?.allows_cgroup_v1)
}

/// Returns the flags with which the new kubelet will be started. Installers remove the flag
/// `pod-infra-container-image` that they have written, but kubeadm does so only in version 1.35.
fn list_next_flags(
    setup: &KubeletSetup,
    provisioner: &NodeProvisioner,
    route: &[ReleaseVersion],
) -> BTreeSet<String> {
    const POD_INFRA: &str = "pod-infra-container-image";

    if *provisioner == NodeProvisioner::Kubeadm {
        let mut flags = setup.kubeadm_flags.clone();
        if route.iter().any(|version| version.minor == 35) {
            flags.remove(POD_INFRA);
        }
        flags.extend(setup.configured_flags.iter().cloned());
        return flags;
    }

    let mut flags = setup.running_flags.clone();
    if matches!(provisioner, NodeProvisioner::Kubespray(_)) {
        flags.remove(POD_INFRA);
    }
    flags
}

/// Returns a note for each API that clients still use and that the version `to` no longer serves.
/// Asks all API servers, because each knows only the requests that it has received.
pub(super) fn describe_removed_apis(
    site: &ClusterSite,
    to: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    // An API server that doesn't answer is left out, because its upgrade may be its repair.
    let hosts = groups::control_plane_hosts(site);
    let answers = hosts
        .iter()
        .map(|host| state.host(host).deprecated_apis().attempt());
    let requested = collect_all(answers)?.into_iter().flatten().flatten();

    let removed = requested.filter(|api| api.is_missing_in(to));
    let names: BTreeSet<_> = removed.map(|api| &api.name).collect();
    let describe =
        |name| format!("a client still uses the API {name}, which v{to} no longer serves");
    Ok(names.into_iter().map(describe).collect())
}

pub(super) const CHAIN_NOTE: &str = "pods from before a CA rotation need the API servers' cross-certificate, so kubeadm renews no certificate; \
    renew them afterwards: kopsrun certs renew";

/// Returns true if pods from before a CA rotation need the cross-certificate that follows the API
/// server's certificate. kubeadm drops that chain when it renews the certificate.
///
/// # Errors
/// Pods need the cross-certificate, and kubespray would run kubeadm.
pub(super) fn needs_cross_certificate(
    targets: &BTreeMap<String, UpgradeTarget>,
    state: &ClusterState,
) -> PlanResult<bool> {
    let runs_kubeadm = |target: &&UpgradeTarget| {
        matches!(
            target.provisioner,
            NodeProvisioner::Kubeadm | NodeProvisioner::Kubespray(_)
        )
    };
    let Some(target) = targets
        .values()
        .filter(|target| target.node.is_control_plane)
        .find(runs_kubeadm)
    else {
        return Ok(false);
    };

    let certificates = state.host(&target.node.host).certificates()?;
    let served = certificates.find_api_certificate();
    if served.is_none_or(|file| file.certificates.len() < 2) {
        return Ok(false);
    }

    let older = state.count_older_pods()?;
    if older > 0 && target.provisioner != NodeProvisioner::Kubeadm {
        let change = state.root_ca_change()?;
        return Err(OperationError::new(format!("kubespray would drop the cross-certificate by which {older} pods from before a CA rotation trust the API servers"))
            .hint(format!("first restart all pods that were created before {change}"))
            .into());
    }
    Ok(older > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kubeadm_1_35_takes_its_flag_away() {
        let pod_infra = BTreeSet::from(["pod-infra-container-image".to_owned()]);
        let mut setup = KubeletSetup {
            running_flags: pod_infra.clone(),
            kubeadm_flags: pod_infra,
            configured_flags: BTreeSet::from(["config".to_owned()]),
            ..KubeletSetup::default()
        };
        let count = |setup: &KubeletSetup, versions: &str| {
            let route: Vec<_> = versions
                .split(' ')
                .filter_map(ReleaseVersion::parse)
                .collect();
            list_next_flags(setup, &NodeProvisioner::Kubeadm, &route).len()
        };
        assert_eq!(count(&setup, "1.35.1 1.36.0"), 1);
        assert_eq!(count(&setup, "1.36.0"), 2);

        // A run that resumes after 1.35: the old kubelet is still running with the flag.
        setup.kubeadm_flags.clear();
        assert_eq!(count(&setup, "1.36.0"), 1);
    }
}
