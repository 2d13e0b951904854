//! The settings of the new member: those of a healthy member, with its own names and addresses.

use super::facts::MemberHost;
use indexmap::IndexMap;
use kopsrun_cluster::EtcdMember;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_facts::node::rewrite_settings::{
    HostSubstitution, NodeNames, certificate, replace_whole_word,
};

/// Returns the `ETCD_…` settings for `target`, derived from those of `template_member`.
///
/// Timings, the quota and similar settings must be the same on all members, so they are copied.
/// Names, URLs and certificate paths are changed to those of the new member.
pub fn environment(
    template_member: &EtcdSettings,
    template_host: &str,
    address_pairs: &[(String, String)],
    target: &MemberHost,
    initial_cluster: &str,
) -> IndexMap<String, String> {
    let pairs = host_pairs(template_member, target, address_pairs);
    let mut variables: IndexMap<String, String> = template_member
        .values
        .iter()
        .map(|(name, value)| {
            let value = match name.as_str() {
                "NAME" => target.member.clone(),
                "INITIAL_CLUSTER" => initial_cluster.to_owned(),
                "INITIAL_CLUSTER_STATE" => "existing".to_owned(),
                name if name.ends_with("_URLS") => {
                    let moved = |url: &str| {
                        let mut all = pairs.iter().map(|(old, new)| urls(url, old, new));
                        all.find(|new| new != url).unwrap_or_else(|| url.to_owned())
                    };
                    value.split(',').map(moved).collect::<Vec<_>>().join(",")
                }
                name if name.ends_with("_FILE") => certificate(value, template_host, &target.host),
                _ => value.clone(),
            };
            (format!("ETCD_{name}"), value)
        })
        .collect();

    // Set these even if the template member relies on their defaults.
    variables.insert("ETCD_NAME".into(), target.member.clone());
    variables.insert("ETCD_INITIAL_CLUSTER".into(), initial_cluster.to_owned());
    variables.insert("ETCD_INITIAL_CLUSTER_STATE".into(), "existing".into());
    variables.insert(
        "ETCD_INITIAL_ADVERTISE_PEER_URLS".into(),
        target.peer_url.clone(),
    );
    let advertised = variables
        .entry("ETCD_ADVERTISE_CLIENT_URLS".into())
        .or_default();
    if !advertised.split(',').any(|url| url == target.client_url) {
        advertised.clone_from(&target.client_url);
    }
    variables
}

/// Pairs each name or address of the template member's host with that of `target`: first those in
/// the members' URLs, then those from the inventory.
pub fn host_pairs(
    template_member: &EtcdSettings,
    target: &MemberHost,
    of_inventory: &[(String, String)],
) -> Vec<(String, String)> {
    let of_urls = [
        (template_member.peer_urls(), &target.peer_url),
        (template_member.client_urls(), &target.client_url),
    ];
    let of_urls = of_urls
        .iter()
        .filter_map(|(old, new)| address(old.first()?).zip(address(new)));
    of_urls.chain(of_inventory.iter().cloned()).collect()
}

/// Rewrites a file of the template member with the new member's names and addresses. The settings
/// themselves are checked afterwards. This function is for the text around them, such as a
/// container name, a probe, or the variables of etcdctl.
pub fn rewrite_file(
    text: &str,
    hosts: [&str; 2],
    names: &[[&str; 2]],
    pairs: &[(String, String)],
) -> String {
    let mut text = text.to_owned();
    for (old, new) in pairs {
        let node = |name: &str, address: &str| NodeNames {
            name: name.to_owned(),
            address: address.to_owned(),
            second_address: String::new(),
        };
        text = HostSubstitution {
            from: node(hosts[0], old),
            to: node(hosts[1], new),
        }
        .settings(&text);
    }

    // Skip names without a digit, which may be ordinary words: etcd, default, master.
    let names = names
        .iter()
        .filter(|[old, _]| old.contains(|letter: char| letter.is_ascii_digit()));
    names.fold(text, |text, [old, new]| replace_whole_word(&text, old, new))
}

/// Returns the value of `ETCD_INITIAL_CLUSTER`: `name=url` of the staying members and the new one.
pub fn initial_cluster<'a>(
    staying: impl Iterator<Item = &'a EtcdMember>,
    target: &MemberHost,
) -> String {
    let mut pairs: Vec<String> = staying
        .filter(|m| m.has_started() && !m.peer_urls.contains(&target.peer_url))
        .flat_map(|m| m.peer_urls.iter().map(|u| format!("{}={u}", m.name)))
        .chain([format!("{}={}", target.member, target.peer_url)])
        .collect();
    pairs.sort();
    pairs.join(",")
}

/// Returns the host part of a URL, without brackets, or `None` if the URL is invalid or has none.
pub fn address(url: &str) -> Option<String> {
    let uri: http::Uri = url.parse().ok()?;
    Some(uri.host()?.trim_matches(['[', ']']).to_owned())
}

/// Replaces the host `old` with `new` in a comma-separated list of URLs. URLs with any other host,
/// such as 127.0.0.1, stay as they are.
fn urls(list: &str, old: &str, new: &str) -> String {
    let bracket = |a: &str| {
        if a.contains(':') {
            format!("[{a}]")
        } else {
            a.to_owned()
        }
    };
    list.split(',')
        .map(|url| match address(url) {
            Some(host) if host == old => url.replacen(&bracket(old), &bracket(new), 1),
            _ => url.to_owned(),
        })
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn target() -> MemberHost {
        MemberHost {
            host: "node3".into(),
            member: "etcd3".into(),
            peer_url: "https://10.0.0.3:2380".into(),
            client_url: "https://10.0.0.3:2379".into(),
        }
    }

    #[test]
    fn a_member_gets_the_settings_of_the_others_and_its_own_names() {
        let template_member = EtcdSettings {
            file: "/etc/etcd.env".into(),
            values: BTreeMap::from(
                [
                    ("NAME", "etcd1"),
                    ("HEARTBEAT_INTERVAL", "250"),
                    (
                        "LISTEN_CLIENT_URLS",
                        "https://10.0.0.1:2379,https://127.0.0.1:2379",
                    ),
                    ("INITIAL_ADVERTISE_PEER_URLS", "https://10.0.0.1:2380"),
                    ("INITIAL_CLUSTER_STATE", "new"),
                    ("CERT_FILE", "/etc/ssl/etcd/ssl/member-node1.pem"),
                    ("PEER_KEY_FILE", "/etc/ssl/etcd/ssl/member-node1-key.pem"),
                    ("TRUSTED_CA_FILE", "/etc/ssl/etcd/ssl/ca.pem"),
                ]
                .map(|(k, v)| (k.to_owned(), v.to_owned())),
            ),
        };

        let variables = environment(
            &template_member,
            "node1",
            &[],
            &target(),
            "etcd1=https://10.0.0.1:2380,etcd3=https://10.0.0.3:2380",
        );

        assert_eq!(variables["ETCD_NAME"], "etcd3");
        assert_eq!(variables["ETCD_HEARTBEAT_INTERVAL"], "250");
        assert_eq!(
            variables["ETCD_LISTEN_CLIENT_URLS"],
            "https://10.0.0.3:2379,https://127.0.0.1:2379"
        );
        assert_eq!(
            variables["ETCD_INITIAL_ADVERTISE_PEER_URLS"],
            "https://10.0.0.3:2380"
        );
        assert_eq!(variables["ETCD_INITIAL_CLUSTER_STATE"], "existing");
        assert_eq!(
            variables["ETCD_CERT_FILE"],
            "/etc/ssl/etcd/ssl/member-node3.pem"
        );
        assert_eq!(
            variables["ETCD_PEER_KEY_FILE"],
            "/etc/ssl/etcd/ssl/member-node3-key.pem"
        );
        assert_eq!(
            variables["ETCD_TRUSTED_CA_FILE"],
            "/etc/ssl/etcd/ssl/ca.pem"
        );
    }

    #[test]
    fn addresses_that_begin_alike_are_not_mixed_up() {
        assert_eq!(
            urls(
                "https://10.0.0.11:2379,https://10.0.0.1:2379",
                "10.0.0.1",
                "10.0.0.9"
            ),
            "https://10.0.0.11:2379,https://10.0.0.9:2379"
        );
        assert_eq!(
            urls("https://[fd00::1]:2379", "fd00::1", "fd00::2"),
            "https://[fd00::2]:2379"
        );
    }

    #[test]
    fn the_initial_cluster_names_who_stays_and_the_new_one() {
        let member = |name: &str, n: u8| EtcdMember {
            id: n.into(),
            name: name.into(),
            peer_urls: vec![format!("https://10.0.0.{n}:2380")],
            client_urls: Vec::new(),
            learner: false,
        };
        let staying = [member("etcd2", 2), member("etcd1", 1), member("", 3)];
        assert_eq!(
            initial_cluster(staying.iter(), &target()),
            "etcd1=https://10.0.0.1:2380,etcd2=https://10.0.0.2:2380,etcd3=https://10.0.0.3:2380"
        );
    }
}
