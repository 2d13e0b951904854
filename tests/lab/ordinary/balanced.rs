//! Three control-plane nodes of kubeadm behind haproxy and keepalived, at a name in `/etc/hosts` and port 8443.

use super::jobs;
use crate::likeness::assert_healthy;
use crate::machines::kubernetes::{KubeCluster, NEW, OLD};
use crate::machines::{TestLab, events};

const ASK_VIRTUAL_IP: &str = "curl -sk --max-time 5 https://api.lab.test:8443/readyz || true";
const ZONE: &str = "topology.kubernetes.io/zone";

/// Counts them in the last run. A second one may fail because the node has got Ready.
fn count_kubeadm_joins(lab: &TestLab) -> usize {
    let record = events(&lab.runs().pop().expect("a run"));
    let tasks = record.iter().filter(|one| one["event"] == "task_started");
    let names = tasks.filter_map(|task| task["name"].as_str());
    names
        .filter(|name| name.ends_with("Run kubeadm join"))
        .count()
}

#[test]
#[ignore = "make test-long"]
fn a_new_control_plane_node_can_hold_the_virtual_ip() {
    let hosts = ["node1", "node2", "node3", "node4"];
    let mut cluster = KubeCluster::of_lab(TestLab::with(
        "balanced",
        &format!("balanced-{OLD}"),
        &hosts,
    ));
    // status doesn't wait for a host that is slow after its start.
    cluster.until("status counts all holders", || {
        let status = cluster.0.kopsrun(&["status"]).text();
        status.contains("3 of 3 control-plane nodes can hold it")
    });
    let zone = format!("{ZONE}=zone-a");
    cluster.kubectl(&[
        "label",
        "node",
        "node1",
        &zone,
        "--field-manager=cloud-controller-manager",
    ]);
    cluster.kubectl(&["label", "node", "node1", "disk=ssd"]);
    cluster.kubectl(&["annotate", "node", "node1", "example.org/rack=7"]);
    for host in ["node2", "node3"] {
        cluster.0.sh(
            host,
            "install -d -m 700 /root/.kube; cp /etc/kubernetes/admin.conf /root/.kube/config",
        );
    }

    jobs::schedule_verified_backup(&cluster.0);
    cluster.0.start_newer_machine("node1");
    cluster
        .0
        .kopsrun(&["replace-node", "node1", "--plan", "-v"])
        .says(0, &["2 of 3 control-plane nodes can hold it"]);
    let said = jobs::replace_node(&cluster.0, "node1");
    assert!(said.contains(ZONE), "{said}");
    assert!(!said.contains("package keepalived"), "{said}");
    assert_eq!(count_kubeadm_joins(&cluster.0), 1);
    let make_super_admin = "kubeadm init phase kubeconfig super-admin";
    assert!(said.contains(make_super_admin), "{said}");
    cluster.0.sh(
        "node1",
        &format!(
            "{make_super_admin} && kubectl --kubeconfig /etc/kubernetes/super-admin.conf get nodes"
        ),
    );

    cluster.0.start_newer_machine("node4");
    let lab = &cluster.0;
    jobs::replace_node(lab, "node4");
    jobs::upgrade_to_next_minor(lab).says(0, &[&format!("{NEW} runs on 4 nodes")]);
    // It comes last, because its updates take the place of the node's package sources.
    jobs::patch_node(lab, "node4");
    assert_healthy(&cluster, "two replacements, an upgrade and a patch");

    let metadata = cluster.kubectl(&[
        "get",
        "node",
        "node1",
        "-o=jsonpath={.metadata.labels}{.metadata.annotations}",
    ]);
    assert!(
        metadata.contains("ssd")
            && metadata.contains("example.org/rack")
            && !metadata.contains(ZONE),
        "{metadata}"
    );
    assert_eq!(
        lab.sh("node1", "stat -c %a /root/.kube /root/.kube/config | xargs"),
        "700 600"
    );

    let holders = || {
        ["node1", "node2", "node3"]
            .map(|host| !lab.sh(host, "ip -o addr show to 10.99.0.251").is_empty())
    };
    cluster.until("one node has the virtual IP", || {
        holders().iter().filter(|holds| **holds).count() == 1
    });
    for host in ["node2", "node3"] {
        lab.sh(host, "systemctl stop keepalived haproxy");
    }
    cluster.until("the new node serves the virtual IP", || {
        lab.sh("node4", ASK_VIRTUAL_IP) == "ok"
    });
    let findings = lab.kopsrun(&["doctor"]).text();
    assert!(
        findings.contains("1 of 3 control-plane nodes can hold it"),
        "{findings}"
    );
}
