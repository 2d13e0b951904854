//! Finds what the network add-on needs on each node, and a new node doesn't get from its template.
//! The plan requires these paths on the new machine, because its pods would get no network.

use super::container_runtime::{belongs_to_machine, list_words};
use super::network_files::is_network;
use super::template_node::TemplateNode;
use crate::host::list_matching;
use crate::settings::items;
use crate::workloads::workload_name;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, Pod, controller};
use kopsrun_cluster::machine::layout::{CNI_SETTINGS, KUBE_DIR, KUBELET_DIR};
use kopsrun_step_engine::OperationError;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::Path;

/// The directories below which an installer puts an add-on's files.
const INSTALLED: [&str; 3] = ["/etc/", "/opt/", "/var/lib/"];
/// The directories that are filled when a node joins.
const FILLED: [&str; 5] = [
    KUBE_DIR,
    KUBELET_DIR,
    "/opt/cni",
    "/var/lib/cni",
    "/var/lib/containerd",
];
const RUNTIME: &str = "the container runtime";

/// A path of the node that a container mounts.
struct HostMount {
    path: String,
    is_writable: bool,
    /// True if the pod doesn't start without a file there.
    is_file: bool,
    /// The time of the container's last start in seconds since 1970, or 0 if it is unknown.
    started: f64,
    /// The paths below `path` that the container's command and variables name.
    named: Vec<String>,
    /// The pod's DaemonSet, or `None` if it is a tenant's, which must not be able to stop a replacement.
    user: Option<String>,
}

fn find_start(statuses: &Json, container: &Json) -> Option<f64> {
    let status = items(statuses).find(|status| status["name"] == container["name"])?;
    let states = status["state"].as_object()?;
    let time = states
        .values()
        .find_map(|state| state["startedAt"].as_str());
    let time: jiff::Timestamp = time?.parse().ok()?;
    Some(time.as_duration().as_secs_f64())
}

/// Returns the paths of the node that the container names below its `mount` of `path`.
fn list_named(container: &Json, mount: &Json, path: &str) -> Vec<String> {
    let inside = mount["mountPath"].as_str().unwrap_or_default();
    let values = items(&container["env"]).map(|variable| &variable["value"]);
    let texts = items(&container["command"])
        .chain(items(&container["args"]))
        .chain(values);
    let words = texts.filter_map(Json::as_str).flat_map(list_words);
    words
        .filter(|word| !word.contains(".."))
        .filter_map(|word| Path::new(word).strip_prefix(inside).ok())
        .map(|rest| format!("{}/{}", path.trim_end_matches('/'), rest.display()))
        .collect()
}

fn list_mounts(pod: &Pod) -> Vec<HostMount> {
    let spec = json!(pod.spec);
    let status = json!(pod.status);
    let user = match pod.metadata.namespace.as_deref() {
        Some("kube-system") => workload_name(pod),
        _ => None,
    };

    let mut mounts = Vec::new();
    for (containers, statuses) in [
        ("initContainers", "initContainerStatuses"),
        ("containers", "containerStatuses"),
    ] {
        for container in items(&spec[containers]) {
            mounts.extend(items(&container["volumeMounts"]).filter_map(|mount| {
                let volume = items(&spec["volumes"]).find(|one| one["name"] == mount["name"])?;
                let path = volume["hostPath"]["path"].as_str()?;
                Some(HostMount {
                    path: path.to_owned(),
                    is_writable: mount["readOnly"] != true,
                    is_file: volume["hostPath"]["type"] == "File",
                    started: find_start(&status[statuses], container).unwrap_or_default(),
                    named: list_named(container, mount, path),
                    user: user.clone(),
                })
            }));
        }
    }
    mounts
}

/// The mounts of the DaemonSets that may write the settings of the pods' network.
struct AddOnMounts(Vec<HostMount>);

impl AddOnMounts {
    fn new(pods: &[Pod]) -> Self {
        let is_daemon = |pod: &&Pod| controller(pod).is_some_and(|(kind, _)| kind == "DaemonSet");
        let writes_settings = |mount: &HostMount| {
            mount.is_writable
                && mount.path != "/"
                && Path::new(CNI_SETTINGS).starts_with(&mount.path)
        };
        let of_pods = pods.iter().filter(is_daemon).map(list_mounts);
        let of_add_on = of_pods.filter(|mounts| mounts.iter().any(writes_settings));
        Self(of_add_on.flatten().collect())
    }

    fn list_writable(&self) -> impl Iterator<Item = &HostMount> {
        self.0.iter().filter(|one| one.is_writable && !one.is_file)
    }

    /// Returns true if the add-on may have made the last change of a file, at `ctime`.
    fn may_have_written(&self, path: &str, ctime: f64) -> bool {
        self.list_writable()
            .any(|one| Path::new(path).starts_with(&one.path) && one.started <= ctime)
    }

    /// Returns the mounted paths in which the add-on can't write, each with its DaemonSet.
    fn list_read_only(&self) -> BTreeMap<&str, &str> {
        let is_written = |path: &Path| {
            self.list_writable()
                .any(|one| path.starts_with(&one.path) || Path::new(&one.path).starts_with(path))
        };
        let mounts = self.0.iter();
        mounts
            .filter(|one| is_of_installer(&one.path) && !is_written(Path::new(&one.path)))
            .filter_map(|one| Some((one.path.as_str(), one.user.as_deref()?)))
            .collect()
    }

    /// Returns the paths that the add-on names in the directories in which it also writes, each
    /// with its DaemonSet. It writes its networks itself, though perhaps only once.
    fn list_named(&self) -> BTreeMap<&str, &str> {
        let mut named = BTreeMap::new();
        for mount in &self.0 {
            if let Some(user) = &mount.user {
                let paths = mount.named.iter().filter(|path| !is_network(path));
                named.extend(paths.map(|path| (path.as_str(), user.as_str())));
            }
        }
        named
    }
}

/// Returns true for a path at which an installer may have put a file for the add-on.
fn is_of_installer(path: &str) -> bool {
    let is_below = |directory: &&str| Path::new(path).starts_with(directory);
    INSTALLED.iter().any(|top| path.starts_with(top))
        && !FILLED.iter().any(is_below)
        && (is_below(&CNI_SETTINGS) || !belongs_to_machine(path))
}

impl TemplateNode {
    /// Fills [`Self::needed_paths`] from the pods on its `node`, and keeps those of
    /// [`Self::unknown_network_files`] that the add-on names or can't have written.
    pub async fn read_add_on_needs(
        &mut self,
        remote: &RemoteHost,
        kube: &KubeClient,
        node: &str,
    ) -> Result<(), OperationError> {
        let mounts = AddOnMounts::new(&kube.pods_on(node, "").await?.use_to_refuse_or_wait());
        let is_installed = async |path: &str| {
            let file = remote.stat(path).await?.filter(|found| !found.isdir);
            let is_old = file.is_some_and(|file| !mounts.may_have_written(path, file.ctime));
            Ok::<_, OperationError>(is_old)
        };

        let mut named = mounts.list_named();
        for (path, file) in std::mem::take(&mut self.unknown_network_files) {
            // An installer may also write its file while the add-on already runs.
            if named.contains_key(path.as_str()) || is_installed(&path).await? {
                self.unknown_network_files.insert(path, file);
            }
        }

        let mut needed = BTreeMap::new();
        let network = self.pod_network.as_ref();
        let copied_network = network.and_then(|path| self.files.get(path));
        if let Some(path) = network
            && copied_network.is_none()
            && mounts.0.is_empty()
            && !self.has_network_template()
        {
            needed.insert(path.clone(), RUNTIME.to_owned());
        }

        // A network names the kubeconfig of its plugins, which may be the installer's too.
        let text = copied_network.map(|file| String::from_utf8_lossy(file.bytes.expose()));
        if let Some(text) = &text {
            named.extend(list_words(text).map(|word| (word, RUNTIME)));
        }
        for (path, user) in named {
            if is_of_installer(path) && !self.has_files_in(path) && is_installed(path).await? {
                needed.insert(path.to_owned(), user.to_owned());
            }
        }

        for (path, user) in mounts.list_read_only() {
            if !self.has_files_in(path) && has_content(remote, path).await? {
                needed.insert(path.to_owned(), user.to_owned());
            }
        }
        self.needed_paths = needed;
        Ok(())
    }

    fn has_files_in(&self, path: &str) -> bool {
        let mut copied = self.files.keys();
        copied.any(|file| Path::new(file).starts_with(path))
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
    match remote.stat(path).await? {
        Some(found) if found.isdir => Ok(!list_matching(remote, path, "*").await?.is_empty()),
        found => Ok(found.is_some()),
    }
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
            !AddOnMounts::new(&[make_daemon("any", &[(path, "", is_read_only)])])
                .0
                .is_empty()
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

        let [admins, tenants] = ["kube-system", "tenant"]
            .map(|namespace| AddOnMounts::new(&[make_daemon(namespace, &mounts)]));

        let inputs = admins.list_read_only();
        assert!(inputs.keys().eq(&["/etc/net/certs", "/etc/net/key"]));
        assert_eq!(inputs["/etc/net/key"], "DaemonSet kube-system/net");
        assert!(tenants.list_read_only().is_empty());
    }

    #[test]
    fn a_file_from_before_the_containers_start_is_not_the_add_ons() {
        let mut pod = json!(make_daemon("kube-system", &[(CNI_SETTINGS, "", false)]));
        let container = &mut pod["spec"]["containers"][0];
        container["volumeMounts"][0]["mountPath"] = json!("/host/");
        container["args"] = json!([
            "cp /host/seed /host/10-net.conflist",
            "/host/../up",
            "/other"
        ]);
        container["env"] = json!([{ "name": "KEY", "value": "/host/keys/own" }]);
        let state = json!({ "terminated": { "exitCode": 0, "startedAt": "1970-01-01T00:01:40Z" } });
        pod["status"]["containerStatuses"] = json!([{ "name": "agent", "state": state }]);

        let mounts = AddOnMounts::new(&[serde_json::from_value(pod).expect("a pod")]);

        let named = ["/etc/cni/net.d/keys/own", "/etc/cni/net.d/seed"];
        assert!(mounts.list_named().keys().eq(&named));
        assert!(!mounts.may_have_written(named[1], 99.5));
        assert!(mounts.may_have_written(named[1], 100.5));
    }
}
