//! A cluster of kubespray in a cloud: SSH goes to a public address, and the inventory has neither `ip` nor `etcd_member_name`.

use super::jobs;
use crate::likeness::{assert_healthy, start_cluster};
use crate::machines::TestLab;
use crate::machines::kubernetes::KubeCluster;
use std::fs;

const HOSTS: [&str; 5] = ["node1", "node2", "node3", "node4", "node5"];
const PRIVATE: &str = "10.99.0.";
const PUBLIC: &str = "198.18.0.";

/// In the form of kubespray's sample, which has no group `k8s_cluster`.
const INVENTORY: &str = "\
[kube_control_plane]
node1 ansible_host=198.18.0.11
node2 ansible_host=198.18.0.12
node3 ansible_host=198.18.0.13

[etcd:children]
kube_control_plane

[kube_node]
node4 ansible_host=198.18.0.14
node5 ansible_host=198.18.0.15
";
/// As in the sample, some values are templates, and some of those need kubespray's own defaults or would write a file.
const CLUSTER_SETTINGS: &str = r#"
kube_config_dir: /etc/kubernetes
kube_cert_dir: "{{ kube_config_dir }}/ssl"
kube_script_dir: "{{ bin_dir }}/kubernetes-scripts"
kube_service_addresses: 10.233.0.0/18
kube_apiserver_ip: "{{ kube_service_subnets.split(',') | first | ansible.utils.ipaddr('1') | ansible.utils.ipaddr('address') }}"
kube_apiserver_port: 6443
cluster_name: cluster.local
dns_domain: "{{ cluster_name }}"
container_manager: containerd
kubeadm_certificate_key: "{{ lookup('password', inventory_dir + '/credentials/key.creds length=64 chars=hexdigits') }}"
"#;

fn add_public_address(lab: &TestLab, host: &str) {
    let private = lab.run(&["ip", host]);
    let public = private.trim().replace(PRIVATE, PUBLIC);
    let interface = format!("$(ip -o addr show to {PRIVATE}0/24 | awk '{{print $2}}')");
    lab.sh(
        host,
        &format!("ip addr replace {public}/24 dev {interface}"),
    );
}

fn start_cloud_cluster(name: &str) -> KubeCluster {
    let mut cluster = start_cluster(name, "kubespray", &HOSTS);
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

    let keys = fs::read_to_string(lab.known_hosts()).expect("keys");
    fs::write(lab.known_hosts(), keys.replace(PRIVATE, PUBLIC)).expect("written");

    // The login is the lab's: the variables between `vars:` and `hosts:` of its inventory.
    let tidy = fs::read_to_string(lab.inventory()).expect("an inventory");
    let login = tidy
        .lines()
        .skip_while(|line| line.trim() != "vars:")
        .skip(1);
    let login: Vec<&str> = login.map_while(|line| line.strip_prefix("    ")).collect();
    lab.write("mycluster/group_vars/all/all.yml", &login.join("\n"));
    lab.write(
        "mycluster/group_vars/k8s_cluster/k8s-cluster.yml",
        CLUSTER_SETTINGS,
    );
    lab.write("mycluster/inventory.ini", INVENTORY);
    fs::remove_file(lab.inventory()).expect("the lab's inventory");
    cluster.0.inventory_name = "mycluster/inventory.ini";
    cluster
}

#[test]
#[ignore = "make test-long"]
fn a_member_is_found_without_its_address_in_the_inventory() {
    let cluster = start_cloud_cluster("publicmember");
    let lab = &cluster.0;

    lab.sh("node2", "systemctl stop etcd");
    lab.kopsrun(&["remove-node", "node3", "--yes", "--skip-check=backup"])
        .says(5, &["etcd3 is healthy"]);
    assert_eq!(lab.sh("node3", "systemctl is-active etcd"), "active");

    lab.sh("node2", "systemctl start etcd");
    assert_healthy(&cluster, "a refusal");

    // kube-vip has mounted the administrator's kubeconfig.
    let count_mounts = |ending: &str| {
        lab.sh(
            "node2",
            &format!("grep -lsF 'admin.conf{ending} ' /proc/[0-9]*/mountinfo | wc -l"),
        )
    };
    assert_ne!(count_mounts(""), "0");
    lab.succeed(&["certs", "renew", "--limit", "node2", "--yes"]);
    cluster.until("kube-vip has the new file", || {
        count_mounts("//deleted") == "0" && count_mounts("") != "0"
    });

    // The lab keeps the network of a machine that is off, and doesn't know of this address.
    lab.sh("node3", &format!("ip addr flush to {PUBLIC}0/24"));
    lab.run(&["kill", "node3"]);
    cluster.until("node3 is not Ready", || {
        cluster
            .kubectl(&["get", "node", "node3"])
            .contains("NotReady")
    });
    lab.succeed(&[
        "remove-node",
        "node3",
        "--yes",
        "--fenced=node3",
        "--skip-check=backup",
    ]);
    let members = lab.etcdctl("node2", &["member", "list"]);
    assert_eq!(members.lines().count(), 2, "{members}");
    let balancer = lab.sh("node5", "cat /etc/nginx/nginx.conf");
    assert!(!balancer.contains(&format!("{PRIVATE}13")), "{balancer}");
}

#[test]
#[ignore = "make test-long"]
fn dead_nodes_are_replaced_without_their_addresses_in_the_inventory() {
    let mut cluster = start_cloud_cluster("publicreplace");
    // In a cluster that has just been started, the controllers may not have a leader yet.
    cluster.until("the cluster is healthy", || {
        cluster.0.kopsrun(&["status"]).code == 0
    });
    let status = cluster.0.succeed(&["status"]).text();
    assert!(!status.contains("external load balancer"), "{status}");

    // Workers with other names than their Nodes are known by their machines. A control-plane node would be the wrong template.
    let aliased = INVENTORY
        .replace("node4 ", "worker4 ")
        .replace("node5 ", "worker5 ");
    cluster.0.write("mycluster/inventory.ini", &aliased);
    cluster
        .0
        .kopsrun(&["remove-node", "worker4", "--plan"])
        .says(0, &["Delete the node node4"]);
    cluster
        .0
        .kopsrun(&["replace-node", "worker4", "--in-place", "--plan"])
        .says(0, &["template node worker5"]);

    cluster
        .0
        .kopsrun(&["node", "label", "worker4", "rack=a"])
        .says(0, &["node4 is labelled"]);
    let doctor = cluster.0.kopsrun(&["doctor"]).text();
    assert!(!doctor.contains("not in the inventory"), "{doctor}");

    // A dead host with another name than its Node has nothing by which that could be found.
    let aliased = aliased.replace("198.18.0.15", "198.18.0.99");
    cluster.0.write("mycluster/inventory.ini", &aliased);
    for command in ["remove-node", "replace-node"] {
        cluster
            .0
            .kopsrun(&[command, "worker5", "--fenced=worker5", "--yes"])
            .says(5, &["unknown which node worker5 is", "node5 (10.99.0.15)"]);
    }
    cluster.0.write("mycluster/inventory.ini", INVENTORY);

    jobs::schedule_verified_backup(&cluster.0);
    for host in ["node1", "node4"] {
        cluster.0.start_newer_machine(host);
        add_public_address(&cluster.0, host);
        jobs::replace_node(&cluster.0, host);
    }
    jobs::patch_node(&cluster.0, "node5");
    assert_healthy(&cluster, "two replacements and a patch");

    // Only kubespray can upgrade its cluster, and this test has a stand-in. So this job is followed until the version is chosen.
    let lab = &cluster.0;
    lab.kopsrun(&["upgrade", "--to", "1.35", "--plan"])
        .says(5, &["set `kubespray_dir`"]);
    let checkout = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/kubespray-checkout");
    lab.write(
        "mycluster/group_vars/k8s_cluster/kopsrun.yml",
        &format!("kubespray_dir: {checkout}"),
    );
    lab.kopsrun(&["upgrade", "--to", "1.34.9", "--plan"])
        .says(5, &["no checksums of Kubernetes v1.34.9", "v1.34.5"]);
    lab.kopsrun(&["upgrade", "--to", "1.34", "--plan"])
        .says(0, &["v1.34.5", "RESTART: containerd on"]);
    assert!(!lab.home().join("mycluster/credentials").exists());
}
