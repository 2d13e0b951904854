//! Reads and checks the model of a machine, and reports errors as a `OperationError`.

use crate::settings;
use jiff::Timestamp;
use kopsrun_backup::PATHS;
use kopsrun_backup::{clean_path, paths_of_flag};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{
    ComponentConfig, ComponentKind, ComponentState, LayoutObstacle, MachineModel, config, layout,
};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::{OperatorHint, quote_value};
use std::collections::BTreeSet;
use std::path::Path;

/// The tolerance in seconds when file and process times are compared. Each is exact to about 1 s.
pub const TIME_TOLERANCE_SECONDS: i64 = 2;

/// A shell script that prints `swap` if a boot would turn swap on.
pub const FIND_SWAP_AT_BOOT: &str = r#"[ "$(readlink /etc/systemd/system/swap.target)" = /dev/null ] || {
  awk '$1 !~ /^#/ && $3 == "swap" && $4 !~ /noauto/' /etc/fstab
  ls /etc/systemd/system/*.wants/*.swap /run/systemd/generator/swap.target.wants/*zram*
} 2>/dev/null | sed 's/.*/swap/'"#;

pub async fn read_machine(remote: &RemoteHost) -> Result<MachineModel, OperationError> {
    let machine = MachineModel::read(remote).await;
    machine.map_err(|error| OperationError::from_host_io(&remote.name, error))
}

/// Returns whether the file changed after the component's process started, so that the process may
/// still use the old content. A modification time in the future is ignored.
pub async fn has_changed_since_start(
    remote: &RemoteHost,
    component: Option<&ComponentState>,
    path: &str,
) -> Result<bool, OperationError> {
    let Some(process) = component.and_then(|state| state.process.as_ref()) else {
        return Ok(false);
    };
    let since =
        process.started.saturating_add(TIME_TOLERANCE_SECONDS + 1)..=Timestamp::now().as_second();
    Ok(remote
        .stat(path)
        .await?
        .is_some_and(|file| since.contains(&(file.mtime as i64))))
}

/// # Errors
/// A component runs from a unit that a reboot would not start.
pub fn check_start_at_boot(host: &str, machine: &MachineModel) -> Result<(), OperationError> {
    let running = machine
        .components
        .iter()
        .filter(|state| state.process.is_some());
    let disabled =
        running.filter(|state| ComponentKind::ALL.contains(&state.kind) && !state.is_enabled);
    let units: Vec<_> = disabled
        .filter_map(|state| state.supervisor.unit())
        .map(quote_value)
        .collect();
    let units = units.join(" ");
    if units.is_empty() {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "after a reboot, {host} would not start {units}: running, but not enabled"
    ))
    .hint(format!("on {host}: systemctl enable {units}")))
}

/// Returns true if the machine has a kubelet that doesn't start with swap.
pub fn fails_with_swap(machine: &MachineModel) -> bool {
    let Some(kubelet) = machine.component(ComponentKind::Kubelet) else {
        return false;
    };

    let file = kubelet
        .config_file
        .as_ref()
        .and_then(|path| kubelet.file(path));
    let settings = file
        .and_then(|text| settings::parse_document(text.as_bytes()))
        .unwrap_or_default();
    match kubelet.config.flag("fail-swap-on") {
        Some(flag) => flag != "false",
        None => settings["failSwapOn"] != false,
    }
}

/// Refuses a node with an unusual layout before it is upgraded, removed or copied. The step files
/// would miss a component that they don't know by name.
pub fn check_node_layout(
    host: &str,
    machine: &MachineModel,
    is_control_plane: bool,
) -> Result<(), OperationError> {
    refuse_obstacles(host, list_node_obstacles(machine, is_control_plane))
}

/// Returns the reasons for which [`check_node_layout`] refuses.
pub(crate) fn list_node_obstacles(
    machine: &MachineModel,
    is_control_plane: bool,
) -> Vec<LayoutObstacle> {
    let mut kinds = vec![ComponentKind::Kubelet];
    if is_control_plane {
        kinds.extend(ComponentKind::CONTROL_PLANE);
    }
    machine.obstacles(&kinds)
}

pub fn refuse_obstacles(host: &str, obstacles: Vec<LayoutObstacle>) -> Result<(), OperationError> {
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(describe_obstacles(host, &obstacles))
}

pub(crate) fn describe_obstacles(host: &str, obstacles: &[LayoutObstacle]) -> OperationError {
    let reasons: Vec<&str> = obstacles
        .iter()
        .map(|obstacle| obstacle.reason.as_str())
        .collect();
    OperationError {
        message: format!("{host}: {}", reasons.join("; ")),
        hints: obstacles
            .iter()
            .map(|obstacle| OperatorHint::from(&obstacle.hint))
            .collect(),
    }
}

/// Returns the host path of the file that a component sees at `path`.
pub fn locate_on_host(config: &ComponentConfig, path: &str) -> Option<String> {
    clean_path(
        "/",
        &config.host_path(&clean_path(&config.directory, path)?)?,
    )
}

/// Returns the host paths of up to 100 files that the flags of a control-plane component name
/// outside the usual certificate directories.
pub fn list_named_files(component: &ComponentState) -> BTreeSet<String> {
    if !ComponentKind::CONTROL_PLANE.contains(&component.kind) {
        return BTreeSet::new();
    }
    let config = component.current_config();
    let named = config
        .flags
        .iter()
        .flat_map(|(flag, value)| paths_of_flag(flag, value));
    named
        .filter_map(|path| locate_on_host(&config, path))
        .filter(|path| !is_in_usual_directory(path))
        .take(100)
        .collect()
}

/// Returns the kubeconfig path of kube-proxy or of a kubelet, unless it is the kubelet's default.
pub fn find_node_kubeconfig(component: &ComponentState) -> Option<String> {
    if !matches!(
        component.kind,
        ComponentKind::Kubelet | ComponentKind::KubeProxy
    ) {
        return None;
    }
    let of_file = || {
        let settings = config::parse_yaml(component.file(component.config_file.as_ref()?)?)?;
        clean_path(
            "/",
            config::text(settings.get("clientConnection")?, "kubeconfig")?,
        )
    };
    let path = component.kubeconfig().or_else(of_file);
    path.filter(|path| path != layout::KUBELET_KUBECONFIG)
}

/// Returns whether the path is in a directory where kubespray or kubeadm keep certificates and
/// nothing else.
pub fn is_in_usual_directory(path: &str) -> bool {
    PATHS.iter().any(|usual| Path::new(path).starts_with(usual))
}
