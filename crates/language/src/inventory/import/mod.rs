//! An inventory for a cluster that another tool has made: what that tool knew of its machines, in the groups that kopsrun looks for.

mod k0sctl;
mod rke;

pub use k0sctl::k0sctl;
pub use rke::rke;

use crate::yaml::YamlNode;
use crate::yaml::resolve::{PlainScalar, resolve_plain};

/// A machine, and what it is to the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImportedMachine {
    pub name: String,
    /// Variables of the connection, in the order in which they are written.
    pub vars: Vec<(&'static str, String)>,
    pub plane: bool,
    pub etcd: bool,
    pub worker: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImportedInventory {
    pub machines: Vec<ImportedMachine>,
    /// Variables of all hosts, also of those that are added later.
    pub vars: Vec<(&'static str, String)>,
    /// What a person should know before it is used, a sentence each.
    pub notes: Vec<String>,
}

impl ImportedMachine {
    /// A variable, where there is something to say.
    #[must_use]
    pub fn with_variable(mut self, name: &'static str, value: Option<String>) -> Self {
        self.vars.extend(
            value
                .filter(|text| !text.is_empty())
                .map(|text| (name, text)),
        );
        self
    }

    /// What most tools say of a machine: `address` is where SSH finds it, `ip` where the others of the cluster do.
    pub fn new(name: &str, address: &str, ip: Option<String>) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
        .with_variable("ansible_host", Some(address.to_owned()))
        .with_variable("ip", ip.filter(|ip| ip != address))
    }
}

impl ImportedInventory {
    /// The file, in YAML. `from`: what it was made from.
    pub fn text(&self, from: &str) -> String {
        let mut text = comment(&format!("Hosts from {from}, in kubespray's groups."));
        for note in &self.notes {
            text += &comment(note);
        }
        text += "all:\n";
        if !self.vars.is_empty() {
            text += "  vars:\n";
        }
        for (name, value) in &self.vars {
            text += &format!("    {name}: {}\n", scalar(value));
        }
        text += "  hosts:\n";
        for machine in &self.machines {
            text += &format!("    {}:\n", scalar(&machine.name));
            for (name, value) in &machine.vars {
                text += &format!("      {name}: {}\n", scalar(value));
            }
        }
        text += "  children:\n";
        for group in ["kube_control_plane", "etcd", "kube_node"] {
            text += &format!("    {group}:\n      hosts:\n");
            let is_in = |machine: &&ImportedMachine| match group {
                "kube_control_plane" => machine.plane,
                "etcd" => machine.etcd,
                _ => machine.worker,
            };
            for machine in self.machines.iter().filter(is_in) {
                text += &format!("        {}:\n", scalar(&machine.name));
            }
        }
        text
    }
}

/// One line, whatever a host has put into the text: a second one would be the operator's YAML.
fn comment(text: &str) -> String {
    let is_break = |c: char| c.is_control() || c.is_whitespace();
    format!("# {}\n", text.replace(is_break, " "))
}

/// A text that is read as this text again.
fn scalar(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '/' | '@' | '-');
    if text.chars().all(is_plain)
        && !text.starts_with('-')
        && matches!(resolve_plain(text), PlainScalar::Str)
    {
        text.to_owned()
    } else {
        serde_json::Value::from(text).to_string()
    }
}

/// The text or number at a path of keys.
fn word(node: &YamlNode, path: &[&str]) -> Option<String> {
    let node = path.iter().try_fold(node, |node, key| node.get(key))?;
    let number = || node.as_int().map(|number| number.to_string());
    // `rke config` writes every key, most of them empty.
    node.as_str()
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
        .or_else(number)
}

/// Where a bastion lets us in, as ssh's `-J` takes it.
fn jump(user: Option<String>, address: &str, port: Option<String>) -> String {
    let user = user.map_or_else(String::new, |user| format!("{user}@"));
    let port = port.map_or_else(String::new, |port| format!(":{port}"));
    match address.parse::<std::net::Ipv6Addr>() {
        Ok(_) => format!("-J {user}[{address}]{port}"),
        Err(_) => format!("-J {user}{address}{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inventory::Inventory;
    use crate::yaml;
    use std::path::Path;
    use std::sync::Arc;

    fn node(text: &str) -> YamlNode {
        let file: Arc<Path> = Path::new("cluster.yml").into();
        yaml::parse_one(text, &file, &mut Vec::new()).expect("YAML")
    }

    #[test]
    fn a_cluster_of_rke_becomes_an_inventory() {
        let draft = rke(&node(
            "ssh_key_path: ~/.ssh/id_rsa\nbastion_host: {address: 192.0.2.1, user: jump}\nnodes:\n\
             - {address: 192.0.2.11, internal_address: 10.0.0.11, user: ubuntu, role: [controlplane, etcd], hostname_override: cp1}\n\
             - {address: 192.0.2.12, port: 2222, user: ubuntu, role: [worker]}\n",
        ))
        .expect("nodes");
        insta::assert_snapshot!(draft.text("RKE's cluster.yml"), @r#"
        # Hosts from RKE's cluster.yml, in kubespray's groups.
        # RKE runs etcd in Docker, where kopsrun does not manage it: the group etcd stays empty.
        # To reach Kubernetes, pass the file that RKE wrote: --kubeconfig kube_config_cluster.yml
        all:
          hosts:
            cp1:
              ansible_host: 192.0.2.11
              ip: 10.0.0.11
              ansible_user: ubuntu
              ansible_ssh_private_key_file: "~/.ssh/id_rsa"
              ansible_ssh_common_args: "-J jump@192.0.2.1"
            192.0.2.12:
              ansible_host: 192.0.2.12
              ansible_port: "2222"
              ansible_user: ubuntu
              ansible_ssh_private_key_file: "~/.ssh/id_rsa"
              ansible_ssh_common_args: "-J jump@192.0.2.1"
          children:
            kube_control_plane:
              hosts:
                cp1:
            etcd:
              hosts:
            kube_node:
              hosts:
                192.0.2.12:
        "#);
    }

    #[test]
    fn a_cluster_of_k0sctl_becomes_an_inventory() {
        let draft = k0sctl(&node(
            "kind: Cluster\nspec:\n  hosts:\n  - role: controller+worker\n    hostname: one\n    privateAddress: 10.0.0.1\n    \
             ssh: {address: 192.0.2.1, user: root, port: 22, keyPath: /keys/a}\n  - role: worker\n    \
             openSSH: {address: two.example.org}\n  - role: worker\n    winRM: {address: 192.0.2.9}\n",
        ))
        .expect("hosts");
        insta::assert_snapshot!(draft.text("k0sctl's file"), @r#"
        # Hosts from k0sctl's file, in kubespray's groups.
        # etcd is built into k0s, and kopsrun does not manage it: the group etcd stays empty.
        # To reach Kubernetes, save the output of `k0sctl kubeconfig` and pass it: --kubeconfig FILE
        # 192.0.2.9 was left out: it has no SSH address.
        all:
          hosts:
            one:
              ansible_host: 192.0.2.1
              ip: 10.0.0.1
              ansible_user: root
              ansible_ssh_private_key_file: /keys/a
            two.example.org:
              ansible_host: two.example.org
          children:
            kube_control_plane:
              hosts:
                one:
            etcd:
              hosts:
            kube_node:
              hosts:
                one:
                two.example.org:
        "#);
    }

    #[test]
    fn what_is_written_is_read_again() {
        let names = ["node1", "1.5", "yes", "a:b", "0x10", "-x", "ü"];
        let machine = |name: &&str| ImportedMachine {
            plane: true,
            ..ImportedMachine::new(name, "10.0.0.1", None)
        };
        let machines = names.iter().map(machine).collect();
        let draft = ImportedInventory {
            machines,
            vars: vec![("provisioner", "kubeadm".to_owned())],
            notes: vec!["a host's error\rbroken: [".to_owned()],
        };
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("inventory.yml");
        std::fs::write(&path, draft.text("a test")).expect("written");
        let inventory = Inventory::load(&[path]).expect("an inventory");
        let hosts = inventory
            .group_hosts("kube_control_plane")
            .expect("the group");
        let hosts: Vec<&str> = hosts.iter().map(AsRef::as_ref).collect();
        assert_eq!(hosts, names);
    }
}
