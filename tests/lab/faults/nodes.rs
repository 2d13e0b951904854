//! Nodes of Kubernetes: they leave, come, fall sick and are upgraded.

use super::fault::{LabFault, TimedFault};
use super::{finished, nothing_is_left_on, rounds, until};
use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD, ObjectWriter, PLANES};
use rand::RngExt;

const HEALING: &str = "
heal:
  mode: act
  every: 1s
  rules:
  - name: workers
    hosts: kube_node:!kube_control_plane
    grace: 0s
    healthy_for: 1s
    checks:
    - {kind: script, run: systemctl is-active kubelet, fail_after: 1}
    - {kind: condition, for: 1s}
    steps:
    - {restart-service: kubelet, wait: 20s}
    attempts: {max: 9, backoff: 1s}
";

#[test]
#[ignore = "make test-long"]
fn nodes_come_and_go_whatever_happens() {
    let (rounds, mut dice) = rounds(3);
    let cluster = KubeCluster::of("faults-nodes", OLD);
    let lab = &cluster.0;
    let programs = lab.run(&["fetch-kubernetes", NEW]);
    let provisioner = format!(
        "provisioner: binaries\nkubernetes_programs: {programs}kubernetes_services: [kube-apiserver, kubelet]\n"
    );
    lab.write("group_vars/all.yml", &provisioner);
    lab.write("heal.yml", HEALING);
    cluster.serve_web();
    let writer = ObjectWriter::start(&cluster);
    for number in 0..rounds {
        let node = ["node4", "node5", "node6"][dice.random_range(0..3)];
        let mut under_a_blow = |words: &str, nothing_left: Option<&str>| {
            let blow = TimedFault::new(&NODES, &[LabFault::Etcd, LabFault::ApiServer], &mut dice);
            eprintln!("{number}: {words}, {blow:?}");
            let words: Vec<&str> = words.split(' ').collect();
            blow.strike(lab, &words);
            finished(lab, &words, nothing_left);
            nothing_is_left_on(lab, &NODES);
        };
        match number % 3 {
            0 => {
                under_a_blow(&format!("remove-node {node} --yes"), Some("is no node"));
                under_a_blow(&format!("add-node {node} --yes"), None);
            }
            1 => {
                lab.sh(node, "systemctl stop kubelet");
                under_a_blow("heal --once --config heal.yml", None);
                let silent = ["--for=condition=Ready=Unknown", "--timeout=40s"];
                // It stays Ready where the run above has started its kubelet already.
                if lab.sh(node, "systemctl is-active kubelet; true") != "active" {
                    cluster.kubectl(&[&["wait", "node", node], &silent[..]].concat());
                }
                until("the kubelet runs", 240, || {
                    let healing = lab.kopsrun(&["heal", "--once", "--config", "heal.yml"]);
                    match lab.sh(node, "systemctl is-active kubelet; true") {
                        state if state == "active" => Ok(()),
                        state => Err(format!("{node}: {state}, after {healing}")),
                    }
                });
            }
            // Once they have the version there is nothing to do: it is asked for all the same.
            _ => under_a_blow(
                &format!("upgrade --to {NEW} --yes --soak 0 --skip-check=backup"),
                None,
            ),
        }
        until("all nodes are ready and take pods", 120, || {
            let nodes = cluster.kubectl(&["get", "nodes", "--no-headers"]);
            let ready = nodes.lines().filter(|line| line.contains(" Ready "));
            match ready.count() {
                6 => Ok(()),
                _ => Err(nodes),
            }
        });
        cluster.all_available();
    }
    let (written, lost, _) = writer.result(&cluster);
    assert!(
        written > 20 && lost.is_empty(),
        "{written} writes, lost: {lost:?}"
    );
    ClusterCheck::new(&cluster, &PLANES, &NODES).assert_healthy("all rounds");
}
