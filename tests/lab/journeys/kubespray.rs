//! Three control-plane nodes in kubespray's layout: etcd is a service, and each worker has a local load balancer.

use super::Journey;
use crate::machines::kubernetes::{KubeCluster, NODES, OLD};
use crate::{
    disasters, every_operation, kubernetes, likeness, nodes, rotation, tutorial, upgrade,
    upgrade_kubespray,
};

/// The control plane is systemd units, which start sooner than static pods.
fn start_services(name: &str) -> KubeCluster {
    let cluster = KubeCluster::of(name, OLD);
    cluster.serve_web();
    cluster
}

pub const JOBS: Journey = Journey {
    start: || start_services("jobs"),
    seconds: 30,
    chapters: &[
        chapter!(every_operation::replace_dead_control_plane_node, 135),
        chapter!(every_operation::scheduled_snapshot_allows_an_upgrade, 175),
    ],
};

pub const STATIC_PODS: Journey = Journey {
    start: || {
        let cluster = likeness::start_cluster("staticpods", "kubespray", &NODES[..5]);
        cluster.serve_web_from_sandbox_image();
        cluster
    },
    seconds: 45,
    chapters: &[
        chapter!(tutorial::dead_node_is_replaced_as_its_page_says, 130),
        chapter!(likeness::worker_gets_a_newer_machine, 65).with_outage(),
        chapter!(likeness::first_control_plane_gets_a_newer_machine, 125),
        chapter!(upgrade_kubespray::unfinished_node_is_repeated, 50),
        chapter!(likeness::worker_is_added_and_removed, 150),
        chapter!(likeness::another_controller_finishes_a_replacement, 140).with_outage(),
        chapter!(disasters::rollback_keeps_the_machines_working, 85).with_lost_writes(),
        chapter!(rotation::kubernetes::all_keys_are_rotated, 330),
    ],
};

pub const SERVICES: Journey = Journey {
    start: || start_services("services"),
    seconds: 30,
    chapters: &[
        chapter!(kubernetes::drains_keep_to_budgets_and_consent, 40),
        chapter!(upgrade::upgrade_survives_kills_and_broken_nodes, 260),
        chapter!(disasters::cold_start_and_recovery_lose_no_write, 180).with_outage(),
        chapter!(nodes::control_plane_comes_and_goes, 180).ending_with(
            &["node2", "node3", "node9"],
            &["node2", "node3", "node4", "node5", "node6", "node9"],
        ),
    ],
};

#[test]
fn jobs() {
    JOBS.play();
}

#[test]
#[ignore = "make test-full"]
fn static_pods() {
    STATIC_PODS.play();
}

#[test]
#[ignore = "make test-full, and with every step in make test-long"]
fn services() {
    SERVICES.play();
}
