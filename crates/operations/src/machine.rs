//! The model of a machine, with the errors of operations.

use crate::engine::StepFailure;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, LayoutObstacle, MachineModel};

pub(crate) async fn read_machine(remote: &RemoteHost) -> Result<MachineModel, StepFailure> {
    let machine = MachineModel::read(remote).await;
    machine.map_err(|error| StepFailure::from_host_io(&remote.name, error))
}

/// Before a node is upgraded, removed or copied: the step files would miss a component that they don't know by name.
pub(crate) fn check_node_layout(
    host: &str,
    machine: &MachineModel,
    is_control_plane: bool,
) -> Result<(), StepFailure> {
    let mut kinds = vec![ComponentKind::Kubelet];
    if is_control_plane {
        kinds.extend(ComponentKind::CONTROL_PLANE);
    }
    refuse_obstacles(host, machine.obstacles(&kinds))
}

pub(crate) fn refuse_obstacles(
    host: &str,
    obstacles: Vec<LayoutObstacle>,
) -> Result<(), StepFailure> {
    if obstacles.is_empty() {
        return Ok(());
    }
    let reasons: Vec<&str> = obstacles.iter().map(|one| one.reason.as_str()).collect();
    Err(StepFailure {
        message: format!("{host}: {}", reasons.join("; ")),
        hints: obstacles.into_iter().map(|one| one.hint).collect(),
    })
}
