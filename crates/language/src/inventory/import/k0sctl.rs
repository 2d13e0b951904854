//! The file of k0sctl (<https://github.com/k0sproject/k0sctl#configuration-file>).

use super::{ImportedInventory, ImportedMachine, jump, word};
use crate::yaml::YamlNode;

/// None: it names no hosts.
pub fn k0sctl(root: &YamlNode) -> Option<ImportedInventory> {
    let hosts = root.get("spec")?.get("hosts")?.as_seq()?;
    let mut draft = ImportedInventory {
        notes: vec![
            "etcd is built into k0s, and kopsrun does not manage it: the group etcd stays empty.".to_owned(),
            "To reach Kubernetes, save the output of `k0sctl kubeconfig` and pass it: --kubeconfig FILE".to_owned(),
        ],
        ..ImportedInventory::default()
    };
    for host in hosts {
        let way = ["ssh", "openSSH"].iter().find_map(|way| host.get(way));
        let address = way.and_then(|way| word(way, &["address"]));
        let (Some(way), Some(address)) = (way, address) else {
            let what = word(host, &["winRM", "address"]).unwrap_or_else(|| "a host".to_owned());
            draft
                .notes
                .push(format!("{what} was left out: it has no SSH address."));
            continue;
        };
        let name = word(host, &["hostname"]).unwrap_or_else(|| address.clone());
        let role = word(host, &["role"]).unwrap_or_default();
        let bastion = word(way, &["bastion", "address"]).map(|at| {
            let of = |key| word(way, &["bastion", key]);
            jump(of("user"), &at, of("port"))
        });
        let plane = role.starts_with("controller") || role == "single";
        draft.machines.push(ImportedMachine {
            plane,
            worker: role.contains("worker") || role == "single",
            ..ImportedMachine::new(&name, &address, word(host, &["privateAddress"]))
                .with_variable(
                    "ansible_port",
                    word(way, &["port"]).filter(|port| port != "22"),
                )
                .with_variable(
                    "ansible_user",
                    word(way, &["user"]).or_else(|| host.get("ssh").map(|_| "root".to_owned())),
                )
                .with_variable("ansible_ssh_private_key_file", word(way, &["keyPath"]))
                .with_variable("ansible_ssh_common_args", bastion)
        });
    }
    Some(draft)
}
