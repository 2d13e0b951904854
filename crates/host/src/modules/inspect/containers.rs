//! The container of a process, from the records of containerd, CRI-O and Docker. Only root writes those.

use super::processes::read_parent;
use super::{InspectedContainer, file_name, list_directory, read_text};
use crate::ModuleContext;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Below each: NAMESPACE/ID/{init.pid,config.json}.
const CONTAINERD: [&str; 4] = [
    "/run/containerd/io.containerd.runtime.v2.task",
    "/run/containerd/io.containerd.runtime.v1.linux",
    "/run/k3s/containerd/io.containerd.runtime.v2.task",
    "/run/docker/containerd/daemon/io.containerd.runtime.v2.task",
];
/// Below it: ID/userdata/{pidfile,config.json}.
const CRI_O: &str = "/run/containers/storage/overlay-containers";
/// Below it: `NAMESPACE_POD_UID/CONTAINER/RESTARTS.log`.
const POD_LOGS: &str = "/var/log/pods";

pub(super) struct ContainerIndex<'a> {
    cx: &'a ModuleContext,
    /// Bundle directories by the id of their first process.
    bundles: BTreeMap<u32, PathBuf>,
    /// By the same id: a container may have many processes, and Docker is asked by a program.
    known: BTreeMap<u32, Option<InspectedContainer>>,
}

impl<'a> ContainerIndex<'a> {
    pub(super) fn new(cx: &'a ModuleContext) -> Self {
        let namespaces = CONTAINERD.iter().flat_map(list_directory);
        let containerd = namespaces
            .flat_map(list_directory)
            .map(|bundle| (bundle, "init.pid"));
        let cri_o = list_directory(CRI_O)
            .into_iter()
            .map(|id| (id.join("userdata"), "pidfile"));
        let bundles = containerd.chain(cri_o).filter_map(read_first_pid);
        Self {
            cx,
            bundles: bundles.collect(),
            known: BTreeMap::new(),
        }
    }

    pub(super) fn find_container(&mut self, ancestors: &[u32]) -> Option<InspectedContainer> {
        if !ancestors.iter().any(|pid| self.bundles.contains_key(pid)) {
            let more = list_directory(find_bundles_of_shim(*ancestors.last()?)?).into_iter();
            self.bundles
                .extend(more.filter_map(|bundle| read_first_pid((bundle, "init.pid"))));
        }
        let (pid, bundle) = ancestors
            .iter()
            .find_map(|pid| self.bundles.get_key_value(pid))?;
        let read = || {
            if file_name(bundle.parent()?) == "moby" {
                return ask_docker(self.cx, file_name(bundle));
            }
            let config: Value =
                serde_json::from_str(&read_text(bundle.join("config.json"))?).ok()?;
            Some(read_labels(&config["annotations"], &config["mounts"], ""))
        };
        self.known.entry(*pid).or_insert_with(read).clone()
    }

    /// Returns the restart count of the container whose first process is `pid`, after
    /// [`Self::find_container`] has found it. The kubelet names each log file after that count.
    pub(super) fn count_restarts(&self, pid: u32) -> Option<u32> {
        let InspectedContainer {
            name,
            pod_name,
            pod_namespace,
            pod_uid,
        } = self.known.get(&pid)?.as_ref()?;
        let logs = list_directory(format!(
            "{POD_LOGS}/{pod_namespace}_{pod_name}_{pod_uid}/{name}"
        ));
        let counts = logs.iter().map(|log| file_name(log).strip_suffix(".log"));
        counts.filter_map(|count| count?.parse().ok()).max()
    }
}

/// containerd may have its `state` anywhere. The shim of a pod works in the bundle of its sandbox, beside those of the other containers.
///
/// A pod's process is no child of PID 1, and no user can make a directory that belongs to root.
fn find_bundles_of_shim(pid: u32) -> Option<PathBuf> {
    let link = |name: &str| fs::read_link(format!("/proc/{pid}/{name}")).ok();
    let is_private = |path: &Path| {
        fs::metadata(path).is_ok_and(|meta| meta.uid() == 0 && meta.mode() & 0o022 == 0)
    };
    let bundles = link("cwd")?.parent()?.to_owned();
    let is_shim = read_parent(Path::new("/proc"), pid) == Some(1)
        && file_name(&link("exe")?).starts_with("containerd-shim")
        && is_private(Path::new(&format!("/proc/{pid}")))
        && file_name(bundles.parent()?) == "io.containerd.runtime.v2.task"
        && is_private(&bundles);
    is_shim.then_some(bundles)
}

fn read_first_pid((bundle, file): (PathBuf, &str)) -> Option<(u32, PathBuf)> {
    Some((read_text(bundle.join(file))?.trim().parse().ok()?, bundle))
}

fn ask_docker(cx: &ModuleContext, id: &str) -> Option<InspectedContainer> {
    let inspect = cx
        .process("timeout")
        .args(["5", "docker", "inspect", "--", id]);
    let all: Value = serde_json::from_str(&inspect.run().ok()?.stdout_text()).ok()?;
    let name = all[0]["Name"].as_str()?.trim_start_matches('/');
    Some(read_labels(&all[0]["Config"]["Labels"], &Value::Null, name))
}

fn read_labels(labels: &Value, mounts: &Value, name: &str) -> InspectedContainer {
    let label = |containerd: &str, others: &str| {
        let value = labels[format!("io.kubernetes.cri.{containerd}")].as_str();
        value.or(labels[format!("io.kubernetes.{others}")].as_str())
    };
    // containerd before 1.6.9 records no uid. The kubelet gives each container …/pods/UID/etc-hosts.
    let mut mounts = mounts.as_array().into_iter().flatten();
    let hosts = mounts.find(|mount| mount["destination"] == "/etc/hosts");
    let of_mount = hosts.and_then(|mount| mount["source"].as_str()?.rsplit('/').nth(1));
    let text = |value: Option<&str>| value.unwrap_or_default().to_owned();
    InspectedContainer {
        name: text(label("container-name", "container.name").or(Some(name))),
        pod_name: text(label("sandbox-name", "pod.name")),
        pod_namespace: text(label("sandbox-namespace", "pod.namespace")),
        pod_uid: text(label("sandbox-uid", "pod.uid").or(of_mount)),
    }
}
