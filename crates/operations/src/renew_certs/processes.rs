//! Finds the processes to restart: the control plane and kube-proxy read their certificates only
//! when they start. systemd units are restarted. Static pods are stopped, and their kubelet starts
//! them again. Start times show which processes are older than their files, so no record is needed.

use futures::future::try_join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use kopsrun_cluster::machine::{ProcessSelector, ProcessSignal};
use kopsrun_facts::control_plane::API_SERVER;
use kopsrun_facts::machine::{
    TIME_TOLERANCE_SECONDS, find_node_kubeconfig, list_named_files, read_machine,
};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::RunContext;
use kopsrun_steps::supervise;
use std::time::Duration;

/// Returns the component that reads a file of this name. Returns `None` for files that only people
/// and other programs use.
fn reader(path: &str) -> Option<&'static str> {
    let name = path.rsplit('/').next().unwrap_or_default();
    if name.starts_with("controller-manager") || name.starts_with("kube-controller-manager") {
        Some("kube-controller-manager")
    } else if name.starts_with("scheduler") || name.starts_with("kube-scheduler") {
        Some("kube-scheduler")
    } else if name.starts_with("kube-proxy") {
        Some("kube-proxy")
    } else if name.contains("apiserver") || name.starts_with("front-proxy") {
        Some(API_SERVER)
    } else {
        None
    }
}

fn reads_file(component: &ComponentState, path: &str) -> bool {
    reader(path) == Some(component.kind.program())
        || list_named_files(component).contains(path)
        || find_node_kubeconfig(component).as_deref() == Some(path)
}

pub(super) fn is_read_by_control_plane(machine: &MachineModel, path: &str) -> bool {
    reader(path).is_some()
        || machine
            .components
            .iter()
            .any(|component| reads_file(component, path))
}

/// Returns the components that read one of these files and started before it changed. A component
/// that is not running is left out.
pub(super) async fn find_stale_processes(
    remote: &RemoteHost,
    machine: &MachineModel,
    paths: &[&str],
) -> Result<Vec<ComponentState>, OperationError> {
    let read = paths
        .iter()
        .filter(|path| is_read_by_control_plane(machine, path));
    let times = read.map(async |path| {
        Ok::<_, OperationError>(
            remote
                .stat(path)
                .await?
                .map(|file| (*path, file.mtime as i64)),
        )
    });
    let times: Vec<_> = try_join_all(times).await?.into_iter().flatten().collect();

    let stale = machine.components.iter().filter(|component| {
        component.process.as_ref().is_some_and(|process| {
            is_stale(|path| reads_file(component, path), process.started, &times)
        })
    });
    Ok(stale.cloned().collect())
}

/// Stops the containers that have mounted one of these files individually, as kube-vip does with
/// `admin.conf`. A new file replaces the old one by a rename, so such a container would keep the
/// old certificate forever. The kubelet starts it again with the new one.
///
/// The components of [`find_stale_processes`] are left out, because they are restarted later. A
/// kubelet delays a second restart by ten seconds or more.
pub(super) async fn restart_mounting_pods(
    cx: &RunContext,
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<(), OperationError> {
    if paths.is_empty() {
        return Ok(());
    }
    let selector =
        ProcessSelector::ReplacedMount(paths.iter().map(|&path| path.to_owned()).collect());
    let mut mounting = remote.select_processes(selector, None).await?;
    let stale = find_stale_processes(remote, &read_machine(remote).await?, paths).await?;
    for process in stale.iter().filter_map(|state| state.process.as_ref()) {
        mounting.retain(|other| other.pid != process.pid);
    }

    for process in &mounting {
        remote
            .signal_process(process.pid, ProcessSignal::Term)
            .await?;
    }
    if !mounting.is_empty() {
        cx.inform(
            Some(&remote.name),
            "restarting the pods that have mounted a renewed file".to_owned(),
        );
    }
    Ok(())
}

/// Returns true if the process may have started before a file that it reads changed. `started` and
/// the modification times in `times` are Unix times in seconds.
fn is_stale(reads: impl Fn(&str) -> bool, started: i64, times: &[(&str, i64)]) -> bool {
    times.iter().any(|(path, changed)| {
        reads(path) && started <= changed.saturating_add(TIME_TOLERANCE_SECONDS)
    })
}

/// Returns the control-plane components that read one of these files.
pub(super) fn list_readers(machine: &MachineModel, paths: &[&str]) -> Vec<ComponentKind> {
    let reads_any =
        |component: &&ComponentState| paths.iter().any(|path| reads_file(component, path));
    let kinds = machine
        .components
        .iter()
        .filter(reads_any)
        .map(|component| component.kind);
    kinds
        .filter(|kind| ComponentKind::CONTROL_PLANE.contains(kind))
        .collect()
}

/// Returns the components to restart, after waiting until a restarted process is clearly newer than
/// the files. Also starts the units that should be running and are not.
pub(super) async fn prepare_restart(
    cx: &RunContext,
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<Vec<ComponentState>, OperationError> {
    let stale = find_stale_processes(remote, &read_machine(remote).await?, paths).await?;
    if stale.is_empty() {
        return Ok(stale);
    }

    let names: Vec<_> = stale
        .iter()
        .map(|component| component.kind.program())
        .collect();
    cx.inform(
        Some(&remote.name),
        format!("restarting {}", names.join(", ")),
    );

    // Times are imprecise, so a process that starts right now would seem older than the files.
    let pause = Duration::from_secs(TIME_TOLERANCE_SECONDS.unsigned_abs() + 2);
    cx.wait()
        .uninterruptible()
        .begin("the new files to be older than a restart")
        .pause(pause, "")
        .await?;

    let stale = find_stale_processes(remote, &read_machine(remote).await?, paths).await?;
    supervise::start_units(remote).await?;
    Ok(stale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_older_than_their_files_are_found() {
        let times = [
            ("/etc/kubernetes/ssl/apiserver.crt", 1100),
            ("/etc/kubernetes/scheduler.conf", 900),
        ];
        let names = [API_SERVER, "kube-scheduler", "kube-controller-manager"];
        assert_eq!(
            names.map(|name| is_stale(|path| reader(path) == Some(name), 1000, &times)),
            [true, false, false]
        );
    }

    #[test]
    fn every_file_of_kubeadm_has_its_reader() {
        for (path, name) in [
            (
                "/etc/kubernetes/ssl/apiserver-kubelet-client.crt",
                Some(API_SERVER),
            ),
            (
                "/etc/kubernetes/pki/apiserver-etcd-client.crt",
                Some(API_SERVER),
            ),
            (
                "/etc/kubernetes/pki/front-proxy-client.crt",
                Some(API_SERVER),
            ),
            (
                "/etc/kubernetes/controller-manager.conf",
                Some("kube-controller-manager"),
            ),
            ("/etc/kubernetes/scheduler.conf", Some("kube-scheduler")),
            ("/etc/kubernetes/admin.conf", None),
            ("/etc/ssl/etcd/ssl/member-node1.pem", None),
        ] {
            assert_eq!(reader(path), name, "{path}");
        }
    }
}
