//! A cluster of kubespray in a cloud: SSH goes to a public address, and the inventory has neither `ip` nor `etcd_member_name`.

use crate::likeness::{assert_healthy, start_cluster};
use crate::machines::TestLab;
use crate::machines::kubernetes::KubeCluster;
use std::fs;

const HOSTS: [&str; 5] = ["node1", "node2", "node3", "node4", "node5"];
const PRIVATE: &str = "10.99.0.";
const PUBLIC: &str = "198.18.0.";

fn add_public_address(lab: &TestLab, host: &str) {
    let private = lab.run(&["ip", host]);
    let public = private.trim().replace(PRIVATE, PUBLIC);
    let interface = format!("$(ip -o addr show to {PRIVATE}0/24 | awk '{{print $2}}')");
    lab.sh(host, &format!("ip addr add {public}/24 dev {interface}"));
}

fn start_cloud_cluster(name: &str) -> KubeCluster {
    let cluster = start_cluster(name, "kubespray", &HOSTS);
    let lab = &cluster.0;
    lab.run(&[
        "in",
        "ip",
        "addr",
        "add",
        &format!("{PUBLIC}1/24"),
        "dev",
        "br0",
    ]);
    for host in HOSTS {
        add_public_address(lab, host);
    }

    let tidy = fs::read_to_string(lab.inventory()).expect("an inventory");
    let is_tidy = |line: &&str| line.contains(" ip: ") || line.contains("etcd_member_name");
    let lines: Vec<&str> = tidy.lines().filter(|line| !is_tidy(line)).collect();
    fs::write(lab.inventory(), lines.join("\n").replace(PRIVATE, PUBLIC)).expect("written");
    let keys = fs::read_to_string(lab.known_hosts()).expect("keys");
    fs::write(lab.known_hosts(), keys.replace(PRIVATE, PUBLIC)).expect("written");
    cluster
}

#[test]
#[ignore = "make test-full"]
fn a_member_is_found_without_its_address_in_the_inventory() {
    let cluster = start_cloud_cluster("publicmember");
    let lab = &cluster.0;

    lab.sh("node2", "systemctl stop etcd");
    lab.kopsrun(&["remove-node", "node3", "--yes", "--without-backup"])
        .says(5, &["quorum"]);
    assert_eq!(lab.sh("node3", "systemctl is-active etcd"), "active");

    lab.sh("node2", "systemctl start etcd");
    assert_healthy(&cluster, "a refusal");
}
