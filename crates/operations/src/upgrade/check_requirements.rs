//! Checks that the machines meet the requirements of a Kubernetes version, before the first node is
//! drained. The rules are in `machine_rules`. No I/O.

use super::kubernetes_change::UpgradeTarget;
use super::provisioner::KubeletServer;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{annotations, system_info};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::api_route::NodeRoute;
use kopsrun_facts::configuration::documents::DocumentKind;
use kopsrun_facts::kubelet_setup::KubeletSetup;
use kopsrun_facts::machine::check_node_layout;
use kopsrun_facts::template::container_runtime::{SOCKET_ANNOTATION, uses_dockershim};
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_options;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, groups, variables};
use kopsrun_steps::machine_rules::{self, KubeletMachine};
use kopsrun_steps::provisioner::NodeProvisioner;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

const POD_INFRA: &str = "pod-infra-container-image";
/// The flags that kubeadm removes from those that it has written, and the only minor version of
/// kubeadm that does so.
const CLEANED_BY_KUBEADM: [(&str, u32); 2] = [("container-runtime", 26), (POD_INFRA, 35)];
/// The removed flags that kubespray once wrote. It rewrites the kubelet's flags at each upgrade.
const CLEANED_BY_KUBESPRAY: [&str; 6] = [
    "cni-bin-dir",
    "cni-conf-dir",
    "container-runtime",
    "logtostderr",
    "network-plugin",
    POD_INFRA,
];

/// Checks the machines of all targets, and returns notes for the plan. `route` holds the versions
/// that the cluster goes through, with the final one last.
///
/// # Errors
/// A kubelet or an API server wouldn't start.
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
    let notes =
        collect_all(machines).and_then(|machines| Ok(machine_rules::apply(&machines, goal)?));
    PlanChecks::default()
        .and(&notes)
        .and(&refuse_pod_security_policy(targets, goal, state))
        .and(&refuse_shared_endpoint(site, targets, goal, state))
        .and(&refuse_early_cgroup_setting(targets, route, state))
        .finish()?;

    let mut notes = notes?;
    notes.extend(list_version_notes(targets, goal));
    if let Ok(mode) = proxy_mode? {
        notes.extend(machine_rules::warn_of_ipvs(&json!({ "mode": mode })));
    }
    Ok(notes)
}

/// Lists the control-plane nodes that go from below this minor version to `goal`, which has it.
fn list_crossing<'a>(
    targets: impl Iterator<Item = &'a UpgradeTarget>,
    minor: u32,
    goal: ReleaseVersion,
) -> impl Iterator<Item = &'a UpgradeTarget> {
    targets.filter(move |target| {
        target.node.is_control_plane && target.before.minor < minor && minor <= goal.minor
    })
}

/// Returns notes on changes of Kubernetes that no check can see coming.
fn list_version_notes(
    targets: &BTreeMap<String, UpgradeTarget>,
    goal: ReleaseVersion,
) -> Vec<String> {
    let mut notes = Vec::new();
    // https://github.com/kubernetes/kubernetes/blob/master/CHANGELOG/CHANGELOG-1.24.md#urgent-upgrade-notes
    if list_crossing(targets.values(), 24, goal).next().is_some() {
        notes.push("from 1.24 on, a new ServiceAccount gets no Secret with a token; the existing Secrets stay".to_owned());
        notes.push("kubeadm 1.24 replaces the label and the taint node-role.kubernetes.io/master with control-plane: \
            pods that select or tolerate only the old name no longer start on control-plane nodes".to_owned());
    }

    if goal.minor > machine_rules::NEWEST_KNOWN_MINOR {
        notes.push(format!(
            "NOT ALL CHECKED: this kopsrun knows the rules of Kubernetes up to 1.{}; read the urgent upgrade notes of each later version",
            machine_rules::NEWEST_KNOWN_MINOR
        ));
    }
    notes
}

/// Returns the routes by which a kubelet of 1.31 could meet another node's API server of 1.30, with
/// which it starts no pod. <https://github.com/kubernetes/kubernetes/issues/127316>
fn list_shared_routes<'a>(
    site: &ClusterSite,
    targets: impl Iterator<Item = &'a UpgradeTarget>,
    goal: ReleaseVersion,
    state: &'a ClusterState,
) -> PlanResult<Vec<&'a NodeRoute>> {
    let crossing = list_crossing(targets, 31, goal);
    let hosts: Vec<_> = crossing.map(|one| state.host(&one.node.host)).collect();
    if hosts.is_empty() || groups::control_plane_hosts(site).len() < 2 {
        return Ok(Vec::new());
    }

    let api_port = state.api_port();
    let mut routes = collect_all(hosts.iter().map(|host| host.route()))?;
    let api_port = api_port?;
    routes.retain(|route| !route.uses_own_server(site, api_port));
    Ok(routes)
}

/// Returns, by host, the changes that keep kubeadm's kubelets of 1.31 away from API servers of 1.30.
/// From 1.33 on, kubeadm makes the same change itself.
///
/// # Errors
/// The address of a node's own API server is unknown.
pub(super) fn choose_own_servers<'a>(
    site: &ClusterSite,
    targets: impl Iterator<Item = &'a UpgradeTarget>,
    version: ReleaseVersion,
    state: &'a ClusterState,
) -> PlanResult<BTreeMap<String, KubeletServer>> {
    let by_kubeadm = targets.filter(|target| target.provisioner == NodeProvisioner::Kubeadm);
    let routes = list_shared_routes(site, by_kubeadm, version, state)?;
    let machines = collect_all(routes.iter().map(|route| state.host(&route.host).machine()))?;

    let mut chosen = BTreeMap::new();
    for (route, machine) in routes.into_iter().zip(machines) {
        // kubeadm's certificate of an API server has this address, but not the loopback one.
        let server = machine.component(ComponentKind::ApiServer);
        let address = server.and_then(|server| server.config.flag("advertise-address"));
        let Some(address) = address.and_then(|address| address.parse().ok()) else {
            return Err(explain_shared_route(route).into());
        };

        let server = KubeletServer {
            kubeconfig: route.kubeconfig.clone(),
            url: format!("https://{}", SocketAddr::new(address, state.api_port()?)),
        };
        chosen.insert(route.host.clone(), server);
    }
    Ok(chosen)
}

/// Returns the plan's note on the changes that [`choose_own_servers`] has chosen, if there are any.
pub(super) fn describe_own_servers(chosen: &BTreeMap<String, KubeletServer>) -> Option<String> {
    (!chosen.is_empty()).then(|| {
        format!(
            "from 1.31 on, the kubelets on {} use their own node's API server, because they start no pod with one of 1.30",
            list_some(chosen.keys())
        )
    })
}

/// Refuses a shared route on the nodes whose provisioner doesn't prevent the fault.
fn refuse_shared_endpoint(
    site: &ClusterSite,
    targets: &BTreeMap<String, UpgradeTarget>,
    goal: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<()> {
    let by_hand = targets.values().filter(|target| {
        matches!(
            target.provisioner,
            NodeProvisioner::Binaries | NodeProvisioner::Own(_)
        )
    });
    match list_shared_routes(site, by_hand, goal, state)?.first() {
        Some(route) => Err(explain_shared_route(route).into()),
        None => Ok(()),
    }
}

fn explain_shared_route(route: &NodeRoute) -> OperationError {
    OperationError::new(format!(
        "the kubelet on {} may use the API server of another node, and a kubelet of 1.31 starts no pod with one of 1.30",
        route.host
    ))
    .hint(format!(
        "on each control-plane node, set the server in {} to that node's own address, and restart the kubelet",
        route.kubeconfig
    ))
}

/// Refuses if a node with cgroup v1 would need `failCgroupV1: false` after a kubeadm that doesn't know
/// the setting. Before 1.31, kubeadm removes it from its ConfigMap at each upgrade.
fn refuse_early_cgroup_setting(
    targets: &BTreeMap<String, UpgradeTarget>,
    route: &[ReleaseVersion],
    state: &ClusterState,
) -> PlanResult<()> {
    let minors = || route.iter().map(|version| version.minor);
    if !(minors().any(|minor| minor < 31) && minors().any(|minor| minor >= 35)) {
        return Ok(());
    }

    let mut hosts = Vec::new();
    for target in targets.values() {
        let host = state.host(&target.node.host);
        if target.provisioner == NodeProvisioner::Kubeadm && host.kubelet_setup()?.has_cgroup_v1 {
            hosts.push(host.name);
        }
    }
    if hosts.is_empty() {
        return Ok(());
    }

    Err(OperationError::new(format!(
        "kubeadm before 1.31 removes the setting failCgroupV1, which 1.35 needs for cgroup v1 on {}",
        list_some(hosts)
    ))
    .hint(suggest_options("move these nodes to cgroup v2, or upgrade in two parts; the first one", "--to 1.34"))
    .into())
}

/// Refuses if an API server would get the admission plugin that 1.25 has removed.
/// <https://kubernetes.io/docs/tasks/configure-pod-container/migrate-from-psp/>
fn refuse_pod_security_policy(
    targets: &BTreeMap<String, UpgradeTarget>,
    goal: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<()> {
    let has_plugin = |plugins: Option<&str>| {
        plugins.is_some_and(|all| all.split(',').any(|name| name == "PodSecurityPolicy"))
    };

    let mut places = BTreeSet::new();
    for target in list_crossing(targets.values(), 25, goal) {
        let host = &target.node.host;
        let machine = state.host(host).machine()?;
        let server = machine.component(ComponentKind::ApiServer);
        if server.is_some_and(|server| has_plugin(server.config.flag("enable-admission-plugins"))) {
            places.insert(host.as_str());
        }

        let pointer = "/apiServer/extraArgs/enable-admission-plugins";
        if target.provisioner == NodeProvisioner::Kubeadm
            && has_plugin(
                state
                    .kubeadm_setting(DocumentKind::Cluster, pointer)?
                    .as_str(),
            )
        {
            places.insert("the ConfigMap kubeadm-config");
        }
    }
    if places.is_empty() {
        return Ok(());
    }

    Err(OperationError::new(format!(
        "1.25 has removed the admission plugin PodSecurityPolicy, and it is enabled in: {}",
        list_some(places)
    ))
    .hint("remove it from --enable-admission-plugins there, as docs/upgrades-reference.md describes under 'The end of PodSecurityPolicy'")
    .hint("pods are then unrestricted; to avoid that, upgrade to 1.23 or 1.24 first, and turn on Pod Security Admission")
    .into())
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

    // kubespray writes all flags again.
    if !matches!(target.provisioner, NodeProvisioner::Kubespray(_)) {
        machine_rules::check_next_flags(host.name, host.machine()?, target.before.minor)?;
    }

    let setup = setup?;
    setup.require_certificate(host.name)?;
    let node = state.find_node(site, state.nodes()?, host.name);
    let info = node.and_then(|node| system_info(node).use_for_this_node_only());
    let runtime = info.map(|info| info.container_runtime_version.as_str());
    let containerd = runtime.and_then(|runtime| runtime.strip_prefix("containerd://"));
    let crio = runtime.and_then(|runtime| ReleaseVersion::parse(runtime.strip_prefix("cri-o://")?));
    let has_older_crio = !matches!(target.provisioner, NodeProvisioner::Kubespray(_))
        && crio
            .zip(route.last())
            .is_some_and(|(own, goal)| own.minor < goal.minor);
    let keeps_containerd = target.next_containerd.is_none();
    let by_kubeadm = target.provisioner == NodeProvisioner::Kubeadm;
    let flags = list_next_flags(setup, &target.provisioner, route);
    // kubespray puts cri-dockerd between the kubelet and Docker by itself.
    let has_dockershim = !matches!(target.provisioner, NodeProvisioner::Kubespray(_))
        && node.is_some_and(|node| uses_dockershim(node, |flag| flags.contains(flag)));
    let skips_minor = setup
        .kubeadm
        .zip(route.first())
        .is_some_and(|(installed, first)| installed.minor < first.minor.saturating_sub(1));
    let needs_annotation = by_kubeadm && route.first().is_some_and(|first| first.minor < 34);
    let lacks_annotation = node.is_some_and(|node| {
        !annotations(node)
            .use_for_this_node_only()
            .contains_key(SOCKET_ANNOTATION)
    });

    Ok(KubeletMachine {
        host: host.name.to_owned(),
        kubelet: target.before,
        kernel: info.and_then(|info| ReleaseVersion::parse(&info.kernel_version)),
        containerd: target
            .next_containerd
            .or(containerd.and_then(ReleaseVersion::parse)),
        flags,
        has_dockershim,
        refuses_cgroups: setup.has_cgroup_v1 && !allows_cgroup_v1?,
        skips_kubeadm: by_kubeadm && skips_minor,
        lacks_socket_annotation: needs_annotation && lacks_annotation,
        has_version_lock: by_kubeadm && setup.has_version_lock,
        has_apt_pin: by_kubeadm && setup.has_apt_pin,
        has_older_crio,
        has_selinux: setup.has_selinux,
        has_containerd_format_1: keeps_containerd && setup.has_containerd_format_1,
        has_removed_containerd_settings: keeps_containerd && setup.has_removed_containerd_settings,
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
    let mut servers = machine.components.iter();
    if target.provisioner == NodeProvisioner::Binaries
        && servers.any(|one| ComponentKind::CONTROL_PLANE.contains(&one.kind) && one.is_pod())
    {
        return Err(OperationError::new(format!(
            "{host}: the control plane runs in static pods, and the provisioner `binaries` would upgrade only the kubelet"
        ))
        .hint("if kubespray made the cluster, set `kubespray_dir` to a checkout, and remove `provisioner`")
        .hint("otherwise set `provisioner` to kubeadm, or to your own playbook")
        .into());
    }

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

/// Returns the flags with which the new kubelet will be started.
fn list_next_flags(
    setup: &KubeletSetup,
    provisioner: &NodeProvisioner,
    route: &[ReleaseVersion],
) -> BTreeSet<String> {
    if *provisioner == NodeProvisioner::Kubeadm {
        let mut flags = setup.kubeadm_flags.clone();
        for (flag, minor) in CLEANED_BY_KUBEADM {
            if route.iter().any(|version| version.minor == minor) {
                flags.remove(flag);
            }
        }
        flags.extend(setup.configured_flags.iter().cloned());
        return flags;
    }

    let mut flags = setup.running_flags.clone();
    if matches!(provisioner, NodeProvisioner::Kubespray(_)) {
        flags.retain(|flag| !CLEANED_BY_KUBESPRAY.contains(&flag.as_str()));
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
    use crate::upgrade::refusal_tests::{make_kubespray, make_targets};
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::RunContext;

    fn parse_version(text: &str) -> ReleaseVersion {
        ReleaseVersion::parse(text).expect("a version")
    }

    fn make_old_targets(before: &str) -> BTreeMap<String, UpgradeTarget> {
        let mut targets = make_targets(NodeProvisioner::Kubeadm);
        for target in targets.values_mut() {
            target.before = parse_version(before);
        }
        targets
    }

    #[test]
    fn pod_security_policy_stops_only_the_way_to_1_25() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let mut state = PlantedState::new(&cluster.cx);
        let pointer = "/apiServer/extraArgs/enable-admission-plugins";
        let plugins = json!("NodeRestriction,PodSecurityPolicy");
        state.plant(&["kubeadm_settings", "kubeadm-config", pointer], plugins);
        let targets = make_old_targets("1.20.3");
        let check = |to, state: &ClusterState| {
            refuse_pod_security_policy(&targets, parse_version(to), state)
        };

        state.result(|state| check("1.24.3", state));
        let text = state.refusal(|state| check("1.25.3", state));

        let expected = "PodSecurityPolicy, and it is enabled in: the ConfigMap kubeadm-config";
        assert!(text.contains(expected), "{text}");
    }

    fn plant_endpoint(cx: &RunContext, address: &str, port: u16) -> PlantedState {
        let mut state = PlantedState::new(cx);
        state.plant(&["api_port"], 6443_u16);
        for host in groups::control_plane_hosts(&cx.site) {
            let route = json!({
                "host": host, "kubeconfig": "/etc/kubernetes/kubelet.conf", "kubelet": [address, port], "targets": [address],
                "has_balancer": false, "servers": [], "restart_due": false, "holder": null, "held": [],
            });
            state.plant_json(&["hosts", &host, "route"], route);
        }
        state
    }

    #[test]
    fn binaries_reach_1_31_only_with_kubelets_that_use_their_own_api_server() {
        let cx = &PlantedState::load_cluster("units-healthy").cx;
        let mut targets = make_old_targets("1.30.3");
        for target in targets.values_mut() {
            target.provisioner = NodeProvisioner::Binaries;
        }
        let check = |state: &ClusterState| {
            refuse_shared_endpoint(&cx.site, &targets, parse_version("1.31.4"), state)
        };

        plant_endpoint(cx, "127.0.0.1", 6443).result(check);
        for (address, port) in [("10.99.0.251", 6443), ("127.0.0.1", 8443)] {
            let text = plant_endpoint(cx, address, port).refusal(check);
            assert!(text.contains("the API server of another node"), "{text}");
        }
    }

    #[test]
    fn kubeadm_needs_other_servers_only_for_shared_routes_to_1_31() {
        let cx = &PlantedState::load_cluster("units-healthy").cx;
        let choose = |from, to, port| {
            let targets = make_old_targets(from);
            plant_endpoint(cx, "127.0.0.1", port).result(|state| {
                choose_own_servers(&cx.site, targets.values(), parse_version(to), state)
            })
        };

        assert!(choose("1.30.3", "1.31.4", 6443).is_empty());
        assert!(choose("1.29.4", "1.30.3", 8443).is_empty());
        assert!(choose("1.31.4", "1.32.3", 8443).is_empty());
        let chosen = choose("1.30.3", "1.31.4", 8443);
        assert_eq!(chosen["node1"].url, "https://10.99.0.11:6443");

        let note = describe_own_servers(&chosen).expect("a note");
        assert!(note.contains("the kubelets on node1"), "{note}");
        assert_eq!(describe_own_servers(&BTreeMap::new()), None);
    }

    #[test]
    fn cgroup_v1_reaches_1_35_only_after_kubeadm_1_30() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let targets = make_old_targets("1.29.4");
        let mut state = PlantedState::new(&cluster.cx);
        for host in targets.keys() {
            let setup = KubeletSetup {
                has_cgroup_v1: true,
                ..KubeletSetup::default()
            };
            state.plant(&["hosts", host, "kubelet_setup"], setup);
        }
        let check = |route: [&str; 2], state: &ClusterState| {
            refuse_early_cgroup_setting(&targets, &route.map(parse_version), state)
        };

        state.result(|state| check(["1.30.3", "1.34.3"], state));
        state.result(|state| check(["1.31.4", "1.35.1"], state));
        let text = state.refusal(|state| check(["1.30.3", "1.35.1"], state));

        assert!(text.contains("--to 1.34"), "{text}");
    }

    #[test]
    fn notes_are_for_the_versions_that_an_upgrade_reaches() {
        let list_notes =
            |from, to| list_version_notes(&make_old_targets(from), parse_version(to)).concat();

        assert!(list_notes("1.23.6", "1.25.3").contains("node-role.kubernetes.io/master"));
        assert_eq!(list_notes("1.20.3", "1.23.6"), "");
        assert_eq!(list_notes("1.31.4", "1.37.2"), "");
        assert!(list_notes("1.37.2", "1.38.0").contains("up to 1.37"));
    }

    #[test]
    fn only_the_installers_own_flags_go_by_themselves() {
        let flags = ["container-runtime", "log-dir"].map(str::to_owned);
        let setup = KubeletSetup {
            running_flags: flags.clone().into(),
            kubeadm_flags: flags.into(),
            ..KubeletSetup::default()
        };
        let route = ["1.26.9", "1.27.9"].map(parse_version);
        let count = |provisioner, route| list_next_flags(&setup, &provisioner, route).len();

        assert_eq!(count(make_kubespray(), &route[1..]), 1);
        assert_eq!(count(NodeProvisioner::Kubeadm, &route), 1);
        assert_eq!(count(NodeProvisioner::Kubeadm, &route[1..]), 2);
    }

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
