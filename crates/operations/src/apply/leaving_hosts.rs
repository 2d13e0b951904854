//! Finds the nodes and etcd members that the inventory no longer has, and reaches their machines.
//!
//! A node reports its own name and address. So both are checked before the controller connects, and
//! the machine is checked before it is changed.

use super::collect_facts::{LiveCluster, member_standing};
use super::facts::{MemberStanding, SurplusHost};
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::etcd::etcd_settings::host_of;
use kopsrun_cluster::kube::{Node, is_unreachable, machine_id};
use kopsrun_facts::node;
use kopsrun_journal::{RunEnd, RunState, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_steps::{maintenance_cordon, remove};
use serde_json::json;
use std::net::IpAddr;
use std::sync::Arc;

/// The file in a run record that describes the host that the run removes.
pub(super) const INTENT: &str = "leaving.json";

fn peer_address(seen: &ObservedMember) -> Option<&str> {
    seen.member.peer_urls.first().map(|url| host_of(url))
}

/// Returns true if every control-plane host is also an etcd host.
fn is_stacked(site: &ClusterSite) -> bool {
    groups::control_plane_hosts(site)
        .iter()
        .all(|host| groups::is_member(site, host))
}

/// Returns the nodes and etcd members that match no host in the cluster's groups.
pub(super) fn find_surplus(live: &LiveCluster<'_>) -> PlanResult<Vec<SurplusHost>> {
    let site = live.site;
    let member_id = |host: &str| live.member_of(host).map(|seen| seen.member.id);
    let declared: Vec<u64> = live
        .declared
        .iter()
        .filter_map(|host| member_id(host))
        .collect();
    let mut members: Vec<&ObservedMember> =
        live.view.iter().flat_map(|view| &view.members).collect();
    members.retain(|seen| !declared.contains(&seen.member.id));

    let mut surplus = Vec::new();
    let is_surplus = |found: &&Node| !live.declared_nodes.contains(node::name(found));
    for found in live.nodes.iter().filter(is_surplus) {
        let own = node::name(found);
        let name = node::host(site, live.nodes, own).unwrap_or_else(|| own.to_owned());
        let member = members.iter().position(|seen| {
            seen.member.name == own
                || node::addresses(found)
                    .use_with_cross_check()
                    .any(|one| Some(one) == peer_address(seen))
        });
        let member = member.map(|index| members.remove(index));
        let address = member
            .and_then(peer_address)
            .filter(|text| text.parse::<IpAddr>().is_ok());
        surplus.push(SurplusHost {
            name,
            address: address
                .or(node::internal_addresses(found)
                    .use_with_cross_check()
                    .next())
                .map(str::to_owned),
            machine_id: machine_id(found).use_with_cross_check().map(str::to_owned),
            member_id: member.map(|seen| seen.member.id),
            is_control_plane: live.is_control_plane(found) || member.is_some() && is_stacked(site),
            is_down: member.map_or(is_unreachable(found), |seen| {
                member_standing(seen) != MemberStanding::Healthy
            }),
            is_half_removed: maintenance_cordon::is_held(found),
            member: member.map(member_standing),
        });
    }

    let listed = site.inventory.hosts();
    for seen in members {
        let host = listed
            .iter()
            .find(|host| member_id(host) == Some(seen.member.id));
        surplus.push(SurplusHost {
            name: host.map_or_else(|| seen.member.label().to_owned(), ToString::to_string),
            address: peer_address(seen).map(str::to_owned),
            member_id: Some(seen.member.id),
            is_down: member_standing(seen) != MemberStanding::Healthy,
            member: Some(member_standing(seen)),
            ..SurplusHost::default()
        });
    }

    add_open_removals(live, &mut surplus)?;
    Ok(surplus)
}

/// Adds what interrupted removals have recorded. The machine of a deleted node must still be reset,
/// and the API servers must still be updated for a removed member.
fn add_open_removals(live: &LiveCluster<'_>, surplus: &mut Vec<SurplusHost>) -> PlanResult<()> {
    let unfinished: Vec<_> = live.runs.iter().filter(|run| run.is_unfinished()).collect();
    let recorded = unfinished
        .iter()
        .map(|run| find_recorded_host(&run.meta.id, live.state));

    for (run, before) in unfinished.iter().zip(collect_all(recorded)?) {
        let Some(before) = before else {
            continue;
        };
        let latest = find_open_run(live.runs, remove::REMOVE, &before.name);
        if latest.is_none_or(|latest| latest.meta.id != run.meta.id)
            || live.declared.contains(&before.name)
        {
            continue;
        }
        match surplus.iter_mut().find(|host| host.name == before.name) {
            Some(host) => {
                host.member_id = host.member_id.or(before.member_id);
                host.is_control_plane |= before.is_control_plane;
            }
            None => surplus.push(SurplusHost {
                is_half_removed: true,
                ..before.clone()
            }),
        }
    }
    Ok(())
}

/// Returns the host that this run removes, or `None` if its record has no such host.
fn find_recorded_host<'a>(
    run: &str,
    state: &'a ClusterState,
) -> PlanResult<Option<&'a SurplusHost>> {
    let id = run.to_owned();
    let host = state.read_input(&["leaving_host", run], move |reader| {
        let text = std::fs::read(reader.site.runs.entry(&id).join(INTENT)).unwrap_or_default();
        Ok(serde_json::from_slice::<SurplusHost>(&text).ok())
    })?;
    Ok(host.as_ref())
}

/// Returns the site with these hosts back in their former groups, so that operations know their
/// roles and can reach them.
pub(super) fn include_hosts(
    site: &ClusterSite,
    hosts: &[&SurplusHost],
) -> Result<ClusterSite, OperationError> {
    let mut inventory = (*site.inventory).clone();
    for host in hosts {
        let name = &host.name;
        let refusal = |why: &str| advise_listing(name, &format!("{name} can't be removed: {why}"));
        if !site.inventory.has_host(name) {
            let is_group = inventory.groups().iter().any(|group| **group == **name);
            let address = check_way(host, is_group).map_err(refusal)?.to_string();
            // Group variables may name files beside the inventory.
            let control_plane_hosts = groups::control_plane_hosts(site);
            let dir = control_plane_hosts
                .first()
                .map(|server| site.inventory_dir(server));
            let way = vars([
                ("ansible_host", json!(address)),
                ("ip", json!(address)),
                ("inventory_dir", json!(dir)),
            ]);
            let added = inventory.add_host(name, way);
            added.map_err(|fault| refusal(&fault.message))?;
        }

        let groups = [
            // Its member may already have been removed, by a run that this controller has no record
            // of.
            (
                groups::ETCD,
                host.member_id.is_some() || host.is_control_plane && is_stacked(site),
            ),
            (groups::CONTROL_PLANE[0], host.is_control_plane),
            (
                groups::WORKERS[0],
                !host.is_control_plane && host.machine_id.is_some(),
            ),
        ];
        for (group, _) in groups.into_iter().filter(|(_, belongs)| *belongs) {
            let added = inventory.add_to_group(group, name);
            added.map_err(|fault| refusal(&fault.message))?;
        }
    }
    site.with_inventory(Arc::new(inventory))
}

/// Returns the IP address at which to reach the host, or the reason why its name or address is
/// unsafe. The name becomes the `--limit` of a play, so a group's name or a pattern would reset
/// other machines.
pub(super) fn check_way(host: &SurplusHost, is_group: bool) -> Result<IpAddr, &'static str> {
    let name = &host.name;
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    if !is_plain || is_group || ["all", "localhost", "127.0.0.1"].contains(&name.as_str()) {
        return Err("its name can't be that of a host");
    }
    let address = host.address.as_ref().and_then(|text| text.parse().ok());
    address
        .map(|ip: IpAddr| ip.to_canonical())
        .filter(|ip| !ip.is_loopback() && !ip.is_unspecified())
        .ok_or("the cluster has no IP address for it")
}

fn advise_listing(name: &str, why: &str) -> OperationError {
    OperationError::new(why)
        .hint(format!(
            "keep {name} in the inventory, but in none of the cluster's groups, until it is removed"
        ))
        .hint(
            suggest_command("if its machine is powered off", "kopsrun remove-node")
                .value(&name)
                .words("--fenced")
                .value(&name),
        )
}

/// Refuses unless the machine at the host's address is the one that the cluster knows. `site` includes the host.
pub(super) fn verify_machine(
    site: &ClusterSite,
    host: &SurplusHost,
    is_fenced: bool,
    state: &ClusterState,
) -> PlanResult<()> {
    let name = &host.name;
    let address = node::address(site, name);
    let at = address.as_deref().unwrap_or("its address");
    match state.host(name).why_unreachable()? {
        None => {}
        // `remove-node` checks that its kubelet has stopped reporting.
        Some(_) if is_fenced => return Ok(()),
        Some(why) => return Err(refuse_unreachable(host, at, why).into()),
    }

    let listed = site.inventory.hosts();
    let has_address = |other: &str| other != name && node::address(site, other) == address;
    let is_taken = address.is_some() && listed.iter().any(|other| has_address(other));

    // Cloned machines share their ID, and the inventory may name hosts without an address.
    let nodes = state.nodes()?;
    let own = node::find(site, nodes, name).map(node::name);
    let mut others = nodes.iter().filter(|other| Some(node::name(other)) != own);
    let is_claimed = others.any(|other| {
        node::addresses(other)
            .use_with_cross_check()
            .any(|one| Some(one) == address.as_deref())
    });

    if is_taken || is_claimed || !is_same_machine(site, host, state)? {
        let why = format!("the machine at {at} is not that of {name}; nothing was changed on it");
        return Err(advise_listing(name, &why).into());
    }
    Ok(())
}

fn refuse_unreachable(
    host: &SurplusHost,
    address: &str,
    mut why: OperationError,
) -> OperationError {
    let name = &host.name;
    why.message = format!(
        "{name} can't be removed without SSH to {address}: {}",
        why.message
    );
    let why = why.hint(format!("if it needs other connection settings, keep {name} in the inventory, but in none of the cluster's groups"));
    if host.is_down {
        why.hint(
            suggest_options("to confirm that its machine is powered off", "--fenced").value(&name),
        )
    } else {
        why
    }
}

fn is_same_machine(
    site: &ClusterSite,
    host: &SurplusHost,
    state: &ClusterState,
) -> PlanResult<bool> {
    let machine = state.host(&host.name);
    let data = machine.member_with_data(site.etcd_cluster)?;
    let stored = data.map(|(_, identity)| identity.member);
    if stored.is_some() && (host.member_id.is_some() || !host.is_control_plane) {
        return Ok(stored == host.member_id);
    }

    if machine.is_of_other_cluster()? {
        return Ok(false);
    }
    Ok(match &host.machine_id {
        Some(id) => machine.machine_id()? == id,
        // An etcd host without data is trusted only if an interrupted removal has verified it.
        None => host.is_half_removed && stored.is_none(),
    })
}

/// Returns the last run that added or removed the host, if it is an unfinished run of `command`.
pub(super) fn find_open_run<'a>(
    runs: &'a [RunSummary],
    command: &str,
    host: &str,
) -> Option<&'a RunSummary> {
    let is_about_host = |run: &&RunSummary| {
        let options = &run.meta.options;
        let nodes = options["nodes"].as_array();
        (options["node"] == host || nodes.is_some_and(|nodes| nodes.iter().any(|one| one == host)))
            && run.meta.command != remove::DRAIN
            && !run.meta.only_plans()
            && run.state != RunState::Ended(RunEnd::Refused)
    };
    let latest = runs.iter().rev().find(is_about_host)?;
    (latest.meta.command == command && latest.is_unfinished()).then_some(latest)
}
