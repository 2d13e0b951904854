//! Rewrites the settings of one host for another, by replacing its names and addresses. Pure.

use crate::node;
use crate::urls::short_name;
use kopsrun_cluster::kube::Node;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The name and addresses by which settings refer to a host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeNames {
    /// The name in the inventory and in Kubernetes.
    pub name: String,
    pub address: String,
    /// The address of the other IP family in a dual-stack cluster. Otherwise empty.
    pub second_address: String,
}

/// The host whose settings are copied, and the host that gets them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostSubstitution {
    pub from: NodeNames,
    pub to: NodeNames,
}

/// The keys of server lists. Their values are not rewritten, even if the host is in the list.
pub(crate) const SERVERS: &[&str] = &[
    "etcd-servers",
    "etcd_endpoints",
    "api-servers",
    "initial-cluster",
    "_PROXY",
    "_proxy",
];
/// The keys and flags whose value is the name of the host.
const NAMES: &[&str] = &[
    "hostnameOverride:",
    "nodeName:",
    "hostname-override",
    "kubernetes.io/hostname=",
    // Calico's own key, and the end of `vip_nodename`, under which kube-vip holds its lease.
    "nodename",
    "NODE_NAME",
];

impl HostSubstitution {
    /// Replaces the host's name and addresses in a text that consists of them, such as
    /// `etcd-member-node1` or `system:node:node1`.
    pub fn name(&self, text: &str) -> String {
        let text = self.addresses(text);
        let old = &self.from.name;
        let new = &self.to.name;

        // Certificates may have the name in lower case, or without its domain. A short name is
        // replaced only if it has a digit, because otherwise it may be an ordinary word.
        let is_numbered =
            old.starts_with(char::is_alphabetic) && short_name(old).contains(char::is_numeric);
        let short = is_numbered.then(|| (short_name(old), short_name(new)));
        let forms = [
            (old.clone(), new.clone()),
            (old.to_lowercase(), new.to_lowercase()),
        ];

        let mut replaced = forms
            .into_iter()
            .chain(short)
            .map(|(old, new)| replace_whole_word(&text, &old, &new));
        replaced
            .find(|result| *result != text)
            .unwrap_or_else(|| text.clone())
    }

    pub fn addresses(&self, text: &str) -> String {
        let text = replace_whole_word(text, &self.from.address, &self.to.address);
        replace_whole_word(&text, &self.from.second_address, &self.to.second_address)
    }

    /// Rewrites the path of a file that is named after the host: `/x/member-node1-key.pem` becomes
    /// `/x/member-node6-key.pem`. Other paths are returned unchanged.
    pub fn path(&self, path: &str) -> String {
        certificate(path, &self.from.name, &self.to.name)
    }

    /// Rewrites a unit, an environment file, a manifest or a kubeconfig.
    ///
    /// Addresses are replaced everywhere, but the name only where a host name is expected: a host
    /// may be called `master`, like other things.
    pub fn settings(&self, text: &str) -> String {
        let mut result = String::with_capacity(text.len());
        let mut before = "";
        let mut is_filter = false;
        for piece in text.split_inclusive([' ', '\t', '\n', '"', '\'']) {
            let word = piece.trim_end_matches([' ', '\t', '\n', '"', '\'']);

            // systemd's IP filter lists the peers, and the template remains one of them.
            is_filter |= word.starts_with("IPAddressAllow=");
            if is_filter {
                result.push_str(word);
            } else {
                result.push_str(&self.word(word, before));
            }
            is_filter &= !piece.ends_with('\n') || word.ends_with('\\');
            result.push_str(&piece[word.len()..]);

            // In a pod's `env`, the variable's name is on the line before `value:`. JSON has a lone colon.
            if !["", "value:", ":"].contains(&word) {
                before = word;
            }
        }
        result
    }

    /// Rewrites one word of a settings file. `before` is the previous word, which may be its key.
    fn word(&self, word: &str, before: &str) -> String {
        let (key, value) = match word.rsplit_once('=') {
            Some((key, value)) => (&word[..=key.len()], value),
            None => ("", word),
        };
        if SERVERS
            .iter()
            .any(|name| key.contains(name) || key.is_empty() && before.ends_with(name))
        {
            return word.to_owned();
        }

        let named = |name: &&str| key.contains(*name) || before.ends_with(*name);
        let named = NAMES.iter().any(named);
        let value = if value == self.from.name && named {
            self.to.name.clone()
        } else {
            self.path(value)
        };
        format!("{key}{}", self.addresses(&value))
    }
}

/// Replaces `old` only where it is a whole word: `10.0.0.1` doesn't match in `10.0.0.11`, nor
/// `node1` in `node10`.
pub fn replace_whole_word(text: &str, old: &str, new: &str) -> String {
    if old.is_empty() || new.is_empty() {
        return text.to_owned();
    }

    // A colon continues an IPv6 address, but ends an IPv4 address.
    let inner = |c: char| c.is_ascii_alphanumeric() || (c == ':' && old.contains(':'));
    let mut result = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(old) {
        let before = &rest[..at];
        let after = &rest[at + old.len()..];
        let previous = before.chars().last().or_else(|| result.chars().last());
        let is_whole = !previous.is_some_and(inner) && !after.chars().next().is_some_and(inner);
        result.push_str(before);
        result.push_str(if is_whole { new } else { old });
        rest = after;
    }
    result + rest
}

/// Replaces the host name in the path of a certificate or key: `…/member-node1-key.pem` becomes
/// `…/member-node3-key.pem`. A path without the name `old` is returned unchanged.
pub fn certificate(path: &str, old: &str, new: &str) -> String {
    let (dir, file) = path.rsplit_once('/').unwrap_or(("", path));
    for end in ["-key.pem", ".pem", ".crt", ".key"] {
        if let Some(kind) = file.strip_suffix(end).and_then(|f| f.strip_suffix(old))
            && kind.ends_with('-')
        {
            return format!("{dir}/{kind}{new}{end}");
        }
    }
    path.to_owned()
}

pub fn is_of_other_family(address: &str, first: &str) -> bool {
    address
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_ipv6() != first.contains(':'))
}

pub fn read_node_names(node: &Node) -> NodeNames {
    // Some cloud providers list the hostname or a public address first.
    let mut addresses = node::internal_addresses(node)
        .use_with_cross_check()
        .chain(node::addresses(node).use_with_cross_check());
    // Accept only an IP address: a kubelet can report any text, and file comparisons ignore what
    // they take for the node's address.
    let address = addresses
        .find(|address| address.parse::<IpAddr>().is_ok())
        .unwrap_or_default();
    let second = node::addresses(node)
        .use_with_cross_check()
        .find(|other| is_of_other_family(other, address));
    NodeNames {
        name: node::name(node).to_owned(),
        address: address.to_owned(),
        second_address: second.unwrap_or_default().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_substitution() -> HostSubstitution {
        let who = |name: &str, address: &str| NodeNames {
            second_address: String::new(),
            name: name.to_owned(),
            address: address.to_owned(),
        };
        HostSubstitution {
            from: who("master", "10.0.0.1"),
            to: who("cp6", "10.0.0.6"),
        }
    }

    #[test]
    fn a_name_is_found_in_small_letters_and_without_its_domain() {
        let mut names = make_substitution();
        names.from.name = "Node1.Corp.test".into();
        names.to.name = "Node3.Corp.test".into();
        for text in ["etcd-Node1.Corp.test", "node1.corp.test", "etcd-node1"] {
            assert_eq!(names.name(text), text.replace('1', "3"));
        }
        names.from.name = "kubernetes.corp.test".into();
        assert_eq!(names.name("kubernetes.default"), "kubernetes.default");
    }

    #[test]
    fn a_filter_of_systemd_keeps_the_template() {
        let filter = "IPAddressAllow=localhost 10.0.0.1 \\\n 10.0.0.1/32\n";
        assert_eq!(
            make_substitution().settings(&format!("{filter}Own=10.0.0.1\n")),
            format!("{filter}Own=10.0.0.6\n")
        );
    }

    #[test]
    fn only_the_hosts_own_names_and_addresses_change() {
        let unit = "ExecStart=/usr/bin/kube-apiserver --advertise-address=10.0.0.1 --etcd-servers=https://10.0.0.1:2379,https://10.0.0.11:2379 \
                    --etcd-certfile=/etc/ssl/etcd/ssl/node-master.pem --hostname-override=master --node-labels=node-role.kubernetes.io/master= \\\n  \
                    --peers=10.0.0.11,10.0.0.1\n";
        assert_eq!(
            make_substitution().settings(unit),
            "ExecStart=/usr/bin/kube-apiserver --advertise-address=10.0.0.6 --etcd-servers=https://10.0.0.1:2379,https://10.0.0.11:2379 \
             --etcd-certfile=/etc/ssl/etcd/ssl/node-cp6.pem --hostname-override=cp6 --node-labels=node-role.kubernetes.io/master= \\\n  \
             --peers=10.0.0.11,10.0.0.6\n"
        );
        let manifest = "    kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint: 10.0.0.1:6443\n  hostnameOverride: \"master\"\n  role: master\n";
        assert_eq!(
            make_substitution().settings(manifest),
            "    kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint: 10.0.0.6:6443\n  hostnameOverride: \"cp6\"\n  role: master\n"
        );
    }

    #[test]
    fn names_that_begin_alike_are_not_mixed_up() {
        let change = |text: &str| replace_whole_word(text, "node1", "node6");
        assert_eq!(change("etcd-member-node1"), "etcd-member-node6");
        assert_eq!(change("node1.example.com"), "node6.example.com");
        assert_eq!(
            change("node10 node1node1 xnode1"),
            "node10 node1node1 xnode1"
        );
        assert_eq!(
            replace_whole_word("[fd00::1]:2379 fd00::1:2", "fd00::1", "fd00::6"),
            "[fd00::6]:2379 fd00::1:2"
        );
        assert_eq!(
            certificate("/x/member-node11.pem", "node1", "node3"),
            "/x/member-node11.pem"
        );
    }
}
