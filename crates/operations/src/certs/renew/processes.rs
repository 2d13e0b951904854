//! Parts of Kubernetes' control plane read their certificates when they start. Units of systemd are restarted, and static pods
//! ended, which their kubelet starts again; which of them are older than their certificates shows without any record.

use crate::engine::StepFailure;
use crate::node::control_plane::{self, API_SERVER, ControlPlane};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::quote;
use std::time::Duration;

/// Times of files and processes are known to about a second.
const BLUR: i64 = 2;

/// Which part reads this file; none for those that people and programs of their own use.
pub(super) fn reader(path: &str) -> Option<&'static str> {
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

/// A process that is older than a certificate that it reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StaleProcess {
    pub(super) name: String,
    pid: u32,
    /// Its unit, where systemd runs it.
    unit: Option<String>,
}

impl StaleProcess {
    /// What has it start again. To systemd an end on request may be what was wished, and it leaves it at that; a kubelet starts
    /// its pods whatever ended them.
    fn restart(&self) -> String {
        match &self.unit {
            Some(unit) => format!("systemctl restart -- {}", quote(unit)),
            None => format!("kill {} 2>/dev/null; exit 0", self.pid),
        }
    }
}

/// Processes that read one of these files and are older than it. One that doesn't run reads nothing.
pub(super) async fn find_stale_processes(
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<Vec<StaleProcess>, StepFailure> {
    let read: Vec<(&str, &str)> = paths
        .iter()
        .filter_map(|&path| Some((path, reader(path)?)))
        .collect();
    if read.is_empty() {
        return Ok(Vec::new());
    }
    let files: Vec<String> = read.iter().map(|(path, _)| quote(path)).collect();
    let script = format!(
        r#"for f in {}; do [ -e "$f" ] && echo "$(stat -c %Y "$f") $f"; done; exit 0"#,
        files.join(" ")
    );
    let times = remote.script(&script).await?;
    let machine = control_plane::read_machine(remote).await?;
    let processes = machine.components.iter().filter_map(|one| {
        let process = one.process.as_ref()?;
        let unit = one.supervisor.unit().map(str::to_owned);
        Some((
            StaleProcess {
                name: one.kind.program().to_owned(),
                pid: process.pid,
                unit,
            },
            process.started,
        ))
    });
    Ok(stale_processes(processes.collect(), &times, &read))
}

/// `processes` have the second of their start, and `times` is a line for each file: the second of its last change, and its path.
fn stale_processes(
    processes: Vec<(StaleProcess, i64)>,
    times: &str,
    read: &[(&str, &str)],
) -> Vec<StaleProcess> {
    let files = times.lines().filter_map(|line| line.split_once(' '));
    let files: Vec<(&str, i64)> = files
        .filter_map(|(at, path)| Some((path, at.parse().ok()?)))
        .collect();
    let newest = |name: &str| {
        let of = |path: &str| read.iter().any(|(p, n)| *p == path && *n == name);
        files
            .iter()
            .filter(|(path, _)| of(path))
            .map(|(_, at)| *at)
            .max()
    };
    processes
        .into_iter()
        .filter(|(process, started)| newest(&process.name).is_some_and(|at| *started <= at + BLUR))
        .map(|(process, _)| process)
        .collect()
}

/// Have them start again, and with them what should run and doesn't. Returns without waiting until they serve.
pub(super) async fn restart(remote: &RemoteHost, paths: &[&str]) -> Result<(), StepFailure> {
    // A process that starts now would look older than the files.
    tokio::time::sleep(Duration::from_secs(BLUR.unsigned_abs() + 2)).await;
    for process in find_stale_processes(remote, paths).await? {
        remote.script(&process.restart()).await?;
    }
    ControlPlane::read_from_host(remote)
        .await?
        .start(remote)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_older_than_their_files_are_found() {
        let read = [
            ("/etc/kubernetes/ssl/apiserver.crt", API_SERVER),
            ("/etc/kubernetes/scheduler.conf", "kube-scheduler"),
        ];
        let processes = |unit: Option<&str>| {
            let names = [API_SERVER, "kube-scheduler", "kube-controller-manager"];
            let process = |name: &str| StaleProcess {
                name: name.to_owned(),
                pid: 10,
                unit: unit.map(str::to_owned),
            };
            Vec::from(names.map(|name| (process(name), 1000)))
        };
        let text = "1100 /etc/kubernetes/ssl/apiserver.crt\n900 /etc/kubernetes/scheduler.conf\n";
        let old = stale_processes(processes(Some("api.service")), text, &read);
        assert_eq!(old.len(), 1);
        assert_eq!(old[0].name, API_SERVER);
        assert_eq!(old[0].restart(), "systemctl restart -- 'api.service'");
        let pod = stale_processes(processes(None), text, &read);
        assert!(pod[0].restart().starts_with("kill 10 "));
        assert!(stale_processes(Vec::new(), text, &read).is_empty());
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
