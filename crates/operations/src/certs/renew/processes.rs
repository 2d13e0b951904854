//! Parts of Kubernetes' control plane read their certificates when they start. Units of systemd are restarted, and static pods
//! ended, which their kubelet starts again; which of them are older than their certificates shows without any record.

use crate::engine::StepFailure;
use crate::node::control_plane::{API_SERVER, ControlPlane};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::quote;
use std::time::Duration;

/// Times of files and processes are known to about a second.
const BLUR: i64 = 2;

/// Which part reads this file; none for those that people and programs of their own use.
pub(super) fn reader(path: &str) -> Option<&'static str> {
    let name = path.rsplit('/').next().unwrap_or_default();
    // The kernel keeps 15 letters of a name.
    if name.starts_with("controller-manager") || name.starts_with("kube-controller-manager") {
        Some("kube-controller")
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
///
/// A pod may lie in the cgroup of its container runtime. So a unit owns only its main process, or the child of its wrapper script.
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
        r#"own=$(readlink /proc/1/ns/net); now=$(date +%s); up=$(cut -d. -f1 /proc/uptime); hz=$(getconf CLK_TCK 2>/dev/null || echo 100)
for c in /proc/[0-9]*/comm; do n=; read -r n 2>/dev/null <"$c"; case $n in
kube-apiserver|kube-controller|kube-scheduler) p=${{c%/comm}}; p=${{p#/proc/}}
s=$(sed 's/.*) //' "/proc/$p/stat" 2>/dev/null | cut -d' ' -f20)
[ "$(readlink "/proc/$p/ns/net")" = "$own" ] || continue
u=$(sed -n 's#.*/\([^/]*[.]service\)$#\1#p' "/proc/$p/cgroup" 2>/dev/null | head -n 1)
m=$p; parent=$(sed -n 's/^PPid:[[:space:]]*//p' "/proc/$p/status" 2>/dev/null)
case $(readlink "/proc/$parent/exe" | sed 's/ (deleted)$//') in */sh|*/bash|*/dash) m=$parent;; esac
[ -z "$u" ] || case $(systemctl show -p MainPID --value -- "$u" 2>/dev/null) in "$p"|"$m") ;; *) u=;; esac
[ -n "$s" ] && echo "process $n $p $((now - up + s / hz)) $u";;
esac; done
for f in {}; do [ -e "$f" ] && echo "file $(stat -c %Y "$f") $f"; done
exit 0"#,
        files.join(" ")
    );
    let text = remote.script(&script).await?;
    Ok(stale_processes(&text, &read))
}

fn stale_processes(text: &str, read: &[(&str, &str)]) -> Vec<StaleProcess> {
    let (mut files, mut processes) = (Vec::new(), Vec::new());
    for line in text.lines().map(str::trim) {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["process", name, pid, started, ref unit @ ..] => {
                if let (Ok(pid), Ok(started)) = (pid.parse(), started.parse::<i64>()) {
                    processes.push((name, pid, started, unit.first().copied()));
                }
            }
            ["file", at, path] => {
                if let Ok(at) = at.parse::<i64>() {
                    files.push((path, at));
                }
            }
            _ => {}
        }
    }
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
        .filter(|(name, _, started, _)| newest(name).is_some_and(|at| *started <= at + BLUR))
        .map(|(name, pid, _, unit)| StaleProcess {
            name: name.to_owned(),
            pid,
            unit: unit.map(str::to_owned),
        })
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
        let text = "process kube-apiserver 10 1000 api.service\nprocess kube-scheduler 11 1000 \nprocess kube-controller 12 1000\n\
                    file 1100 /etc/kubernetes/ssl/apiserver.crt\nfile 900 /etc/kubernetes/scheduler.conf\n";
        let old = stale_processes(text, &read);
        assert_eq!(old.len(), 1);
        assert_eq!(old[0].name, API_SERVER);
        assert_eq!(old[0].restart(), "systemctl restart -- 'api.service'");
        let pod = stale_processes(&text.replace("api.service", ""), &read);
        assert!(pod[0].restart().starts_with("kill 10 "));
        assert!(stale_processes("file 1100 /etc/kubernetes/ssl/apiserver.crt", &read).is_empty());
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
                Some("kube-controller"),
            ),
            ("/etc/kubernetes/scheduler.conf", Some("kube-scheduler")),
            ("/etc/kubernetes/admin.conf", None),
            ("/etc/ssl/etcd/ssl/member-node1.pem", None),
        ] {
            assert_eq!(reader(path), name, "{path}");
        }
    }
}
