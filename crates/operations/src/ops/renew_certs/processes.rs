//! Parts of Kubernetes' control plane read their certificates when they start. Units of systemd are restarted, and static pods
//! ended, which their kubelet starts again; which of them are older than their certificates shows without any record.

use crate::engine::StepFailure;
use crate::facts::control_plane::API_SERVER;
use crate::facts::machine::{list_named_files, read_machine};
use crate::steps::supervise;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentState, MachineModel};
use kopsrun_cluster::quote;
use std::time::Duration;

/// Times of files and processes are known to about a second.
const BLUR: i64 = 2;

/// Which part reads a file of this name; none for those that people and programs of their own use.
fn reader(path: &str) -> Option<&'static str> {
    let name = path.rsplit('/').next().unwrap_or_default();
    if name.starts_with("controller-manager") || name.starts_with("kube-controller-manager") {
        Some("kube-controller-manager")
    } else if name.starts_with("scheduler") || name.starts_with("kube-scheduler") {
        Some("kube-scheduler")
    } else if name.contains("apiserver") || name.starts_with("front-proxy") {
        Some(API_SERVER)
    } else {
        None
    }
}

fn reads_file(component: &ComponentState, path: &str) -> bool {
    reader(path) == Some(component.kind.program()) || list_named_files(component).contains(path)
}

pub(super) fn is_read_by_control_plane(machine: &MachineModel, path: &str) -> bool {
    reader(path).is_some() || machine.components.iter().any(|one| reads_file(one, path))
}

/// Processes that read one of these files and are older than it. One that doesn't run reads nothing.
pub(super) async fn find_stale_processes(
    remote: &RemoteHost,
    machine: &MachineModel,
    paths: &[&str],
) -> Result<Vec<ComponentState>, StepFailure> {
    let read = paths
        .iter()
        .filter(|path| is_read_by_control_plane(machine, path));
    let files: Vec<String> = read.map(|path| quote(path)).collect();
    if files.is_empty() {
        return Ok(Vec::new());
    }
    let script = format!(
        r#"for f in {}; do [ -e "$f" ] && echo "$(stat -c %Y "$f") $f"; done; exit 0"#,
        files.join(" ")
    );
    let times = remote.script(&script).await?;
    let stale = machine.components.iter().filter(|one| {
        (one.process.as_ref())
            .is_some_and(|process| is_stale(|path| reads_file(one, path), process.started, &times))
    });
    Ok(stale.cloned().collect())
}

/// `started` is a second, and `times` a line for each file: the second of its last change, and its path.
fn is_stale(reads: impl Fn(&str) -> bool, started: i64, times: &str) -> bool {
    let mut files = times.lines().filter_map(|line| line.split_once(' '));
    files.any(|(changed, path)| {
        reads(path)
            && changed
                .parse()
                .is_ok_and(|at: i64| started <= at.saturating_add(BLUR))
    })
}

/// Have them start again, and with them what should run and doesn't. Returns without waiting until they serve.
pub(super) async fn restart(remote: &RemoteHost, paths: &[&str]) -> Result<(), StepFailure> {
    // A process that starts now would look older than the files.
    tokio::time::sleep(Duration::from_secs(BLUR.unsigned_abs() + 2)).await;
    for component in find_stale_processes(remote, &read_machine(remote).await?, paths).await? {
        remote.restart_component(&component).await?;
    }
    supervise::start_units(remote).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_older_than_their_files_are_found() {
        let text = "1100 /etc/kubernetes/ssl/apiserver.crt\n900 /etc/kubernetes/scheduler.conf\n";
        let names = [API_SERVER, "kube-scheduler", "kube-controller-manager"];
        assert_eq!(
            names.map(|name| is_stale(|path| reader(path) == Some(name), 1000, text)),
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
