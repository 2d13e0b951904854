//! Machines with nothing but Debian and sshd, and an inventory that declares a cluster for them (`lab empty`).

use super::TestLab;
use super::kubernetes::{KubeCluster, V1_35};
use std::fmt::Write as _;
use std::fs;

/// The lab of such machines. Their variables are in `group_vars/all/`, where a later file wins.
pub struct EmptyMachines(pub TestLab);

impl EmptyMachines {
    /// `name` is unique among the tests. `KubeCluster` asks node1 to node3, so these are the control-plane nodes of a scenario that uses it.
    pub fn new(name: &str, control_planes: &[&str], workers: &[&str]) -> Self {
        Self::with_version(name, V1_35, control_planes, workers)
    }

    /// `V1_35` comes with 1.36 and flannel, all built with Go. `NEW` is conda-forge's, with a stand-in for the network add-on.
    pub fn with_version(
        name: &str,
        version: &str,
        control_planes: &[&str],
        workers: &[&str],
    ) -> Self {
        let hosts = [control_planes, workers].concat();
        let lab = TestLab::of(name, &hosts);
        lab.run(&["weight", "2"]);
        lab.run(&[&["empty", version], &hosts[..]].concat());
        lab.write("group_vars/all/10-lab.yml", &lab.run(&["empty-vars"]));
        lab.declare(control_planes, workers);
        Self(lab)
    }

    /// Once there is a cluster, with node1 as a control-plane node.
    pub fn into_cluster(self) -> KubeCluster {
        KubeCluster::of_lab(self.0)
    }
}

impl TestLab {
    /// More empty machines. The inventory has them after [`Self::declare`].
    pub fn more_empty(&mut self, hosts: &[&str]) {
        self.more(hosts);
        self.run(&[&["empty"], hosts].concat());
    }

    /// Writes the inventory with these hosts and no others.
    pub fn declare(&self, control_planes: &[&str], workers: &[&str]) {
        let known = self.known_hosts();
        let words = ["inventory", "--known-hosts", known.to_str().expect("text")];
        let mut hosts = control_planes.to_vec();
        hosts.extend(workers.iter().filter(|host| !control_planes.contains(host)));
        // A controller remembers the keys of hosts that have left its inventory.
        let before = fs::read_to_string(&known).unwrap_or_default();
        let text = self.run(&[&words[..], &hosts].concat());
        let mut keys = fs::read_to_string(&known).expect("keys");
        for line in before.lines() {
            let address = line.split(' ').next();
            if !keys.lines().any(|new| new.split(' ').next() == address) {
                writeln!(keys, "{line}").expect("text");
            }
        }
        fs::write(&known, keys).expect("written");
        let (head, _) = text.split_once("  children:\n").expect("groups");
        let mut text = format!("{head}  children:\n");
        for (group, hosts) in [
            ("etcd", control_planes),
            ("kube_control_plane", control_planes),
            ("kube_node", workers),
        ] {
            let hosts = Vec::from_iter(hosts.iter().map(|host| format!("{host}: {{}}"))).join(", ");
            writeln!(text, "    {group}: {{hosts: {{{hosts}}}}}").expect("text");
        }
        text.push_str("    k8s_cluster: {children: {kube_control_plane: {}, kube_node: {}}}\n");
        fs::write(self.inventory(), text).expect("an inventory");
    }

    /// Variables for all hosts, as YAML. They win over the lab's, and take the place of those of an earlier call.
    pub fn set_variables(&self, yaml: &str) {
        self.write("group_vars/all/20-test.yml", yaml);
    }
}
