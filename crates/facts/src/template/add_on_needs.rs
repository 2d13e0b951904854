//! Finds what the network add-on needs on each node, and a new node doesn't get from its template.
//! The plan requires these paths on the new machine, because its pods would get no network.

use super::network_files::CNI_SETTINGS;
use super::template_node::TemplateNode;
use crate::host::{has_path, list_matching};
use crate::settings::items;
use crate::workloads::workload_name;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, Pod, controller};
use kopsrun_step_engine::OperationError;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::Path;

/// The directories below which an installer puts an add-on's files.
const INSTALLED: [&str; 3] = ["/etc/", "/opt/", "/var/lib/"];
/// The directories that are filled when a node joins.
const FILLED: [&str; 6] = [
    "/etc/cni",
    "/etc/kubernetes",
    "/opt/cni",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/kubelet",
];

/// A path of the node that a pod mounts.
struct HostMount {
    path: String,
    is_writable: bool,
    /// True if the pod doesn't start without a file there.
    is_file: bool,
}

fn list_mounts(pod: &Pod) -> Vec<HostMount> {
    let spec = json!(pod.spec);
    let containers = items(&spec["initContainers"]).chain(items(&spec["containers"]));
    let mounts: Vec<&Json> = containers
        .flat_map(|container| items(&container["volumeMounts"]))
        .collect();

    let read_volume = |volume: &Json| {
        let writes = |mount: &&Json| mount["name"] == volume["name"] && mount["readOnly"] != true;
        Some(HostMount {
            path: volume["hostPath"]["path"].as_str()?.to_owned(),
            is_writable: mounts.iter().any(writes),
            is_file: volume["hostPath"]["type"] == "File",
        })
    };
    items(&spec["volumes"]).filter_map(read_volume).collect()
}

fn is_network_add_on(pod: &Pod) -> bool {
    let holds_settings = |mount: &HostMount| Path::new(CNI_SETTINGS).starts_with(&mount.path);
    controller(pod).is_some_and(|(kind, _)| kind == "DaemonSet")
        && list_mounts(pod)
            .iter()
            .any(|mount| mount.is_writable && mount.path != "/" && holds_settings(mount))
}

/// Returns the paths that the add-on's `pods` need and can't have written, each with its DaemonSet.
fn list_inputs(pods: &[Pod]) -> BTreeMap<String, String> {
    let all: Vec<HostMount> = pods.iter().flat_map(list_mounts).collect();
    let is_written = |path: &Path| {
        let mut writable = all.iter().filter(|one| one.is_writable && !one.is_file);
        FILLED.iter().any(|own| path.starts_with(own))
            || writable
                .any(|one| path.starts_with(&one.path) || Path::new(&one.path).starts_with(path))
    };

    let mut inputs = BTreeMap::new();
    // A tenant's DaemonSet must not be able to stop a replacement.
    let is_of_admin = |pod: &&Pod| pod.metadata.namespace.as_deref() == Some("kube-system");
    for pod in pods.iter().filter(is_of_admin) {
        for HostMount { path, .. } in list_mounts(pod) {
            if INSTALLED.iter().any(|top| path.starts_with(top)) && !is_written(Path::new(&path)) {
                inputs.insert(path, workload_name(pod).unwrap_or_default());
            }
        }
    }
    inputs
}

impl TemplateNode {
    /// Fills [`Self::needed_paths`] from the pods on its `node`.
    pub async fn read_add_on_needs(
        &mut self,
        remote: &RemoteHost,
        kube: &KubeClient,
        node: &str,
    ) -> Result<(), OperationError> {
        let mut pods = kube.pods_on(node, "").await?.use_to_refuse_or_wait();
        pods.retain(is_network_add_on);

        if let Some(path) = &self.pod_network
            && pods.is_empty()
            && !self.files.contains_key(path)
            && !self.has_network_template()
        {
            let user = "the container runtime".to_owned();
            self.needed_paths.insert(path.clone(), user);
        }

        for (path, user) in list_inputs(&pods) {
            let mut copied = self.files.keys();
            if !copied.any(|file| Path::new(file).starts_with(&path))
                && has_content(remote, &path).await?
            {
                self.needed_paths.insert(path, user);
            }
        }
        Ok(())
    }

    /// Returns true if containerd writes the network's settings itself, from a template.
    fn has_network_template(&self) -> bool {
        let texts = self
            .files
            .values()
            .filter_map(|file| str::from_utf8(file.bytes.expose()).ok());
        let mut lines = texts.flat_map(str::lines);
        lines.any(|line| line.trim_start().starts_with("conf_template") && line.contains('/'))
    }
}

/// Returns false also for an empty directory, which the runtime makes for a mount.
async fn has_content(remote: &RemoteHost, path: &str) -> Result<bool, OperationError> {
    let test = ["test", "-d", path];
    if remote.query(&test).await?.is_success {
        return Ok(!list_matching(remote, path, "*").await?.is_empty());
    }
    has_path(remote, path).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_objects::make_pod;

    /// Each mount is a path, its type, and whether it is read-only.
    fn make_daemon(namespace: &str, mounts: &[(&str, &str, bool)]) -> Pod {
        let volumes = mounts.iter().map(
            |(path, kind, _)| json!({ "name": path, "hostPath": { "path": path, "type": kind } }),
        );
        let used = mounts.iter().map(|(path, _, is_read_only)| json!({ "name": path, "mountPath": path, "readOnly": is_read_only }));
        let containers = json!([{ "name": "agent", "volumeMounts": used.collect::<Vec<_>>() }]);
        let mut pod = make_pod(
            "net",
            "a",
            json!({ "volumes": volumes.collect::<Vec<_>>(), "containers": containers }),
        );
        pod.metadata.namespace = Some(namespace.to_owned());
        pod.metadata.owner_references.as_mut().expect("an owner")[0].kind = "DaemonSet".to_owned();
        pod
    }

    #[test]
    fn an_add_on_is_known_by_where_it_may_write() {
        let is_add_on = |path, is_read_only| {
            is_network_add_on(&make_daemon("any", &[(path, "", is_read_only)]))
        };

        assert!(is_add_on("/etc/cni/net.d/", false) && is_add_on("/etc", false));
        assert!(!is_add_on("/etc/cni/net.d", true) && !is_add_on("/", false));
    }

    #[test]
    fn an_add_on_needs_what_it_cant_have_written() {
        let mounts = [
            ("/etc/cni/net.d", "", false),
            ("/etc/net/certs", "DirectoryOrCreate", true),
            ("/etc/net/key", "File", false),
            ("/lib/modules", "", true),
            ("/var/lib/kubelet/pods", "", true),
            ("/var/lib/net", "", false),
            ("/var/lib/net/leases", "", true),
        ];

        let inputs = list_inputs(&[make_daemon("kube-system", &mounts)]);

        assert!(inputs.keys().eq(["/etc/net/certs", "/etc/net/key"]));
        assert_eq!(inputs["/etc/net/key"], "DaemonSet kube-system/net");
        assert!(list_inputs(&[make_daemon("tenant", &mounts)]).is_empty());
    }
}
