//! One control-plane node and one worker in kubeadm's layout, made of empty machines: by `apply`, or by
//! kubeadm's install guide.

use super::Journey;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, OLD};
use crate::{disasters, every_operation, hostile_cluster, kubelet_certificate, ordinary, settings};

const NODES: [&str; 2] = ["node1", "node4"];

/// A PodDisruptionBudget would keep the only worker from ever being drained.
fn serve_web(cluster: KubeCluster) -> KubeCluster {
    cluster.serve_web();
    cluster.kubectl(&["delete", "pdb", "web-budget"]);
    cluster
}

pub const FIRE: Journey = Journey {
    start: || serve_web(every_operation::create_cluster(&NODES)),
    seconds: 160,
    chapters: &[
        chapter!(settings::settings_are_compared_and_one_is_changed, 70),
        chapter!(every_operation::cluster_is_rebuilt_after_a_fire, 140).with_lost_writes(),
    ],
};

pub const GUIDE: Journey = Journey {
    start: || {
        let lab = TestLab::with("guide", &format!("packages-{OLD}"), &NODES);
        serve_web(KubeCluster::of_lab(lab))
    },
    seconds: 30,
    chapters: &[
        chapter!(kubelet_certificate::expired_one_is_named_and_renewed, 55).with_outage(),
        chapter!(ordinary::guide::worker_keeps_its_own_flags, 110).with_outage(),
        chapter!(hostile_cluster::tenant::tenant_holds_up_nothing, 150).with_outage(),
        chapter!(ordinary::guide::upgrade_needs_only_the_minor_version, 400).with_outage(),
        chapter!(disasters::only_control_plane_machine_is_lost, 235).with_lost_writes(),
        chapter!(disasters::only_member_starts_without_its_data, 370).with_lost_writes(),
    ],
};

#[test]
fn fire() {
    FIRE.play();
}

#[test]
#[ignore = "make test-full"]
fn guide() {
    GUIDE.play();
}
