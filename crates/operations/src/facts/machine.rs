//! The model of a machine, with the errors of operations.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use kopsrun_backup::PATHS;
use kopsrun_backup::{clean_path, paths_of_flag};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, LayoutObstacle, MachineModel};
use std::collections::BTreeSet;
use std::path::Path;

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

/// The files that the flags of a control-plane component name outside the usual directories of certificates, as the host sees them.
pub(crate) fn list_named_files(component: &ComponentState) -> BTreeSet<String> {
    if !ComponentKind::CONTROL_PLANE.contains(&component.kind) {
        return BTreeSet::new();
    }
    let config = component.current_config();
    let named = config
        .flags
        .iter()
        .flat_map(|(flag, value)| paths_of_flag(flag, value));
    let on_host = |path| {
        clean_path(
            "/",
            &config.host_path(&clean_path(&config.directory, path)?)?,
        )
    };
    named
        .filter_map(on_host)
        .filter(|path| !is_in_usual_directory(path))
        .take(100)
        .collect()
}

/// The same for a whole host. Any host can claim to have a control plane, so only the inventory's are asked.
pub(crate) async fn read_named_files(
    site: &ClusterSite,
    remote: &RemoteHost,
) -> Result<BTreeSet<String>, StepFailure> {
    if !crate::engine::groups::control_plane_hosts(site).contains(&remote.name) {
        return Ok(BTreeSet::new());
    }
    Ok(read_machine(remote)
        .await?
        .components
        .iter()
        .flat_map(list_named_files)
        .collect())
}

/// It lies where kubespray and kubeadm keep certificates and nothing else.
pub(crate) fn is_in_usual_directory(path: &str) -> bool {
    PATHS.iter().any(|usual| Path::new(path).starts_with(usual))
}
