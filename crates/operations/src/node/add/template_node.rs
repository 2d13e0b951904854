//! What a healthy node is made of: its services, their programs, and the files that their settings name. A new node becomes
//! the same, so nothing has to be known of how the cluster was once installed.

use crate::certs::list_certs;
use crate::engine::StepFailure;
use crate::machine::{check_node_layout, list_named_files, read_machine};
use crate::node::api_route::move_endpoint::EndpointChange;
use crate::node::copy_binary::SHA256;
use crate::node::rewrite_settings::NodeNames;
use constcat::concat;
use kopsrun_backup::PATHS;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::kube::Node;
use kopsrun_cluster::machine::ComponentState;
use kopsrun_cluster::machine::layout::{
    ADMIN_KUBECONFIG, KUBE_DIR, KUBEADM_PKI, KUBESPRAY_ETCD_DIR, MANIFESTS,
};
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_safe_types::secret::Secret;
use std::collections::{BTreeMap, BTreeSet};

/// Services of every node, and those of the control plane, in the order in which they start.
const NODE: &[&str] = &["kubelet", "kube-proxy"];
pub(super) const PLANE: &[&str] = &[
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
];
/// Settings that no other one names.
const MORE: &[&str] = &[
    "/etc/containerd/config.toml",
    "/etc/containerd/certs.d",
    "/etc/crictl.yaml",
    "/var/lib/kubelet/instance-config.yaml",
];
/// Settings name files and directories below these; all else belongs to the machine.
const OWN: &[&str] = &[
    concat!(KUBE_DIR, "/"),
    concat!(KUBESPRAY_ETCD_DIR, "/"),
    "/etc/nginx",
    "/etc/haproxy",
    "/var/lib/kubelet/config",
    "/var/lib/kubelet/kubeadm-flags",
];

/// A file that is run, and how many bytes and which content it has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeProgram {
    pub(super) path: HostPath,
    pub(super) sha256: String,
}

/// A new node gets a service and a package of this name, so a host's word is not enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ContainerRuntime {
    Containerd,
    Crio,
    Docker,
}

impl ContainerRuntime {
    /// Of its process.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Containerd => "containerd",
            Self::Crio => "crio",
            Self::Docker => "dockerd",
        }
    }

    /// As its kubelet reports it, such as `containerd://1.7.24`.
    fn of_node(node: &Node) -> Option<Self> {
        let version = &node
            .status
            .as_ref()?
            .node_info
            .as_ref()?
            .container_runtime_version;
        match version.split_once("://")?.0 {
            "containerd" => Some(Self::Containerd),
            "cri-o" => Some(Self::Crio),
            "docker" => Some(Self::Docker),
            _ => None,
        }
    }
}

/// A healthy node, read once.
pub(super) struct TemplateNode {
    pub(super) who: NodeNames,
    pub(super) remote: RemoteHost,
    pub(super) services: Vec<String>,
    pub(super) programs: BTreeSet<NodeProgram>,
    /// Path and target of symbolic links.
    pub(super) links: BTreeSet<(String, String)>,
    pub(super) files: BTreeMap<String, HostFile>,
    /// How its kubelet reaches the cluster.
    pub(super) kubeconfig: String,
    /// What runs its containers, as far as that is known.
    pub(super) runtime: Option<ContainerRuntime>,
    /// kubeadm has set it up.
    pub(super) kubeadm: bool,
    /// Its member of etcd is a static pod.
    pub(super) etcd_pod: bool,
    /// Its kubelet lives with swap.
    pub(super) swaps: bool,
    pub(super) kubeconfig_path: String,
}

impl TemplateNode {
    /// The new kubelet can't ask the API server that it replaces. Where that address goes `for_good`, no other kubeconfig may either.
    pub(super) fn follow(&mut self, change: &EndpointChange, for_good: bool) {
        self.kubeconfig = change.apply(&self.kubeconfig);
        for (_, file) in self
            .files
            .iter_mut()
            .filter(|(path, _)| for_good && path.ends_with(".conf"))
        {
            if let Ok(text) = str::from_utf8(file.bytes.expose()) {
                file.bytes = Secret::new(change.apply(text).into_bytes());
            }
        }
    }

    pub(super) async fn read(
        remote: RemoteHost,
        node: &Node,
        plane: bool,
    ) -> Result<Self, StepFailure> {
        let services: Vec<&str> = match plane {
            true => PLANE.iter().chain(NODE).copied().collect(),
            false => NODE.to_vec(),
        };
        let machine = read_machine(&remote).await?;
        check_node_layout(&remote.name, &machine, plane)?;
        let is_service = |one: &&ComponentState| {
            let unit = one
                .supervisor
                .unit()
                .and_then(|unit| unit.strip_suffix(".service"));
            unit == Some(one.kind.program())
                && services.contains(&one.kind.program())
                && one.process.is_some()
        };
        let running: Vec<&ComponentState> = machine.components.iter().filter(is_service).collect();
        let is_running = |name: &str| running.iter().any(|one| one.kind.program() == name);
        if !is_running("kubelet") {
            return Err(StepFailure::new(format!(
                "the kubelet is not running on {}",
                remote.name
            )));
        }
        let look = NodeReadings::read(&remote.script(&script(&running)).await?);
        let kubeconfig_path = machine.kubelet_kubeconfig();
        let mut paths: BTreeSet<String> = look.files.clone();
        paths.extend(MORE.iter().map(|&path| path.to_owned()));
        // The first worker is made as a control plane's kubelet is, and gets neither its pods nor the keys that they name.
        let first_worker = !plane && paths.iter().any(|path| is_of_plane(path));
        let is_for_it = |path: &String| !path.contains("/manifests/") && !path.ends_with(".key");
        if first_worker {
            paths.retain(is_for_it);
        }
        if plane {
            paths.extend(PATHS.iter().map(|&path| path.to_owned()));
            paths.extend(machine.components.iter().flat_map(list_named_files));
            paths.insert(ADMIN_KUBECONFIG.to_owned());
        }
        let mut files = fetch(&remote, &paths).await?;
        // What they name in their turn: a manifest its directories, the kubelet's settings an authority.
        let named: BTreeSet<String> = files
            .values()
            .flat_map(|file| cluster_paths(&String::from_utf8_lossy(file.bytes.expose())))
            .filter(|path| !files.contains_key(path))
            .collect();
        files.extend(fetch(&remote, &named).await?);
        if first_worker {
            // The kubelet's settings name the whole directory of pods.
            files.retain(|path, _| is_for_it(path));
        }
        // Each node has its own way in.
        let kubeconfig = files.remove(&kubeconfig_path).ok_or_else(|| {
            StepFailure::new(format!("{}: {kubeconfig_path} can't be read", remote.name))
        })?;
        let own = |path: &String| {
            !path.starts_with("/var/lib/kubelet/pki") && !path.contains("bootstrap-kubelet.conf")
        };
        let is_etcd = |path: &String| path.ends_with("/manifests/etcd.yaml");
        let etcd_pod = files.keys().any(is_etcd);
        files.retain(|path, _| own(path) && !is_etcd(path));
        Ok(Self {
            etcd_pod,
            kubeadm: files.contains_key("/var/lib/kubelet/kubeadm-flags.env"),
            kubeconfig: String::from_utf8_lossy(kubeconfig.bytes.expose()).into_owned(),
            // Those that run, in the order in which they start.
            services: (services.iter().map(|&name| name.to_owned()))
                .filter(|name| is_running(name))
                .collect(),
            programs: look.programs,
            links: look.links,
            runtime: ContainerRuntime::of_node(node),
            swaps: machine.kernel().has_swap,
            kubeconfig_path,
            files,
            who: super::node_names::of_node(node),
            remote,
        })
    }
}

/// The manifest of a static pod without which a host is no control plane.
fn is_of_plane(path: &str) -> bool {
    let name = path.rsplit_once("/manifests/").map(|(_, name)| name);
    let name = name.and_then(|name| name.split('.').next());
    name.is_some_and(|name| name == "etcd" || PLANE.contains(&name))
}

async fn fetch(
    remote: &RemoteHost,
    paths: &BTreeSet<String>,
) -> Result<BTreeMap<String, HostFile>, StepFailure> {
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    list_certs::files(remote, &paths).await
}

/// Paths in a text that belong to the cluster.
fn cluster_paths(text: &str) -> BTreeSet<String> {
    let ends = |c: char| !(c.is_ascii_alphanumeric() || "/._-@".contains(c));
    text.split(ends)
        .filter(|word| OWN.iter().any(|own| word.starts_with(own)))
        .map(|word| word.trim_end_matches(['/', '.']).to_owned())
        .filter(|word| word != KUBE_DIR)
        .collect()
}

/// Looks and changes nothing.
fn script(services: &[&ComponentState]) -> String {
    let (mut files, mut programs) = (Vec::new(), Vec::new());
    for service in services {
        files.extend(service.files.iter().map(|(path, _)| path.clone()));
        let flags = service.running_config().unwrap_or_default().flags;
        files.extend(flags.into_iter().map(|(_, value)| value));
        programs.extend(
            service
                .process
                .iter()
                .filter_map(|process| process.argv.first().cloned()),
        );
    }
    // Other values of flags may be secret.
    let [files, programs] = [files, programs].map(|paths| {
        let paths = paths.iter().filter(|path| HostPath::new(path).is_some());
        Vec::from_iter(paths.map(|path| quote(path))).join(" ")
    });
    format!(
        r#"{SHA256}
program() {{
  [ ! -L "$1" ] || {{ echo "link $1 $(readlink "$1")"; set -- "$(readlink -f "$1")"; }}
  [ ! -f "$1" ] || echo "program $1"
}}
{{
for f in {files}; do [ ! -f "$f" ] || echo "file $f"; done
for x in {programs} "$(command -v kubeadm)" /opt/cni/bin/*; do program "$x"; done
}} | sort -u | while read -r kind a b; do
  if [ "$kind" = program ]; then h=$(sha256 "$a") && echo "program $a $h"; else echo "$kind $a $b"; fi
done
for f in {MANIFESTS}/*.y*ml; do [ ! -f "$f" ] || echo "file $f"; done
[ ! -L {KUBEADM_PKI} ] || echo "link {KUBEADM_PKI} $(readlink {KUBEADM_PKI})"
exit 0"#
    )
}

#[derive(Debug, Default, PartialEq, Eq)]
struct NodeReadings {
    files: BTreeSet<String>,
    programs: BTreeSet<NodeProgram>,
    links: BTreeSet<(String, String)>,
}

impl NodeReadings {
    fn read(text: &str) -> Self {
        let mut look = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace().map(str::to_owned);
            match (words.next().as_deref(), words.next(), words.next()) {
                (Some("file"), Some(path), _) => drop(look.files.insert(path)),
                (Some("link"), Some(path), Some(to)) => drop(look.links.insert((path, to))),
                (Some("program"), Some(path), Some(sha256)) => {
                    look.programs
                        .extend(HostPath::new(&path).map(|path| NodeProgram { path, sha256 }));
                }
                _ => {}
            }
        }
        look
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_name_other_settings() {
        let manifest = "    - --client-ca-file=/etc/kubernetes/ssl/ca.crt\n  - hostPath:\n      path: /etc/nginx\n    image: a/etc/x\n  path: /etc/ssl/certs\n";
        let found: Vec<String> = cluster_paths(manifest).into_iter().collect();
        assert_eq!(found, ["/etc/kubernetes/ssl/ca.crt", "/etc/nginx"]);
    }

    #[test]
    fn pods_of_a_control_plane_are_told_from_those_of_every_node() {
        let of_plane = |name: &str| is_of_plane(&format!("/etc/kubernetes/manifests/{name}"));
        assert!(of_plane("kube-apiserver.yaml") && of_plane("etcd.yaml"));
        assert!(!of_plane("nginx-proxy.yml") && !is_of_plane("/etc/kubernetes/ssl/ca.crt"));
    }

    #[test]
    fn looks_are_read() {
        let look = NodeReadings::read(
            "file /etc/systemd/system/kubelet.service\nlink /usr/local/bin/kubelet kubernetes\n\
             program /usr/local/bin/kubernetes ab12\n",
        );
        assert_eq!(
            look.programs.iter().next().map(|p| p.sha256.as_str()),
            Some("ab12")
        );
        assert_eq!(look.links.len(), 1);
    }
}
