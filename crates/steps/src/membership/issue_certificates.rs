//! Issues certificates for a member whose host never had any, or whose certificates are in no
//! backup. They are modelled on those of a healthy member.

use super::facts::MemberHost;
use super::member_settings::address;
use super::membership_context::TemplateMember;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_facts::certificate_order::CertificateOrder;
use kopsrun_facts::node::rewrite_settings::{HostSubstitution, NodeNames};
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::net::IpAddr;

/// Returns the settings of the new member. They decide which files it needs, and which names its
/// certificates are issued for.
pub(super) fn new_member_settings(
    template_member: &TemplateMember,
    target: &MemberHost,
) -> EtcdSettings {
    let mut settings = template_member.settings.clone();
    let values = template_member.environment_for(target, "").into_iter();
    let values = values.map(|(name, value)| (name.trim_start_matches("ETCD_").to_owned(), value));
    settings.values = values.collect();
    settings
}

/// Maps the hosts in the template member's URLs to those in the new member's URLs. An IP address
/// and a DNS name are never mapped to each other.
fn substitution(site: &ClusterSite, [from, to]: [(&str, &EtcdSettings); 2]) -> HostSubstitution {
    let hosts = |(host, settings): (&str, &EtcdSettings)| {
        let first = |urls: Vec<String>| address(urls.first()?);
        [
            first(settings.peer_urls()),
            first(settings.client_urls()),
            kopsrun_facts::node::address(site, host),
        ]
    };
    let is_address = |host: &str| host.parse::<IpAddr>().is_ok();

    let mut pairs: Vec<(String, String)> = Vec::new();
    for (old, new) in hosts(from)
        .into_iter()
        .zip(hosts(to))
        .filter_map(|(old, new)| old.zip(new))
    {
        if is_address(&old) == is_address(&new) && pairs.iter().all(|(known, _)| *known != old) {
            pairs.push((old, new));
        }
    }

    let mut pairs = pairs.into_iter();
    let first = pairs.next().unwrap_or_default();
    let second = pairs.next().unwrap_or_default();
    let names = |name: &str, address, second_address| NodeNames {
        name: name.to_owned(),
        address,
        second_address,
    };
    HostSubstitution {
        from: names(from.0, first.0, second.0),
        to: names(to.0, first.1, second.1),
    }
}

/// Describes the certificates that the member at `target` needs.
pub(super) fn order_certificates(
    site: &ClusterSite,
    template_member: &TemplateMember,
    target: &MemberHost,
) -> CertificateOrder {
    let TemplateMember { host, settings, .. } = template_member;
    let wanted = new_member_settings(template_member, target);
    CertificateOrder {
        names: substitution(site, [(host, settings), (&target.host, &wanted)]),
        template_host: host.clone(),
        template_settings: settings.clone(),
        target_host: target.host.clone(),
        target_settings: wanted,
    }
}
