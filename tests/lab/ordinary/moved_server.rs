//! The only control-plane node or etcd member has a new address, as after a new lease from DHCP.

use crate::cluster_check::ClusterCheck;
use crate::machines::TestLab;
use crate::machines::kubernetes::OLD;
use crate::workloads::expire_certificates;

const RECOVER: [&str; 3] = ["recover", "--yes", "--accept-new-host-key=node1"];

#[test]
#[ignore = "make test-full"]
fn the_only_etcd_member_keeps_its_data_at_a_new_address() {
    let lab = TestLab::with("movedetcd", "etcd-35", &["node1"]);
    lab.etcdctl("node1", &["put", "a", "kept"]);
    lab.sh("node1", "systemctl stop etcd");
    lab.change_address("node1", 11, 91);

    lab.kill_after(&RECOVER, "address-files");
    lab.kopsrun(&RECOVER)
        .says(0, &["was interrupted", "node1 serves at 10.99.0.91"]);

    let etcdctl = ". /etc/etcd.env; etcdctl --cacert $ETCD_TRUSTED_CA_FILE --cert $ETCD_CERT_FILE --key $ETCD_KEY_FILE --endpoints https://10.99.0.91:2379";
    let seen = lab.sh("node1", &format!("{etcdctl} member list; {etcdctl} get a"));
    assert!(seen.contains("https://10.99.0.91:2380"), "{seen}");
    assert!(
        seen.contains("kept") && !seen.contains("10.99.0.11"),
        "{seen}"
    );
}

#[test]
#[ignore = "make test-long"]
fn the_only_control_plane_node_takes_its_cluster_to_a_new_address() {
    let lab = TestLab::with(
        "movedplane",
        &format!("packages-{OLD}"),
        &["node1", "node4"],
    );
    lab.change_address("node1", 11, 91);
    lab.sh(
        "node1",
        "pkill -KILL -x etcd; pkill -KILL -x kube-apiserver",
    );
    lab.kopsrun(&["status", RECOVER[2]])
        .says(2, &["kopsrun recover"]);

    lab.kill_after(&RECOVER, "control-plane");
    let ran = lab.kopsrun(&RECOVER);
    ran.says(0, &["was interrupted", "2 of 2 nodes are Ready"]);
    assert!(!ran.text().contains("doesn't answer at"), "{ran}");

    let search = "grep -rlF 10.99.0.11 /etc/kubernetes /etc/default /var/lib/kubelet/*.env /var/lib/kopsrun-address-change";
    for host in ["node1", "node4"] {
        assert_eq!(lab.sh(host, &format!("{search} 2>/dev/null || true")), "");
    }
    let kubectl = "kubectl --kubeconfig /etc/kubernetes/admin.conf";
    let objects = format!("{kubectl} get -A configmaps,endpointslices -o yaml");
    let objects = lab.sh("node1", &objects);
    assert!(!objects.contains("10.99.0.11:"), "{objects}");

    // kube-proxy keeps an empty nftables chain for the old endpoint until its next change, and would use that again.
    lab.sh(
        "node1",
        &format!("{kubectl} create service clusterip next --tcp=80"),
    );

    // The way back is the same, and lets the usual checks find the node.
    lab.change_address("node1", 91, 11);
    lab.sh(
        "node1",
        "pkill -KILL -x etcd; pkill -KILL -x kube-apiserver",
    );
    lab.kopsrun(&RECOVER).says(0, &["serves at 10.99.0.11"]);
    ClusterCheck::of(&lab, &["node1"], &["node1", "node4"]).assert_healthy("two moves");
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_that_was_off_for_a_year_starts_at_a_new_address() {
    let hosts = ["node1", "node4"];
    let lab = TestLab::with("movedlate", &format!("packages-{OLD}"), &hosts);
    let leaves = [
        "etc/kubernetes/pki/*.crt",
        "etc/kubernetes/pki/etcd/*.crt",
        "etc/kubernetes/*.conf",
        "var/lib/kubelet/pki/kubelet-client-2*",
    ];
    for host in hosts {
        expire_certificates(&lab, "node1", host, &leaves);
    }
    lab.change_address("node1", 11, 91);
    lab.sh(
        "node1",
        "pkill -KILL -x etcd; pkill -KILL -x kube-apiserver",
    );
    for host in hosts {
        lab.sh(host, "systemctl restart kubelet");
    }

    lab.kopsrun(&RECOVER).says(0, &["2 of 2 nodes are Ready"]);

    let kubectl = "kubectl --kubeconfig /etc/kubernetes/admin.conf";
    lab.sh(
        "node1",
        &format!("{kubectl} rollout restart -n kube-system deployment/coredns"),
    );
    lab.sh(
        "node1",
        &format!("{kubectl} rollout status -n kube-system deployment/coredns --timeout=90s"),
    );
}
