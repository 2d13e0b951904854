//! One control-plane node and three workers, for all that is about workers: it starts and rests for half the price.

use super::Journey;
use crate::machines::kubernetes::KubeCluster;
use crate::{
    every_operation, fencing, healing, hostile_cluster, patch, serve, successors, workloads,
};

const PLANE: &[&str] = &["node1"];

fn start(name: &str) -> KubeCluster {
    healing::workers(KubeCluster::with_one_plane(name))
}

pub const WORKERS: Journey = Journey {
    start: || start("workers"),
    seconds: 20,
    chapters: &[
        chapter!(every_operation::replace_dead_worker, 55),
        chapter!(every_operation::drain_and_fence_worker, 55),
        chapter!(every_operation::add_patch_heal_and_remove_workers, 100)
            .ending_with(PLANE, &["node1", "node4", "node5", "node7"]),
    ],
};

pub const TROUBLES: Journey = Journey {
    start: || start("troubles"),
    seconds: 20,
    chapters: &[
        chapter!(successors::successor_starts_first, 130),
        chapter!(patch::one_worker_reboots_and_one_restarts_services, 65),
        chapter!(patch::sources_pins_and_disks_are_understood, 35),
        chapter!(healing::sick_nodes_are_healed, 110).with_outage(),
        chapter!(workloads::copies::all_commands_pass_the_same_gate, 125)
            .ending_with(PLANE, &["node1", "node5", "node6"]),
        chapter!(fencing::writer_moves_only_when_its_machine_is_off, 265)
            .with_outage()
            .ending_with(PLANE, &["node1", "node4", "node5"]),
        chapter!(serve::people_and_programs_work_on_the_cluster, 225),
        chapter!(hostile_cluster::planted::drill_runs_no_pods_program, 20),
        chapter!(workloads::machine_leaves_as_the_cluster_allows, 250)
            .with_outage()
            .ending_with(PLANE, &["node1", "node4", "node6"]),
    ],
};

#[test]
fn workers() {
    WORKERS.play();
}

#[test]
#[ignore = "make test-full"]
fn troubles() {
    TROUBLES.play();
}
