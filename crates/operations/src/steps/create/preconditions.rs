//! The checks of the inventory and of the machines before the first change.

use super::create_context::{CreateContext, PlannedNode};
use super::kubeadm_config::OLDEST_MINOR;
use super::local_balancer::has_other_nginx;
use super::machine_state::CreationState;
use super::prepare::MachinePreparation;
use super::ranges::{AddressRange, check_add_on, check_overlap, read_ranges, refuse_dual_stack};
use super::{ClusterPresence, ClusterSeed, RESET};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::facts::kubespray_variables;
use crate::facts::manifests::read_manifests;
use crate::facts::node::kubeconfig::is_plain;
use crate::facts::spec::{ApiEndpoint, ClusterSpec};
use crate::steps::inspect_new_machine::NewMachineInspection;
use crate::steps::machine_rules;
use futures::future::try_join_all;
use kopsrun_cluster::quote;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub(super) fn check_inventory(
    site: &ClusterSite,
    spec: &ClusterSpec,
    has_seed: bool,
) -> Result<(), StepFailure> {
    check_layout(spec, &groups::require_etcd_hosts(site).unwrap_or_default())?;
    kubespray_variables::refuse_unsupported(site, &spec.hosts())?;
    if has_seed {
        return Ok(());
    }
    if spec.network_manifests.is_empty() {
        return Err(StepFailure::new("the inventory has no `kube_network_manifest`, and no node becomes Ready without a network add-on")
            .hint("download the manifest of flannel, Calico or Cilium, put it beside the inventory, and set: kube_network_manifest: FILE"));
    }
    read_manifests(spec.manifests()).map(drop)
}

fn check_layout(spec: &ClusterSpec, members: &[String]) -> Result<(), StepFailure> {
    let version = spec.require_version()?;
    if version.major != 1 || version.minor < OLDEST_MINOR {
        return Err(StepFailure::new(format!(
            "the version is {version}, but a new cluster needs 1.{OLDEST_MINOR} or newer"
        )));
    }

    if ![1, 3, 5].contains(&spec.control_plane_hosts.len()) {
        return Err(StepFailure::new(format!(
            "the group 'kube_control_plane' has {} hosts, but a new cluster needs 1, 3 or 5",
            spec.control_plane_hosts.len()
        ))
        .hint("an even number of etcd members tolerates no more failures than one member less"));
    }
    let members: BTreeSet<_> = members.iter().collect();
    let control_plane_hosts: BTreeSet<_> = spec.control_plane_hosts.iter().collect();
    if members != control_plane_hosts {
        return Err(StepFailure::new("the groups 'etcd' and 'kube_control_plane' differ, but etcd runs on the control-plane nodes of a new cluster")
            .hint(format!("list exactly these hosts in the group 'etcd': {}", spec.control_plane_hosts.join(", "))));
    }

    if !["systemd", "cgroupfs"].contains(&spec.cgroup_driver.as_str()) {
        return Err(StepFailure::new(
            "`kubelet_cgroup_driver` must be systemd or cgroupfs",
        ));
    }
    let endpoint = spec.endpoint.host_and_port();
    if !is_plain(&endpoint) || endpoint.contains('/') {
        return Err(StepFailure::new(format!("the API endpoint '{endpoint}' is not a DNS name or an IP address"))
            .hint("write it without https:// and without a port; the port goes into `loadbalancer_apiserver`"));
    }

    let is_name = |host: &String| {
        host.chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-".contains(c))
    };
    match spec.hosts().iter().find(|host| !is_name(host)) {
        Some(host) => Err(
            StepFailure::new(format!("'{host}' can't be the name of a node"))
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
) -> Result<(), StepFailure> {
    match presence {
        ClusterPresence::Exists { evidence } => Err(StepFailure::new(format!(
            "the machines already hold a cluster: {evidence}"
        ))
        .hint("if it is down, recover it with the least data loss: kopsrun recover")),
        ClusterPresence::HalfMade { init_host, origin }
            if origin.as_ref() != seed.map(|seed| &seed.origin) =>
        {
            let (what, command) = match origin {
                Some(set) => (format!("a rebuild from {set}"), format!("rebuild {set}")),
                None => ("a new cluster".to_owned(), "apply".to_owned()),
            };
            Err(StepFailure::new(format!(
                "{what} was begun on {init_host} and is not finished"
            ))
            .hint(format!("to discard it, run on all its machines: {RESET}"))
            .hint(format!("to finish it: kopsrun {command}")))
        }
        _ => Ok(()),
    }
}

/// Checks all machines, and reports all their problems in one error. Returns, by host, the
/// inspections of the machines that have not joined yet.
pub(super) async fn check_machines(
    creation: &CreateContext,
    states: &[CreationState],
) -> Result<BTreeMap<String, NewMachineInspection>, StepFailure> {
    if !creation.documents.cluster["etcd"]["external"].is_null() {
        return Err(StepFailure::new(
            "kubeadm's configuration has `etcd.external`, but etcd runs on the control-plane nodes of a new cluster",
        ));
    }

    let state_of = |node: &PlannedNode| states.iter().find(|state| state.host == node.host());
    let init = state_of(creation.init_node()).filter(|state| state.has_joined());
    if let Some(begun) = init.and_then(|state| state.stage("joined"))
        && begun != creation.describe_fixed_settings()
    {
        return Err(StepFailure::new(format!(
            "the cluster was begun with other settings: {begun}"
        ))
        .hint("restore these in the inventory until the cluster is finished")
        .hint(format!(
            "to discard it instead, run on all its machines: {RESET}"
        )));
    }

    let mut ranges = read_ranges(&creation.documents.cluster["networking"])?;
    // A restored cluster keeps its ranges, good or bad, so they are not checked.
    let mut manifests = Vec::new();
    if !creation.has_seed() {
        manifests = read_manifests(creation.spec.manifests())?;
        check_overlap(&ranges)?;
        refuse_dual_stack(&ranges)?;
    }
    for manifest in &manifests {
        let add_on_ranges = check_add_on(&ranges, manifest)?;
        ranges.extend(add_on_ranges);
    }

    let mut open: Vec<_> = creation.nodes.iter().collect();
    open.retain(|node| !state_of(node).is_some_and(CreationState::has_joined));
    let found = try_join_all(
        open.iter()
            .map(|node| list_problems(creation, node, &ranges)),
    )
    .await?;
    let mut inspections = BTreeMap::new();
    let mut problems = Vec::new();
    for (node, (inspection, node_problems)) in open.iter().zip(found) {
        inspections.insert(node.host().to_owned(), inspection);
        problems.extend(node_problems);
    }

    for (index, node) in creation.nodes.iter().enumerate() {
        let id = state_of(node).map(CreationState::machine_id);
        for other in &creation.nodes[..index] {
            let both = format!("{} and {}", other.host(), node.host());
            if other.registration.address == node.registration.address {
                problems.push(format!(
                    "{both} have the same address: set `ip` for each in the inventory"
                ));
            } else if id == state_of(other).map(CreationState::machine_id) {
                problems.push(format!("{both} have the same machine ID (a cloned disk?); to fix it: rm /etc/machine-id; systemd-machine-id-setup; reboot"));
            }
        }
    }

    if problems.is_empty() {
        Ok(inspections)
    } else {
        Err(StepFailure {
            message: "the machines can't form a cluster yet".to_owned(),
            hints: problems,
        })
    }
}

/// Checks the package sources and the rules for a kubelet's machine. Returns notes for the plan.
///
/// # Errors
/// A machine can't get its packages, or its kubelet wouldn't start.
pub(super) async fn check_rules(
    creation: &CreateContext,
    preparation: &MachinePreparation,
    inspections: &BTreeMap<String, NewMachineInspection>,
) -> Result<Vec<String>, StepFailure> {
    let runtimes = preparation.check_sources().await?;
    let settings = creation.documents.kubelet.to_string();
    let machines = creation.nodes.iter().filter_map(|node| {
        let ignored = node.registration.ignored_errors.join(",");
        let allows_cgroup_v1 = machine_rules::allows_cgroup_v1(&settings, Some(&ignored));
        let containerd = runtimes.get(node.host()).copied();
        Some(inspections.get(node.host())?.for_rules(
            node.host(),
            creation.version,
            containerd,
            allows_cgroup_v1,
        ))
    });
    let machines: Vec<_> = machines.collect();
    let mut notes = machine_rules::apply(&machines, creation.version)?;
    notes.extend(machine_rules::warn_of_ipvs(&creation.documents.proxy));
    Ok(notes)
}

async fn list_problems(
    creation: &CreateContext,
    node: &PlannedNode,
    ranges: &[(&str, AddressRange<'_>)],
) -> Result<(NewMachineInspection, Vec<String>), StepFailure> {
    let registration = &node.registration;
    let address = &registration.address;
    let accepts_swap = creation.documents.kubelet["failSwapOn"] == false;
    let inspection = NewMachineInspection::read_from(&node.remote).await?;
    let mut problems = inspection.problems(&registration.name, &[], accepts_swap);

    let remote = &node.remote;
    // A failure of `ip` is not a problem: an empty machine may lack that program.
    let interfaces = remote
        .query(&["ip", "-o", "addr", "show", "to", address])
        .await?;
    let is_malformed = address.parse::<IpAddr>().is_err();
    if (interfaces.is_success || is_malformed) && interfaces.output.is_empty() {
        problems.push(format!("no network interface has {address}: set `ip` in the inventory to its address in the cluster"));
    }

    match &creation.spec.endpoint {
        ApiEndpoint::External { host, .. }
            if host.parse::<IpAddr>().is_err()
                && !remote
                    .query(&["getent", "ahosts", "--", host])
                    .await?
                    .is_success =>
        {
            problems.push(format!("it can't resolve the API endpoint {host}"));
        }
        ApiEndpoint::LocalBalancer { .. }
            if !registration.is_control_plane && has_other_nginx(remote).await? =>
        {
            problems.push("the local load balancer needs /etc/nginx/nginx.conf, but another nginx uses it: remove that, or set `loadbalancer_apiserver`".to_owned());
        }
        _ => {}
    }

    // A restored cluster has its own Corefile.
    if !creation.has_seed() {
        problems.extend(check_resolver(creation, node).await?);
    }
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
        .map(|problem| format!("{}: {problem}", node.host()));
    Ok((inspection, problems.collect()))
}

/// A script that prints the path of the `resolv.conf` that the kubelet will give to pods, and its
/// name servers. kubeadm avoids the stub of systemd-resolved by itself.
const READ_RESOLVER: &str = r#"[ -n "$file" ] || { file=/etc/resolv.conf; ! systemctl -q is-active systemd-resolved || file=/run/systemd/resolve/resolv.conf; }
echo "$file"; awk '$1 == "nameserver" {print $2}' "$file" 2>/dev/null || true"#;

/// Returns a problem if CoreDNS can't forward to the node's name servers. It doesn't start without
/// one, and a loopback address would be CoreDNS itself.
/// <https://coredns.io/plugins/loop/#troubleshooting-loops-in-kubernetes-clusters>
async fn check_resolver(
    creation: &CreateContext,
    node: &PlannedNode,
) -> Result<Option<String>, StepFailure> {
    let own = creation.documents.kubelet["resolvConf"].as_str();
    if own == Some("") || creation.documents.cluster["dns"]["disabled"] == true {
        return Ok(None);
    }

    let script = format!("file={}\n{READ_RESOLVER}", quote(own.unwrap_or_default()));
    let text = node.remote.script(&script).await?;
    let mut lines = text.lines();
    let file = lines.next().unwrap_or_default();
    let servers: Vec<_> = lines.collect();

    let is_loopback = |server: &&&str| server.parse::<IpAddr>().is_ok_and(|one| one.is_loopback());
    let fault = match servers.iter().find(is_loopback) {
        Some(server) => format!("the name server {server}, which pods can't reach"),
        None if servers.is_empty() => "no name server".to_owned(),
        None => return Ok(None),
    };
    Ok(Some(format!(
        "{file:.200} has {fault}, so CoreDNS wouldn't start: correct it, or name another file in `kubelet_configuration: {{resolvConf: FILE}}`"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_stacked_etcd_with_an_odd_count_is_created() {
        let mut spec =
            ClusterSpec::from_variables(&json!({ "kube_version": "1.35.1" })).expect("a spec");
        let refusal = |spec: &ClusterSpec, members: &[String]| {
            check_layout(spec, members).expect_err("refused").message
        };
        assert!(refusal(&spec, &spec.control_plane_hosts).contains("1, 3 or 5"));
        spec.control_plane_hosts.push("cp3".to_owned());
        assert!(refusal(&spec, &spec.control_plane_hosts[..1]).contains("'etcd'"));
        assert_eq!(check_layout(&spec, &spec.control_plane_hosts), Ok(()));
        spec.workers.push("w_2".to_owned());
        assert!(refusal(&spec, &spec.control_plane_hosts).contains("w_2"));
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
}
