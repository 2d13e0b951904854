//! `vagrant/`. No provider works without a hypervisor, so its inventory and its provisioning run against hosts of the lab.

use super::{BOOT_LIMIT, run, start_empty};
use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::PLANES;
use crate::machines::{TestLab, finish, wait_for};
use std::fs;
use std::path::Path;
use std::process::Command;

const NODES: [&str; 5] = ["node1", "node2", "node3", "node4", "node5"];

fn copy_directory(to: &Path) {
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("vagrant");
    for name in [
        "Vagrantfile",
        "inventory.yml",
        "provision.sh",
        "prepare-controller.sh",
    ] {
        fs::copy(from.join(name), to.join(name)).expect("copied");
    }
}

#[test]
fn the_vagrantfile_is_valid() {
    let home = tempfile::tempdir().expect("a directory");
    copy_directory(home.path());
    let mut validate = Command::new("vagrant");
    validate
        .args(["validate", "--ignore-provider"])
        .current_dir(home.path());
    finish(
        validate
            .env("VAGRANT_HOME", home.path().join("home"))
            .env("VAGRANT_CHECKPOINT_DISABLE", "1"),
    )
    .says(0, &["validated successfully"]);
}

/// As VirtualBox makes it: the default route leads through an address that all machines have, and the cluster's is on a second interface.
fn bring_up(lab: &mut TestLab, host: &str) {
    start_empty(lab, "dnf4", host);
    let number = &host[4..];
    let network = format!("lab.{}", lab.lab_name());
    let plug = format!(
        "ip link del w{number}; ip link add w{number} type veth peer name eth1 address 02:00:00:00:56:0{number} netns {network}.{host} && ip link set w{number} master br0 up"
    );
    finish(lab.inside("sh").args(["-c", &plug])).says(0, &[]);
    let key = fs::read_to_string(lab.home().join(".vagrant/id.pub")).expect("a key");
    let script = fs::read_to_string(lab.home().join("provision.sh")).expect("a script");
    fs::write(lab.disk(host).join("root/provision.sh"), script).expect("written");
    lab.sh(
        host,
        &format!(
            "set -e; ip addr add 192.168.56.1{number}/24 dev eth1; ip link set eth1 up
            ip addr replace 10.0.2.15/24 dev eth0; ip route replace default via 10.99.0.1 src 10.0.2.15
            useradd -m -s /bin/bash vagrant; echo 'vagrant ALL=(ALL) NOPASSWD:ALL' >/etc/sudoers.d/vagrant
            sh provision.sh '{}'",
            key.trim()
        ),
    );
}

#[test]
#[ignore = "make test-long"]
fn its_inventory_gives_a_cluster_in_which_node4_is_replaced() {
    let mut lab = TestLab::without_hosts("vagrant");
    copy_directory(lab.home());
    // The lab has no flannel without Go. With a manifest there, the script downloads none.
    start_empty(&mut lab, "dnf4", "node1");
    let variables = lab.run(&["empty-vars"]);
    let manifest = variables
        .lines()
        .find_map(|line| line.strip_prefix("kube_network_manifest: "));
    fs::create_dir(lab.home().join(".vagrant")).expect("a directory");
    fs::copy(
        manifest.expect("a manifest"),
        lab.home().join(".vagrant/kube-flannel.yml"),
    )
    .expect("copied");
    lab.write(
        "group_vars/all.yml",
        &variables.replace("kube_network_manifest", "lab_manifest"),
    );
    finish(lab.inside("sh").arg("prepare-controller.sh")).says(0, &[]);
    finish(
        lab.inside("ip")
            .args(["addr", "add", "192.168.56.1/24", "dev", "br0"]),
    )
    .says(0, &[]);
    for host in NODES {
        bring_up(&mut lab, host);
    }
    run(&lab, "apply --yes");
    let check = |lab: &TestLab, after| {
        ClusterCheck::of(lab, &PLANES, &NODES)
            .in_network("192.168.56")
            .with_known_fault(STORED_LEARNER)
            .assert_healthy(after);
    };
    check(&lab, "apply");
    bring_up(&mut lab, "node4");
    wait_for("node4 is silent", BOOT_LIMIT, || {
        lab.patiently(&["kubectl", "get", "node", "node4"])
            .contains("NotReady")
    });
    run(&lab, "replace-node node4 --yes --accept-new-host-key node4");
    check(&lab, "a replacement");
}
