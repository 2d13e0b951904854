//! The cluster that the real kubespray makes: the lab's layout `checkout`.

use super::kubernetes::{KubeCluster, NODES, OLD};
use super::{FinishedCommand, TestLab, finish};
use std::path::{Path, PathBuf};

/// In the order of the inventory, which is not that of their names.
pub const CONTROL_PLANES: [&str; 2] = ["node2", "node1"];
/// node3 is no Kubernetes node.
pub const MEMBERS: [&str; 3] = ["node2", "node1", "node3"];
pub const KUBE_NODES: [&str; 4] = ["node1", "node2", "node4", "node5"];
/// The directory of the inventory, below the test's HOME.
pub const INVENTORY_DIR: &str = "inventory/mycluster";
pub const VAULT_OPTION: &str = "--vault-password-file=inventory/mycluster/vault-password";

/// Returns the checkouts of kubespray in an environment variable, which colons separate.
pub fn read_checkouts(variable: &str) -> Vec<PathBuf> {
    let paths = std::env::var_os(variable).unwrap_or_default();
    std::env::split_paths(&paths)
        .filter(|path| !path.as_os_str().is_empty())
        .collect()
}

/// Returns the checkout in an environment variable that must be set.
pub fn require_checkout(variable: &str) -> PathBuf {
    let checkout = read_checkouts(variable).pop();
    checkout.unwrap_or_else(|| panic!("set {variable} to a checkout of kubespray"))
}

impl KubeCluster {
    /// Clones the cluster of the checkout in `KOPSRUN_KUBESPRAY`, with its `group_vars`.
    pub fn of_checkout(name: &str) -> Self {
        let mut lab = TestLab::with(name, &format!("checkout-{OLD}"), &NODES[..5]);
        let directory = lab.home().join(INVENTORY_DIR);
        lab.run(&["group-vars", directory.to_str().expect("a path")]);
        lab.inventory_name = "inventory/mycluster/inventory.yml";
        lab.write_inventory();
        Self::of_lab(lab)
    }
}

impl TestLab {
    /// Runs a playbook of this checkout with the real Ansible.
    pub fn run_with_ansible(&self, checkout: &Path, playbook: &str) -> FinishedCommand {
        finish(
            self.tool()
                .env("KOPSRUN_KUBESPRAY", checkout)
                .args(["ansible-playbook", playbook, "-i"])
                .arg(self.inventory())
                .arg("--vault-password-file")
                .arg(self.inventory().with_file_name("vault-password")),
        )
    }
}
