//! The loss of the only control-plane machine of a cluster in kubespray's layout.

use super::proven_set;
use crate::likeness::{assert_healthy, start_cluster};

const KUBELET: &str = "/usr/local/bin/kubelet";

/// A worker with another kubelet is no source. The run is killed when etcd serves again.
#[test]
#[ignore = "make test-full"]
fn one_command_brings_back_the_control_plane_of_kubespray() {
    let cluster = start_cluster("lostspray", "kubespray", &["node1", "node4"]);
    let lab = &cluster.0;
    proven_set(lab);
    let find_balancer = || lab.sh("node4", "pgrep -ox nginx");
    let balancer = find_balancer();

    // No registry has the images of the control plane, so the machine comes with them.
    lab.run(&["replace", "node1"]);
    lab.sh(
        "node1",
        "dpkg --purge containerd runc && apt-mark manual iptables",
    );
    let programs = lab.run(&["fetch-etcd"]);
    let recover = [
        "recover",
        "--accept-new-host-key=node1",
        "--yes",
        "--programs",
        programs.trim_end(),
    ];

    lab.sh(
        "node4",
        &format!("mv {KUBELET} {KUBELET}.real; echo other >{KUBELET}"),
    );
    lab.kopsrun(&recover)
        .says(5, &["no worker has", KUBELET, "SHA-256"]);
    lab.sh("node1", "test ! -e /etc/etcd.env");
    lab.sh("node4", &format!("mv {KUBELET}.real {KUBELET}"));

    lab.kill_after(&recover, "verify");
    lab.kopsrun(&recover)
        .says(0, &["was interrupted", "nothing is left to recover"]);
    assert_eq!(find_balancer(), balancer);
    assert_healthy(&cluster, "the loss of the control plane");
}
