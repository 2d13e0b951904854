//! Healing in the other layout, beside a host that hangs.

use super::HealDaemon;
use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::OLD;
use crate::machines::kubernetes::{KubeCluster, NODES, PLANES};

/// The script notes each of its runs.
const SETTINGS: &str = "
mode: act
every: 1s
api_down: restart-services
api_down_for: 5s
brake: {sick: 3, at_once: 3, per_hour: 50}
rules:
- name: all
  hosts: all
  grace: 0s
  healthy_for: 1s
  checks: [{kind: condition, for: 1s}, {kind: script, run: 'echo $(date +%s) >>/run/looks'}]
  steps: [{restart-service: kubelet, wait: 60s}]
  attempts: {max: 9, backoff: 1s}
";

#[test]
#[ignore = "the other layout of what these tests do: make test-long"]
fn nodes_of_kubeadm_are_healed() {
    let cluster = KubeCluster::of_kubeadm("healpods", OLD, &NODES[..4]);
    let lab = &cluster.0;
    let daemon = HealDaemon::start(&cluster, "pods", SETTINGS);
    daemon.until_said("this daemon is now the leader");
    let runs = |host| lab.sh(host, "systemctl is-active kubelet; true") == "active";
    for host in ["node4", "node2"] {
        lab.sh(host, "systemctl stop kubelet");
        cluster.until("its kubelet runs", || runs(host));
        cluster.kubectl(&["wait", "node", host, "--for=condition=Ready"]);
    }

    // Without kubelets, nobody starts the API servers again.
    for host in PLANES {
        lab.sh(
            host,
            "systemctl stop kubelet; pkill -KILL -x kube-apiserver",
        );
    }
    daemon.until_said("the API server is down: restarted kubelet on");
    cluster.until("all kubelets run", || PLANES.into_iter().all(runs));

    // A round that waited for the frozen host each time would take six minutes for these looks.
    lab.run(&["freeze", "node4"]);
    lab.sh("node1", ": >/run/looks");
    cluster.until("the others are looked at as before", || {
        lab.sh("node1", "cat /run/looks").lines().count() >= 30
    });
    lab.run(&["thaw", "node4"]);
    daemon.kill();
    // It keeps daemons from starting a second service within ten minutes.
    for host in PLANES {
        lab.sh(host, "rm -f /run/kopsrun-revived");
    }
    ClusterCheck::new(&cluster, &PLANES, &NODES[..4])
        .with_known_fault(crate::cluster_check::STORED_LEARNER)
        .assert_healthy("healing");
}
