//! A full disk, and all that keeps healing from acting on it. The daemons are elected in etcd.

use super::HealDaemon;
use super::messages::{MessageInbox, NOTIFY};
use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::KubeCluster;
use crate::machines::kubernetes::ONE_PLANE;

const SETTINGS: &str = "
mode: act
every: 1s
election: etcd
brake: {sick: 3, at_once: 3, per_hour: 50}
rules:
- name: workers
  hosts: kube_node:!kube_control_plane
  grace: 0s
  healthy_for: 1s
  checks: [{kind: disk, path: /mnt, free_below: 1}, {kind: memory, free_below: 1}, {kind: clock, off_by: 5s}]
  isolate: {cordon: true}
  steps: [{restart-service: kubelet, wait: 5s}, {reboot: {}, ready_too: true}]
window: {from: '01:00', to: '01:00'}
";

#[test]
#[ignore = "on real nodes what the simulation does: make test-long"]
fn a_gate_a_window_and_a_veto_hold_healing_back() {
    let cluster = KubeCluster::with_one_plane("restraint");
    let lab = &cluster.0;
    let boot = || lab.sh("node4", "cat /proc/sys/kernel/random/boot_id");
    let before = boot();
    lab.sh(
        "node4",
        "mount -t tmpfs -o size=1m full /mnt; ! cat /dev/zero >/mnt/log",
    );
    let first = HealDaemon::start(
        &cluster,
        "gated",
        &format!("{SETTINGS}gate: {{url: 'http://127.0.0.1:9'}}"),
    );
    first.until_said("the Prometheus query failed");
    assert!(!cluster.cordoned("node4"));

    let inbox = MessageInbox::start(&cluster);
    let second = HealDaemon::start(&cluster, "second", &format!("{SETTINGS}{NOTIFY}"));
    first.kill();
    second.until_said("this daemon is now the leader");
    cluster.until("node4 is cordoned", || cluster.cordoned("node4"));
    inbox.wait_for("blocked by G2: the maintenance window");
    cluster.kubectl(&["uncordon", "node4"]);
    let status = || {
        lab.kopsrun(&["heal", "status", "--output", "json"])
            .text()
            .to_lowercase()
    };
    cluster.until("the veto counts", || status().contains("vetoed"));
    assert!(!cluster.cordoned("node4") && boot() == before);

    lab.sh("node4", "umount /mnt");
    cluster.until("it is over", || !status().contains("vetoed"));
    second.kill();
    ClusterCheck::new(&cluster, cluster.control_planes(), &ONE_PLANE).assert_healthy("a veto");
}
