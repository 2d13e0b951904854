//! The checks of the inventory and of the machines before the first change.

use super::create_context::{CreateContext, PlannedNode};
use super::kubeadm_config::OLDEST_MINOR;
use super::prepare::MachinePreparation;
use super::ranges::{AddressRange, check_add_on, check_overlap, read_ranges, refuse_dual_stack};
use super::{ClusterPresence, ClusterSeed, RESET};
use crate::inspect_new_machine::{describe_for_rules, list_machine_problems};
use crate::machine_rules;
use kopsrun_facts::kubespray_variables;
use kopsrun_facts::name_resolution::PodResolver;
use kopsrun_facts::node::kubeconfig::is_plain;
use kopsrun_facts::spec::{ApiEndpoint, ClusterSpec};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::suggest_command;
use std::collections::BTreeSet;
use std::net::IpAddr;

pub(super) fn check_inventory(
    site: &ClusterSite,
    spec: &ClusterSpec,
    seed: Option<&ClusterSeed>,
    state: &ClusterState,
) -> PlanResult<()> {
    let members = groups::require_etcd_hosts(site).unwrap_or_default();
    let is_stacked = seed.is_none_or(|seed| !seed.keeps_etcd);
    let mut checks = PlanChecks::default()
        .and(&check_layout(
            spec,
            is_stacked.then_some(members.as_slice()),
        ))
        .and(&kubespray_variables::refuse_unsupported(
            site,
            &spec.hosts(),
        ));
    // A restored cluster has its add-ons already.
    if seed.is_none() {
        checks = checks.and(&check_manifests(spec, state));
    }
    checks.finish()
}

fn check_manifests(spec: &ClusterSpec, state: &ClusterState) -> PlanResult<()> {
    if spec.network_manifests.is_empty() {
        return Err(OperationError::new("the inventory has no `kube_network_manifest`, and no node becomes Ready without a network add-on")
            .hint("download the manifest of flannel, Calico or Cilium, put it beside the inventory, and set: kube_network_manifest: FILE")
            .into());
    }
    state.declared_manifests(spec).map(drop)
}

fn check_stacked_members(spec: &ClusterSpec, members: &[String]) -> Result<(), OperationError> {
    if ![1, 3, 5].contains(&spec.control_plane_hosts.len()) {
        return Err(OperationError::new(format!(
            "the group 'kube_control_plane' has {} hosts, but a new cluster needs 1, 3 or 5",
            spec.control_plane_hosts.len()
        ))
        .hint("an even number of etcd members tolerates no more failures than one member less"));
    }
    let members: BTreeSet<_> = members.iter().collect();
    let control_plane_hosts: BTreeSet<_> = spec.control_plane_hosts.iter().collect();
    if members != control_plane_hosts {
        return Err(OperationError::new("the groups 'etcd' and 'kube_control_plane' differ, but etcd runs on the control-plane nodes of a new cluster")
            .hint(format!("list exactly these hosts in the group 'etcd': {}", spec.control_plane_hosts.join(", "))));
    }
    Ok(())
}

/// Checks the version, the groups and the names. `members` is `None` if etcd is external.
fn check_layout(spec: &ClusterSpec, members: Option<&[String]>) -> Result<(), OperationError> {
    let version = spec.require_version()?;
    if version.major != 1 || version.minor < OLDEST_MINOR {
        return Err(OperationError::new(format!(
            "the version is {version}, but a new cluster needs 1.{OLDEST_MINOR} or newer"
        )));
    }

    if let Some(members) = members {
        check_stacked_members(spec, members)?;
    }

    if !["systemd", "cgroupfs"].contains(&spec.cgroup_driver.as_str()) {
        return Err(OperationError::new(
            "`kubelet_cgroup_driver` must be systemd or cgroupfs",
        ));
    }
    if let ApiEndpoint::External { host, .. } = &spec.endpoint
        && host.parse::<IpAddr>().is_err()
        && (!is_plain(host) || host.contains(['/', ':']))
    {
        return Err(OperationError::new(format!("the API endpoint '{host}' is not a DNS name or an IP address"))
            .hint("write it without https:// and without a port; the port goes into `loadbalancer_apiserver`"));
    }

    let is_name = |host: &String| {
        host.chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-".contains(c))
    };
    match spec.hosts().iter().find(|host| !is_name(host)) {
        Some(host) => Err(
            OperationError::new(format!("'{host}' can't be the name of a node"))
                .hint("rename the host in the inventory: use letters, digits, dots and hyphens"),
        ),
        None => Ok(()),
    }
}

/// Refuses machines that hold a cluster, or a half-made cluster of another origin. A rebuild and a
/// new cluster must not finish each other: one has data that the other would not expect.
pub(super) fn check_origin(
    presence: &ClusterPresence,
    seed: Option<&ClusterSeed>,
) -> Result<(), OperationError> {
    match presence {
        ClusterPresence::Exists { evidence } => Err(OperationError::new(format!(
            "the machines already hold a cluster: {evidence}"
        ))
        .hint(suggest_command(
            "if it is down, recover it with the least data loss",
            "kopsrun recover",
        ))),
        ClusterPresence::HalfMade { init_host, origin }
            if origin.as_ref() != seed.map(|seed| &seed.origin) =>
        {
            let (what, finish) = match origin {
                Some(set) => (
                    format!("a rebuild from {set}"),
                    suggest_command("to finish it", "kopsrun rebuild").value(&set),
                ),
                None => (
                    "a new cluster".to_owned(),
                    suggest_command("to finish it", "kopsrun apply"),
                ),
            };
            Err(OperationError::new(format!(
                "{what} was begun on {init_host} and is not finished"
            ))
            .hint(advise_discarding(origin.is_some()))
            .hint(finish))
        }
        _ => Ok(()),
    }
}

/// Says how to discard a half-made cluster. A reset would destroy the external etcd of a rebuild.
fn advise_discarding(is_rebuild: bool) -> String {
    let machines = if is_rebuild {
        "its new machines, but NEVER on one with an external etcd"
    } else {
        "all its machines"
    };
    format!("to discard it, run on {machines}: {RESET}")
}

/// Checks the settings and all machines. The problems of the machines are one refusal.
pub(super) fn check_machines(creation: &CreateContext, state: &ClusterState) -> PlanResult<()> {
    let ranges = list_ranges(creation, state);
    PlanChecks::default()
        .and(&refuse_external_etcd(creation))
        .and(&check_fixed_settings(creation, state))
        .and(&ranges)
        .finish()?;

    let ranges = ranges?;
    let new_nodes = list_unjoined(creation, state)?.into_iter();
    let problems = new_nodes.map(|node| list_problems(creation, node, &ranges, state));
    let mut problems = collect_all(problems)?.concat();
    problems.extend(list_twins(creation, state)?);
    if problems.is_empty() {
        return Ok(());
    }
    let why = OperationError::new("the machines can't form a cluster yet");
    Err(why.hints(problems).into())
}

fn refuse_external_etcd(creation: &CreateContext) -> Result<(), OperationError> {
    if creation.mark.keeps_etcd || creation.documents.cluster["etcd"]["external"].is_null() {
        return Ok(());
    }
    Err(OperationError::new(
        "kubeadm's configuration has `etcd.external`, but etcd runs on the control-plane nodes of a new cluster",
    ))
}

/// Refuses a change of the settings that `kubeadm init` has made final.
fn check_fixed_settings(creation: &CreateContext, state: &ClusterState) -> PlanResult<()> {
    let init = state.host(&creation.init_node().host).creation_state()?;
    if init.has_joined()
        && let Some(begun) = init.stage("joined")
        && begun != creation.describe_fixed_settings()
    {
        return Err(OperationError::new(format!(
            "the cluster was begun with other settings: {begun}"
        ))
        .hint("restore these in the inventory until the cluster is finished")
        .hint(advise_discarding(creation.has_seed()))
        .into());
    }
    Ok(())
}

/// Returns the ranges in which no node may have its address. Refuses ranges that don't fit together.
fn list_ranges<'a>(
    creation: &'a CreateContext,
    state: &'a ClusterState,
) -> PlanResult<Vec<(&'static str, AddressRange<'a>)>> {
    let mut ranges = read_ranges(&creation.documents.cluster["networking"])?;
    // A restored cluster keeps its ranges, good or bad, so they are not checked.
    if creation.has_seed() {
        return Ok(ranges);
    }

    check_overlap(&ranges)?;
    refuse_dual_stack(&ranges)?;
    for manifest in state.declared_manifests(&creation.spec)? {
        let add_on_ranges = check_add_on(&ranges, manifest)?;
        ranges.extend(add_on_ranges);
    }
    Ok(ranges)
}

/// Returns the machines that have not joined yet.
fn list_unjoined<'a>(
    creation: &'a CreateContext,
    state: &ClusterState,
) -> PlanResult<Vec<&'a PlannedNode>> {
    let nodes = creation.nodes.iter().map(|node| {
        let has_joined = state.host(&node.host).creation_state()?.has_joined();
        Ok((!has_joined).then_some(node))
    });
    Ok(collect_all(nodes)?.into_iter().flatten().collect())
}

/// Returns a problem for each two machines that have the same address or machine ID.
fn list_twins(creation: &CreateContext, state: &ClusterState) -> PlanResult<Vec<String>> {
    let nodes = creation.nodes.iter();
    let machines = collect_all(nodes.map(|node| state.host(&node.host).creation_state()))?;
    let ids: Vec<_> = machines.iter().map(|one| one.machine_id()).collect();

    let mut problems = Vec::new();
    for (index, node) in creation.nodes.iter().enumerate() {
        for (other, other_id) in creation.nodes[..index].iter().zip(&ids) {
            let both = || format!("{} and {}", other.host, node.host);
            if other.registration.address == node.registration.address {
                problems.push(format!(
                    "{} have the same address: set `ip` for each in the inventory",
                    both()
                ));
            } else if ids[index] == *other_id {
                problems.push(format!("{} have the same machine ID (a cloned disk?); to fix it: rm /etc/machine-id; systemd-machine-id-setup; reboot", both()));
            }
        }
    }
    Ok(problems)
}

/// Checks the package sources and the rules for a kubelet's machine. Returns notes for the plan.
///
/// # Errors
/// A machine can't get its packages, or its kubelet wouldn't start.
pub(super) fn check_rules(
    creation: &CreateContext,
    preparation: &MachinePreparation,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let runtimes = preparation.check_sources(state)?;
    let settings = creation.documents.kubelet.to_string();
    let machines = list_unjoined(creation, state)?.into_iter().map(|node| {
        let ignored = node.registration.ignored_errors.join(",");
        let allows_cgroup_v1 = machine_rules::allows_cgroup_v1(&settings, Some(&ignored));
        let containerd = runtimes.get(&node.host).copied();
        let inspection = state.host(&node.host).inspection()?;
        Ok(describe_for_rules(
            inspection,
            &node.host,
            creation.version,
            containerd,
            allows_cgroup_v1,
        ))
    });

    let mut notes = machine_rules::apply(&collect_all(machines)?, creation.version)?;
    notes.extend(machine_rules::warn_of_ipvs(&creation.documents.proxy));
    Ok(notes)
}

fn list_problems(
    creation: &CreateContext,
    node: &PlannedNode,
    ranges: &[(&str, AddressRange<'_>)],
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let host = state.host(&node.host);
    let address = &node.registration.address;
    let inspection = host.inspection();
    let others = collect_all([
        find_address_problem(host, address),
        find_endpoint_problem(creation, node, host),
        find_resolver_problem(creation, host),
    ]);

    let accepts_swap = creation.documents.kubelet["failSwapOn"] == false;
    let mut problems =
        list_machine_problems(inspection?, &node.registration.name, &[], accepts_swap);
    problems.extend(others?.into_iter().flatten());
    for (variable, range) in ranges {
        if address.parse().is_ok_and(|address| range.contains(address)) {
            problems.push(format!(
                "its address {address} is inside {variable} ({}): choose an unused range",
                range.text
            ));
        }
    }

    let problems = problems
        .iter()
        .map(|problem| format!("{}: {problem}", node.host));
    Ok(problems.collect())
}

/// Returns a problem if the machine doesn't have the address that its node will get.
fn find_address_problem(host: ClusterHost<'_>, address: &str) -> PlanResult<Option<String>> {
    let is_missing = match address.parse::<IpAddr>() {
        // Unknown addresses are not a problem: an empty machine may lack the program `ip`.
        Ok(wanted) => {
            let addresses = host.addresses().attempt()?;
            addresses.is_ok_and(|all| !all.contains(&wanted.to_string()))
        }
        Err(_) => true,
    };
    Ok(is_missing.then(|| {
        format!("no network interface has {address}: set `ip` in the inventory to its address in the cluster")
    }))
}

/// Returns a problem if the node couldn't use the API endpoint.
fn find_endpoint_problem(
    creation: &CreateContext,
    node: &PlannedNode,
    host: ClusterHost<'_>,
) -> PlanResult<Option<String>> {
    Ok(match &creation.spec.endpoint {
        ApiEndpoint::External { host: name, .. }
            if name.parse::<IpAddr>().is_err() && !host.can_resolve(name)? =>
        {
            Some(format!("it can't resolve the API endpoint {name}"))
        }
        ApiEndpoint::LocalBalancer { .. }
            if !node.registration.is_control_plane && host.has_other_nginx()? =>
        {
            Some("the local load balancer needs /etc/nginx/nginx.conf, but another nginx uses it: remove that, or set `loadbalancer_apiserver`".to_owned())
        }
        _ => None,
    })
}

/// Returns a problem if CoreDNS can't forward to the node's name servers.
fn find_resolver_problem(
    creation: &CreateContext,
    host: ClusterHost<'_>,
) -> PlanResult<Option<String>> {
    let own = creation.documents.kubelet["resolvConf"].as_str();
    let is_disabled = creation.documents.cluster["dns"]["disabled"] == true;
    // A restored cluster has its own Corefile.
    if creation.has_seed() || own == Some("") || is_disabled {
        return Ok(None);
    }
    Ok(describe_resolver(
        host.pod_resolver(own.unwrap_or_default())?,
    ))
}

/// Returns the problem of a resolver, or `None` if it has none. CoreDNS doesn't start without a name
/// server, and a loopback address would be CoreDNS itself.
/// <https://coredns.io/plugins/loop/#troubleshooting-loops-in-kubernetes-clusters>
fn describe_resolver(resolver: &PodResolver) -> Option<String> {
    let PodResolver { file, name_servers } = resolver;
    let is_loopback =
        |server: &&String| server.parse::<IpAddr>().is_ok_and(|one| one.is_loopback());
    let fault = match name_servers.iter().find(is_loopback) {
        Some(server) => format!("the name server {server}, which pods can't reach"),
        None if name_servers.is_empty() => "no name server".to_owned(),
        None => return None,
    };
    Some(format!(
        "{file:.200} has {fault}, so CoreDNS wouldn't start: correct it, or name another file in `kubelet_configuration: {{resolvConf: FILE}}`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    #[test]
    fn only_stacked_etcd_with_an_odd_count_is_created() {
        let mut spec =
            ClusterSpec::from_variables(&json!({ "kube_version": "1.35.1" })).expect("a spec");
        let refusal = |spec: &ClusterSpec, members: &[String]| {
            check_layout(spec, Some(members))
                .expect_err("refused")
                .message
        };
        assert!(refusal(&spec, &spec.control_plane_hosts).contains("1, 3 or 5"));
        assert_eq!(check_layout(&spec, None), Ok(()), "external etcd");
        spec.control_plane_hosts.push("cp3".to_owned());
        assert!(
            refusal(&spec, &spec.control_plane_hosts[..1])
                .contains("but etcd runs on the control-plane nodes")
        );
        assert_eq!(
            check_layout(&spec, Some(spec.control_plane_hosts.as_slice())),
            Ok(())
        );
        spec.workers.push("w_2".to_owned());
        assert!(
            refusal(&spec, &spec.control_plane_hosts).contains("'w_2' can't be the name of a node")
        );
    }

    #[test]
    fn coredns_needs_a_name_server_that_pods_reach() {
        let describe = |servers: &[&str]| {
            describe_resolver(&PodResolver {
                file: "/etc/resolv.conf".to_owned(),
                name_servers: servers.iter().map(ToString::to_string).collect(),
            })
        };
        assert_eq!(describe(&["10.0.0.53"]), None);
        assert!(describe(&[]).is_some_and(|why| why.contains("no name server")));
        assert!(describe(&["10.0.0.53", "::1"]).is_some_and(|why| why.contains("::1")));
    }

    #[test]
    fn a_rebuild_and_a_new_cluster_do_not_finish_each_other() {
        let half = |origin: Option<&str>| ClusterPresence::HalfMade {
            init_host: "cp1".to_owned(),
            origin: origin.map(str::to_owned),
        };
        let seed = ClusterSeed {
            origin: "a".to_owned(),
            ..ClusterSeed::default()
        };
        assert!(
            check_origin(&half(None), None).is_ok()
                && check_origin(&half(Some("a")), Some(&seed)).is_ok()
        );
        assert!(check_origin(&half(Some("a")), None).is_err());
        assert!(check_origin(&half(None), Some(&seed)).is_err());
        assert!(check_origin(&half(Some("b")), Some(&seed)).is_err());
    }

    fn check_variable(name: &str, value: &str) -> Result<(), OperationError> {
        let mut variables = json!({ "kube_version": "1.35.1" });
        variables[name] = json!(value);
        let mut spec = ClusterSpec::from_variables(&variables).expect("a spec");
        spec.control_plane_hosts.push("cp3".to_owned());
        check_layout(&spec, Some(spec.control_plane_hosts.as_slice()))
    }

    #[test]
    fn an_old_version_and_an_unknown_cgroup_driver_are_refused() {
        let why = check_variable("kube_version", "1.20.4")
            .expect_err("too old")
            .message;
        assert!(
            why.starts_with("the version is 1.20.4, but a new cluster needs"),
            "{why}"
        );

        let why = check_variable("kubelet_cgroup_driver", "cgroup")
            .expect_err("unknown")
            .message;
        assert_eq!(why, "`kubelet_cgroup_driver` must be systemd or cgroupfs");
    }

    #[test]
    fn the_endpoint_is_a_name_or_an_address_alone() {
        let check = |host: &str| check_variable("apiserver_loadbalancer_domain_name", host);
        for host in ["api.corp", "10.0.0.10", "fd00::10"] {
            assert_eq!(check(host), Ok(()));
        }

        for host in [
            "https://api.corp",
            "api.corp:6443",
            "10.0.0.10:6443",
            "api corp",
        ] {
            let expected = format!("the API endpoint '{host}' is not a DNS name or an IP address");
            assert_eq!(check(host).expect_err(host).message, expected);
        }
    }

    #[test]
    fn a_new_cluster_needs_a_network_manifest() {
        let cluster = TestCluster::new();
        let spec = ClusterSpec::from_variables(&json!({})).expect("a spec");

        let text = PlantedState::new(&cluster.cx).refusal(|state| check_manifests(&spec, state));

        assert!(
            text.contains("no node becomes Ready without a network add-on"),
            "{text}"
        );
    }

    #[test]
    fn machines_with_a_cluster_get_no_new_one() {
        let presence = ClusterPresence::Exists {
            evidence: "cp1 has ca.crt".to_owned(),
        };

        let why = check_origin(&presence, None).expect_err("a refusal");

        assert_eq!(
            why.message,
            "the machines already hold a cluster: cp1 has ca.crt"
        );
        assert_eq!(check_origin(&ClusterPresence::Absent, None), Ok(()));
    }
}
