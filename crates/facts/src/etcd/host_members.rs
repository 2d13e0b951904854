//! Matches etcd members with the hosts of the inventory.

use crate::urls::short_name;
use kopsrun_cluster::etcd::etcd_settings::host_of;
use kopsrun_cluster::{ClusterView, EtcdMember, ObservedMember};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, groups};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

type MatchRule<'a> = dyn Fn(&DeclaredMember, &EtcdMember) -> bool + 'a;

/// The addresses and the name that the inventory gives the member of a host.
struct DeclaredMember {
    host: String,
    addresses: BTreeSet<String>,
    name: String,
}

impl DeclaredMember {
    fn read(site: &ClusterSite, host: &str) -> Self {
        let known = site.addresses(host);
        let mut addresses = known.for_etcd();
        addresses.extend(known.of_node);
        Self {
            host: host.to_owned(),
            addresses,
            name: known.etcd_member_name.unwrap_or(known.host),
        }
    }

    fn has_address_of(&self, member: &EtcdMember) -> bool {
        let mut addresses = member.peer_urls.iter().map(|url| host_of(url));
        addresses.any(|address| self.addresses.contains(address))
    }

    fn has_name_of(&self, member: &EtcdMember) -> bool {
        let mut addresses = member.peer_urls.iter().map(|url| host_of(url));
        member.name == self.name || addresses.any(|address| is_named_after(address, &self.host))
    }
}

/// Returns whether a DNS name belongs to a host: `db1.example.com` belongs to the hosts `db1` and `DB1.corp`.
pub fn is_named_after(name: &str, host: &str) -> bool {
    name.parse::<IpAddr>().is_err() && short_name(name) == short_name(host)
}

/// Returns the id of each host's member. No member is given to two hosts.
///
/// An address takes precedence over a host's own settings, because a machine that was cloned from
/// a disk has the settings of another.
fn match_members(hosts: &[DeclaredMember], view: &ClusterView) -> BTreeMap<String, u64> {
    let is_configured = |declared: &DeclaredMember, member: &EtcdMember| {
        view.configured_on.get(&declared.host) == Some(&member.id)
    };
    let rules: [&MatchRule<'_>; 4] = [
        // Several members may share a machine's address.
        &|declared, member| declared.has_address_of(member) && is_configured(declared, member),
        &DeclaredMember::has_address_of,
        &is_configured,
        &DeclaredMember::has_name_of,
    ];

    let mut ids = BTreeMap::new();
    for rule in rules {
        for declared in hosts {
            let members = view.members.iter().map(|seen| &seen.member);
            let mut free = members.filter(|member| !ids.values().any(|id| *id == member.id));
            if let Some(member) = free.find(|member| rule(declared, member)) {
                ids.entry(declared.host.clone()).or_insert(member.id);
            }
        }
    }
    ids
}

/// Matches the hosts of the group `etcd`, and one more that may be outside of it.
fn match_group(
    site: &ClusterSite,
    view: &ClusterView,
    more: Option<&str>,
) -> BTreeMap<String, u64> {
    let mut hosts = groups::etcd_hosts(site);
    hosts.extend(more.map(str::to_owned));
    let mut seen = BTreeSet::new();
    hosts.retain(|host| seen.insert(host.clone()));

    let declared = hosts.iter().map(|host| DeclaredMember::read(site, host));
    match_members(&declared.collect::<Vec<_>>(), view)
}

/// Returns the member of a host, if one can be found. `None` doesn't prove that the host has none: [`identify_member`] does.
pub fn find_member<'a>(
    site: &ClusterSite,
    view: &'a ClusterView,
    host: &str,
) -> Option<&'a ObservedMember> {
    view.by_id(*match_group(site, view, Some(host)).get(host)?)
}

/// Returns the member of a host, or `None` if every member belongs to another host.
///
/// # Errors
/// No member was found for the host, and there is a member whose host is unknown.
pub fn identify_member<'a>(
    site: &ClusterSite,
    view: &'a ClusterView,
    host: &str,
) -> Result<Option<&'a ObservedMember>, OperationError> {
    identify(&match_group(site, view, Some(host)), view, host)
}

fn identify<'a>(
    ids: &BTreeMap<String, u64>,
    view: &'a ClusterView,
    host: &str,
) -> Result<Option<&'a ObservedMember>, OperationError> {
    if let Some(id) = ids.get(host) {
        return Ok(view.by_id(*id));
    }

    let mut members = view.members.iter().map(|seen| &seen.member);
    let Some(stray) = members.find(|member| !ids.values().any(|id| *id == member.id)) else {
        return Ok(None);
    };
    let address = stray.peer_urls.first().map_or("", |url| host_of(url));
    Err(OperationError::new(format!(
        "the etcd member of {host} is unknown: it may be {}, which matches no host of the inventory",
        stray.label()
    ))
    .hint(format!(
        "set `etcd_member_name: {}` or `ip: {address}` in the inventory, for the host of that member",
        stray.label()
    ))
    .hint(suggest_command("if its host is gone for good", "kopsrun etcd remove").value(&format!("{:x}", stray.id))))
}

/// Returns the host of a member, among the hosts of the group `etcd`.
pub fn find_member_host(site: &ClusterSite, view: &ClusterView, id: u64) -> Option<String> {
    let mut ids = match_group(site, view, None).into_iter();
    ids.find(|(_, member_id)| *member_id == id)
        .map(|(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::view_of;

    /// Declares the hosts node1, node2…, each with one address. The members of `view_of` are etcd1,
    /// etcd2… at 10.0.0.1, 10.0.0.2…
    fn declare(addresses: &[&str]) -> Vec<DeclaredMember> {
        let hosts = (1..)
            .zip(addresses)
            .map(|(number, address)| DeclaredMember {
                host: format!("node{number}"),
                addresses: [(*address).to_owned()].into(),
                name: format!("node{number}"),
            });
        hosts.collect()
    }

    fn identify_id(
        hosts: &[DeclaredMember],
        view: &ClusterView,
        host: &str,
    ) -> Result<Option<u64>, OperationError> {
        let member = identify(&match_members(hosts, view), view, host)?;
        Ok(member.map(|seen| seen.member.id))
    }

    #[test]
    fn a_host_with_a_public_address_is_matched_by_its_own_settings() {
        let hosts = declare(&["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
        let mut view = view_of("+-+");
        view.configured_on = [("node1".to_owned(), 1), ("node3".to_owned(), 3)].into();

        assert_eq!(identify_id(&hosts, &view, "node3"), Ok(Some(3)));
        let refusal = identify_id(&hosts, &view, "node2").expect_err("node2 can't be read");
        assert!(refusal.message.contains("it may be etcd2"), "{refusal:?}");
    }

    #[test]
    fn a_host_has_no_member_only_if_all_members_have_other_hosts() {
        let hosts = declare(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        assert_eq!(identify_id(&hosts, &view_of("++"), "node3"), Ok(None));
    }

    #[test]
    fn a_cloned_machine_does_not_get_the_member_of_its_original() {
        let hosts = declare(&["10.0.0.1", "10.0.0.2", "10.0.0.7"]);
        let mut view = view_of("-+");
        view.configured_on = [("node3".to_owned(), 1)].into();

        assert_eq!(identify_id(&hosts, &view, "node1"), Ok(Some(1)));
        assert_eq!(identify_id(&hosts, &view, "node3"), Ok(None));
    }
}
