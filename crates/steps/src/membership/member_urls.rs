//! Chooses the name and the URLs of a member on a host that has no etcd settings. The cluster's
//! own data takes precedence over the inventory.

use super::facts::MemberHost;
use super::member_settings::address;
use kopsrun_cluster::EtcdMember;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_facts::etcd::host_members::is_named_after;
use kopsrun_facts::urls::{is_local, short_name, url_host};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::host_addresses::is_ip;

/// A host's IP addresses, one entry for each kind. An entry is `None` if it is no IP address.
pub(super) type InventoryAddresses = Vec<Option<String>>;

pub(super) fn inventory_addresses(site: &ClusterSite, host: &str) -> InventoryAddresses {
    let addresses = site.addresses(host);
    let values = addresses.by_kind_for_etcd().into_iter();
    values
        .map(|value| value.filter(|value| is_ip(value)).map(str::to_owned))
        .collect()
}

/// Chooses the name and the URLs of the member on `host`. A replacement inherits the URLs of the
/// old member. An additional member gets URLs of the same form as those of `peers`. Does no I/O.
pub(super) fn choose_urls(
    host: &str,
    addresses: &InventoryAddresses,
    name: Option<String>,
    members: &[EtcdMember],
    peers: &[(&str, InventoryAddresses, &EtcdSettings)],
) -> Result<MemberHost, OperationError> {
    let name = name.unwrap_or_else(|| host.to_owned());
    let pattern = peers.iter().find_map(|(peer, addresses, settings)| {
        Some((
            *peer,
            addresses,
            settings.peer_urls().first()?.clone(),
            settings.client_urls().first()?.clone(),
        ))
    });
    let (peer, of_peer, peer_url, client_url) = pattern.ok_or_else(|| {
        OperationError::new("no host has etcd settings with a peer URL and a client URL")
    })?;

    // Finds the name or address of this host that corresponds to the one in a peer's URL.
    let counterpart = |url: &str| {
        let old = address(url)?;
        if is_named_after(&old, peer) {
            let label = short_name(host);
            return Some(
                old.split_once('.')
                    .map_or(label.clone(), |(_, domain)| format!("{label}.{domain}")),
            );
        }
        let mut pairs = of_peer.iter().zip(addresses);
        let same_variable =
            pairs.find(|(value, own)| value.as_ref() == Some(&old) && own.is_some());
        same_variable
            .and_then(|(_, own)| own.clone())
            .or_else(|| addresses.iter().flatten().next().cloned())
    };
    let expected = counterpart(&peer_url);

    let listed = members.iter().flat_map(|member| {
        member
            .peer_urls
            .iter()
            .map(|url| (member.name.clone(), url.clone()))
    });
    let initial = peers
        .iter()
        .flat_map(|(.., settings)| settings.initial_cluster());
    let is_own = |(member, url): &(String, String)| {
        let at = address(url).unwrap_or_default();
        // The same name at another IP address means that the machine has moved: don't reuse it.
        addresses.iter().flatten().any(|own| *own == at)
            || is_named_after(&at, host)
            || *member == name && (!is_ip(&at) || expected.is_none())
    };
    let (member, own_url) = match (listed.chain(initial).find(is_own), &expected) {
        (Some((member, url)), _) => (if member.is_empty() { name } else { member }, url),
        (None, Some(at)) => (name, with_host(&peer_url, at)),
        (None, None) => {
            return Err(
                OperationError::new(format!("the etcd address of {host} is unknown")).hint(
                    format!(
                        "set `ip` or `ansible_host` of {host} in the inventory to an IP address"
                    ),
                ),
            );
        }
    };

    let predecessor = members
        .iter()
        .find(|member| member.peer_urls.contains(&own_url));
    let port = |url: &str| url.rsplit(':').next().map(str::to_owned);
    let inherited = predecessor.and_then(|member| {
        member
            .client_urls
            .iter()
            .find(|url| port(url) == port(&client_url))
    });
    let at = if is_local(&client_url) {
        address(&client_url)
    } else if address(&client_url) == address(&peer_url) {
        address(&own_url)
    } else {
        counterpart(&client_url)
    };

    Ok(MemberHost {
        host: host.to_owned(),
        member,
        client_url: inherited
            .cloned()
            .or(at.map(|at| with_host(&client_url, &at)))
            .unwrap_or_default(),
        peer_url: own_url,
    })
}

/// Returns `url` with its host part replaced by `host`.
fn with_host(url: &str, host: &str) -> String {
    let old = address(url).unwrap_or_default();
    url.replacen(&url_host(&old), &url_host(host), 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the peer URL chosen for n3, whose `access_ip` is 192.0.2.3 and whose `ip` is
    /// 10.0.0.3. The URLs of n1 have the host `at`. `listed` is the peer URL of an existing etcd3.
    fn choose(at: &str, listed: Option<&str>) -> String {
        let mut settings = EtcdSettings::default();
        for (name, port) in [
            ("INITIAL_ADVERTISE_PEER_URLS", 7001),
            ("ADVERTISE_CLIENT_URLS", 4001),
        ] {
            settings
                .values
                .insert(name.to_owned(), format!("https://{at}:{port}"));
        }

        let addresses = |n: u8| vec![Some(format!("192.0.2.{n}")), Some(format!("10.0.0.{n}"))];
        let mut members = Vec::new();
        if let Some(url) = listed {
            members.push(EtcdMember {
                id: 3,
                name: "etcd3".to_owned(),
                peer_urls: vec![url.to_owned()],
                client_urls: Vec::new(),
                learner: false,
            });
        }

        let chosen = choose_urls(
            "n3",
            &addresses(3),
            Some("etcd3".to_owned()),
            &members,
            &[("n1", addresses(1), &settings)],
        );
        chosen.expect("URLs").peer_url
    }

    #[test]
    fn a_successor_inherits_urls_and_a_further_member_gets_their_form() {
        for url in ["https://third.example.test:7002", "https://10.0.0.3:7002"] {
            assert_eq!(choose("10.0.0.1", Some(url)), url);
        }
        assert_eq!(choose("n1.db.test", None), "https://n3.db.test:7001");
        assert_eq!(choose("10.0.0.1", None), "https://10.0.0.3:7001");
        assert_eq!(
            choose("10.0.0.1", Some("https://10.0.0.99:7001")),
            "https://10.0.0.3:7001"
        );
    }

    #[test]
    fn a_host_without_an_address_gets_no_urls_among_members_with_addresses() {
        let mut settings = EtcdSettings::default();
        for name in ["INITIAL_ADVERTISE_PEER_URLS", "ADVERTISE_CLIENT_URLS"] {
            settings
                .values
                .insert(name.to_owned(), "https://10.0.0.1:2380".to_owned());
        }
        let peers = [("n1", vec![Some("10.0.0.1".to_owned())], &settings)];
        let addresses = vec![None];

        let chosen = choose_urls("n3", &addresses, None, &[], &peers);

        let why = chosen.map(drop).expect_err("a refusal");
        assert_eq!(why.message, "the etcd address of n3 is unknown");
    }
}
