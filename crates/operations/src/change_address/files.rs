//! Says which files have the server's address, and what they become. Pure.

use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_cluster::machine::layout::{ETCDCTL_SCRIPT, KUBEADM_CONFIG};
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_facts::certs::credential_paths::locate_api_certificate;
use kopsrun_facts::machine::locate_on_host;
use kopsrun_facts::node::rewrite_settings::replace_whole_word;
use kopsrun_facts::urls::short_name;
use std::collections::BTreeSet;

/// The flags whose values are names in tokens. Each token would be invalid after a change.
const TOKEN_FLAGS: [&str; 2] = ["service-account-issuer", "api-audiences"];

/// Returns the paths of the certificates that etcd and the API server show to their clients.
pub(super) fn list_certificates(machine: &MachineModel, etcd: &EtcdSettings) -> BTreeSet<String> {
    let config = machine
        .component(ComponentKind::Etcd)
        .map(|one| &one.config);
    let of_etcd = etcd.served_certificates();
    let of_etcd = of_etcd.filter_map(|(path, _)| locate_on_host(config?, path));
    of_etcd.chain(locate_api_certificate(machine)).collect()
}

/// Returns the paths of the components' settings, and of the files from which an installer writes them.
pub(super) fn list_settings(machine: &MachineModel) -> Vec<String> {
    let files = machine.components.iter().flat_map(|one| &one.files);
    let paths = files.map(|(path, _)| path.as_str());
    let paths = paths.chain([KUBEADM_CONFIG, ETCDCTL_SCRIPT]);
    paths.map(str::to_owned).collect()
}

pub(super) fn rewrite_settings(text: &str, former: &BTreeSet<String>, new: &str) -> String {
    let rewrite = |word: &str| {
        if TOKEN_FLAGS.iter().any(|flag| word.contains(flag)) {
            return word.to_owned();
        }
        former.iter().fold(word.to_owned(), |word, old| {
            replace_whole_word(&word, old, new)
        })
    };
    text.split_inclusive([' ', '\n']).map(rewrite).collect()
}

/// Rewrites the lines of `/etc/hosts` that give one of the `names` a former address. Another
/// machine may have that address now, so other lines stay.
pub(super) fn rewrite_hosts(
    text: &str,
    names: &BTreeSet<String>,
    former: &BTreeSet<String>,
    new: &str,
) -> String {
    let is_meant = |word: &str| {
        names
            .iter()
            .any(|name| short_name(name) == short_name(word))
    };
    let rewrite = |line: &str| {
        let mut words = line.split('#').next().unwrap_or(line).split_whitespace();
        match words.next() {
            Some(old) if former.contains(old) && words.any(is_meant) => line.replacen(old, new, 1),
            _ => line.to_owned(),
        }
    };
    text.split_inclusive('\n').map(rewrite).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_keep_the_issuer_of_tokens_and_other_addresses() {
        let make_flags = |own: &str| {
            format!(
                "- --etcd-servers=https://{own}:2379 --x=10.0.0.11\n- --service-account-issuer=https://10.0.0.1:6443\n"
            )
        };
        let former = ["10.0.0.1".to_owned()].into();
        assert_eq!(
            rewrite_settings(&make_flags("10.0.0.1"), &former, "10.0.0.7"),
            make_flags("10.0.0.7")
        );
    }

    #[test]
    fn hosts_keep_the_line_of_a_machine_that_has_the_old_address_now() {
        let make_hosts = |own: &str| {
            format!("{own}\tapi.example.org\n{own} Node1.lan\n10.0.0.1 node4 # was node1\n")
        };
        let names = ["api.example.org", "node1"].map(str::to_owned).into();
        let former = ["10.0.0.1".to_owned()].into();
        assert_eq!(
            rewrite_hosts(&make_hosts("10.0.0.1"), &names, &former, "10.0.0.7"),
            make_hosts("10.0.0.7")
        );
    }
}
