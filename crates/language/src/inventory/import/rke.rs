//! `cluster.yml` of Rancher's RKE 1 (<https://rke.docs.rancher.com/config-options/nodes>).

use super::{ImportedInventory, ImportedMachine, jump, word};
use crate::yaml::YamlNode;

/// None: it names no nodes.
pub fn rke(root: &YamlNode) -> Option<ImportedInventory> {
    let nodes = root.get("nodes")?.as_seq()?;
    let bastion = word(root, &["bastion_host", "address"]).map(|address| {
        let of = |key| word(root, &["bastion_host", key]);
        jump(of("user"), &address, of("port"))
    });
    let machine = |node: &YamlNode| {
        let address = word(node, &["address"])?;
        let name = word(node, &["hostname_override"]).unwrap_or_else(|| address.clone());
        let roles = node
            .get("role")
            .and_then(YamlNode::as_seq)
            .unwrap_or_default();
        let is = |role| roles.iter().any(|one| one.as_str() == Some(role));
        let key = word(node, &["ssh_key_path"]).or_else(|| word(root, &["ssh_key_path"]));
        let machine = ImportedMachine::new(&name, &address, word(node, &["internal_address"]));
        Some(ImportedMachine {
            plane: is("controlplane"),
            worker: is("worker"),
            ..machine
                .with_variable(
                    "ansible_port",
                    word(node, &["port"]).filter(|port| port != "22"),
                )
                .with_variable("ansible_user", word(node, &["user"]))
                .with_variable("ansible_ssh_private_key_file", key)
                .with_variable("ansible_ssh_common_args", bastion.clone())
        })
    };
    Some(ImportedInventory {
        machines: nodes.iter().filter_map(machine).collect(),
        notes: vec![
            "RKE runs etcd in Docker, where kopsrun does not manage it: the group etcd stays empty.".to_owned(),
            "To reach Kubernetes, pass the file that RKE wrote: --kubeconfig kube_config_cluster.yml".to_owned(),
        ],
        ..ImportedInventory::default()
    })
}
