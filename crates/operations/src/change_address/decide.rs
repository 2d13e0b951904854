//! Finds the former and the new address of the only server, and checks that it can move. No I/O.

use super::{AddressChange, MARK, files};
use kopsrun_facts::api_route::former_address;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::etcd::stored_data::listen_addresses;
use kopsrun_facts::node::{self, rewrite_settings::is_of_other_family};
use kopsrun_facts::urls::host_and_port;
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::host_addresses::is_ip;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use std::collections::BTreeSet;
use std::slice;

/// Returns the only etcd host, or `None` if any other host has etcd or a control plane.
pub(crate) fn find_only_server(site: &ClusterSite) -> Option<String> {
    let [host] = <[String; 1]>::try_from(groups::servers(site)).ok()?;
    groups::is_member(site, &host).then_some(host)
}

/// Returns true if the host has an unfinished change of its address.
pub(crate) fn is_change_begun(host: ClusterHost<'_>) -> PlanResult<bool> {
    Ok(host.text_of_file(MARK)?.is_some())
}

pub(super) fn decide(cx: &RunContext, state: &ClusterState) -> PlanResult<AddressChange> {
    let site = &cx.site;
    let name = find_only_server(site).ok_or_else(|| {
        OperationError::new("only a cluster with one control-plane and etcd host can move")
    })?;
    let host = state.host(&name);
    let (member, _) = host
        .member_with_data(site.etcd_cluster)?
        .ok_or_else(|| OperationError::new(format!("{name} has no etcd data")))?;

    let new = require_new_address(site, host)?;
    let former = list_former_addresses(host, &member, &new)?;

    let certificates = files::list_certificates(host.machine()?, &member.settings);
    let signed = certificates.iter();
    let signed = signed.map(|path| host.certificate_with_names(path, slice::from_ref(&new)));
    PlanChecks::default()
        .and(&collect_all(signed))
        .and(&require_silence(host, &member, &former))
        .and(&member.service.check_restart(&name))
        .finish()?;

    let mut notes = vec![format!(
        "{name} no longer has the address {}; its data stays as it is",
        list_some(&former)
    )];
    let (_, unreachable) = state.split_reachable(groups::plain_workers(site))?;
    if !unreachable.is_empty() {
        notes.push(format!(
            "these unreachable workers may keep the old address: {}",
            list_some(unreachable.iter().map(|(worker, _)| worker))
        ));
    }
    Ok(AddressChange {
        cx: cx.clone(),
        is_control_plane: host.machine()?.api_server_address().is_some(),
        host: name,
        former,
        new,
        notes,
    })
}

/// Returns the host's address in the inventory. Refuses if the machine doesn't have that one.
fn require_new_address(site: &ClusterSite, host: ClusterHost<'_>) -> PlanResult<String> {
    let name = host.name;
    let actual = host.addresses()?;
    match node::address(site, name) {
        Some(address) if !former_address::has_none_of(actual, [&address]) => Ok(address),
        _ => Err(OperationError::new(format!(
            "{name} has a new address, and the inventory doesn't say which"
        ))
        .hint(format!(
            "set `ip` of {name} to one that its machine has, then run this command again: {}",
            list_some(actual)
        ))
        .into()),
    }
}

/// Returns the addresses that etcd can no longer listen on, and those of an unfinished change.
fn list_former_addresses(
    host: ClusterHost<'_>,
    member: &RestoreHost,
    new: &str,
) -> PlanResult<BTreeSet<String>> {
    let actual = host.addresses()?;
    let mut former = listen_addresses(&member.settings);
    former.retain(|address| former_address::has_none_of(actual, [address]));
    let marked = host.text_of_file(MARK)?.unwrap_or_default();
    former.extend(marked.lines().map(str::to_owned));

    former.retain(|address| is_ip(address) && address != new && !is_of_other_family(address, new));
    if former.is_empty() {
        let why = format!(
            "etcd on {} has no former address of the family of {new}",
            host.name
        );
        let advice = "set `ip` to the address that takes the old one's place";
        return Err(OperationError::new(why).hint(advice).into());
    }
    Ok(former.into_iter().collect())
}

/// Refuses if the member still runs at a former address. This machine is a copy then.
fn require_silence(
    host: ClusterHost<'_>,
    member: &RestoreHost,
    former: &BTreeSet<String>,
) -> PlanResult<()> {
    let urls = member.settings.peer_urls();
    let Some((_, port)) = urls.iter().find_map(|url| host_and_port(url)) else {
        return Ok(());
    };

    collect_all(former.iter().map(|address| {
        if !host.reaches_port(address, port)? {
            return Ok(());
        }
        let why = format!(
            "{} may be a copy of a machine that still runs: {address} answers on etcd's port {port}",
            host.name
        );
        let advice = "put that address back into the inventory, or power that machine off";
        Err(OperationError::new(why).hint(advice).into())
    }))?;
    Ok(())
}
