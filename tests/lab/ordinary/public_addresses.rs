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

#[test]
#[ignore = "make test-full"]
fn dead_nodes_are_replaced_without_their_addresses_in_the_inventory() {
    let mut cluster = start_cloud_cluster("publicreplace");
    let status = cluster.0.succeed(&["status"]).text();
    assert!(!status.contains("external load balancer"), "{status}");

    for host in ["node1", "node4"] {
        cluster.0.start_newer_machine(host);
        add_public_address(&cluster.0, host);
        cluster
            .0
            .succeed(&["replace-node", host, "--yes", "--accept-new-host-key", host]);
    }
    assert_healthy(&cluster, "two replacements");

    cluster
        .0
        .succeed(&["remove-node", "node3", "--yes", "--without-backup"]);
    let members = cluster.0.etcdctl("node2", &["member", "list"]);
    assert_eq!(members.lines().count(), 2, "{members}");
    let balancer = cluster.0.sh("node5", "cat /etc/nginx/nginx.conf");
    assert!(!balancer.contains(&format!("{PRIVATE}13")), "{balancer}");
}
