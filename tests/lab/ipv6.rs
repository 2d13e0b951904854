//! A cluster of kubeadm in which nodes, pods, services, etcd and SSH have IPv6 addresses only. Needs root and the lab.

use crate::machines::TestLab;
use crate::nodes::arrange;
use std::fs;

const HOSTS: [&str; 5] = ["node1", "node2", "node3", "node4", "node5"];

const KUBEADM: &str = "
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 'fd00::11'}
nodeRegistration: {name: node1, kubeletExtraArgs: [{name: node-ip, value: 'fd00::11'}]}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.3
controlPlaneEndpoint: '[fd00::11]:6443'
networking: {serviceSubnet: 'fd00:96::/112'}
apiServer: {extraArgs: [{name: enable-priority-and-fairness, value: 'false'}]}
etcd: {local: {imageTag: 3.5.16-0}}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failSwapOn: false
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 1Mi, nodefs.available: 1Mi, imagefs.available: 1Mi}
";

fn write_inventory(lab: &TestLab, control_planes: &[&str]) {
    arrange(lab, control_planes, &["node4"], &[]);
    for file in [lab.inventory(), lab.known_hosts()] {
        let text = fs::read_to_string(&file).expect("a file");
        fs::write(&file, text.replace("10.99.0.", "fd00::")).expect("written");
    }
}

/// The checker knows nodes by their IPv4 addresses, so kubectl is asked here.
#[track_caller]
fn assert_nodes(lab: &TestLab, ends: &[&str]) {
    let kubectl = |words: &[&str]| lab.patiently(&[&["kubectl"], words].concat());
    kubectl(&["wait", "nodes", "--all", "--for=condition=Ready"]);
    let addresses = kubectl(&[
        "get",
        "nodes",
        "-o",
        "jsonpath={.items[*].status.addresses[0].address}",
    ]);
    assert_eq!(addresses.replace("fd00::", ""), ends.join(" "));
    lab.run(&["kubectl", "run", "new", "--image=lab/idle:1"]);
    kubectl(&["wait", "pod/new", "--for=condition=Ready"]);
    kubectl(&["delete", "pod", "new", "--force"]);
    lab.kopsrun(&["recover"])
        .says(0, &["3 of 3 voters", "4 of 4 nodes are Ready"]);
}

#[test]
#[ignore = "what other tests do, with other addresses: make test-long"]
fn it_grows_loses_its_endpoint_and_is_restored() {
    let lab = TestLab::of("six", &HOSTS);
    lab.run(&[&["containers"], &HOSTS[..]].concat());
    for (host, n) in HOSTS.into_iter().zip(1..) {
        lab.sh(host, &format!(
            r#"set -e; ip addr add fd00::1{n}/64 dev eth0 nodad; ip -6 route add default dev eth0; ip -4 addr flush dev eth0
sed -i 's|"subnet": "[^"]*"|"subnet": "fd00:{n}::/64"|; s|0.0.0.0/0|::/0|' /etc/cni/net.d/lab.conflist"#
        ));
    }
    let bridge = lab.run(&[
        "in",
        "sh",
        "-c",
        "ip -o link show type bridge | cut -d: -f2",
    ]);
    lab.run(&[
        "in",
        "ip",
        "addr",
        "add",
        "fd00::1/64",
        "dev",
        bridge.trim(),
        "nodad",
    ]);
    fs::write(lab.disk("node1").join("root/kubeadm.yaml"), KUBEADM).expect("written");
    lab.sh(
        "node1",
        "kubeadm init --config kubeadm.yaml --skip-phases=preflight,addon",
    );
    lab.write(
        "group_vars/all.yml",
        "kubeadm_ignore_preflight_errors: [all]\n",
    );
    for (count, host) in [(1, "node4"), (2, "node2"), (3, "node3")] {
        write_inventory(&lab, &HOSTS[..count]);
        lab.kopsrun(&["add-node", host, "--yes", "--skip-check=backup"])
            .says(0, &["a test pod ran"]);
    }
    lab.kopsrun(&[
        "replace-node",
        "node1",
        "--with",
        "node5",
        "--yes",
        "--skip-check=backup",
        "-v",
    ])
    .says(0, &["API endpoint of node4: fd00::11 = node1"]);
    lab.sh("node1", "rm -f /etc/kubernetes/admin.conf");
    write_inventory(&lab, &["node2", "node3", "node5"]);
    assert_eq!(
        lab.sh("node4", "grep -o 'https.*' /etc/kubernetes/kubelet.conf"),
        "https://[fd00::12]:6443"
    );
    assert_nodes(&lab, &["12", "13", "14", "15"]);

    let set = crate::disasters::proven_set(&lab);
    for host in ["node3", "node5"] {
        lab.sh(
            host,
            "pkill -STOP -x etcd; shred -n 1 /var/lib/etcd/member/snap/db; pkill -KILL -x etcd",
        );
    }
    lab.succeed(&["restore", "etcd", &set, "--yes"]);
    assert_nodes(&lab, &["12", "13", "14", "15"]);
}
