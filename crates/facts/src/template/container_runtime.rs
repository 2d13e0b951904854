//! The components, configuration files and programs of each container runtime.

use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{Node, kubelet_version, system_info};
use kopsrun_cluster::machine::ComponentKind;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The annotation in which kubeadm records the socket of a node's container runtime.
pub const SOCKET_ANNOTATION: &str = "kubeadm.alpha.kubernetes.io/cri-socket";

/// Paths that belong to one machine and are never copied, even if a configuration file names them.
const OF_THE_MACHINE: &str = "/dev /proc /run /sys /tmp /var/run /var/log /var/lib/crio /var/lib/kubelet/pki /etc/cdi /etc/cni /etc/environment \
    /etc/fstab /etc/group /etc/hostname /etc/hosts /etc/localtime /etc/machine-id /etc/os-release /etc/passwd /etc/resolv.conf /etc/shadow /etc/ssh \
    /etc/ssl/certs/ca-certificates.crt /etc/pki/entitlement /etc/pki/tls/certs/ca-bundle.crt /etc/kubernetes/bootstrap-kubelet.conf";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerRuntime {
    Containerd,
    Crio,
    Docker,
}

/// Returns whether a runtime listens at this CRI endpoint by default. `/var/run` is a link to `/run`.
pub fn is_usual_socket(endpoint: &str) -> bool {
    let path = endpoint
        .trim_start_matches("unix://")
        .trim_start_matches("/var");
    [
        "/run/containerd/containerd.sock",
        "/run/crio/crio.sock",
        "/run/cri-dockerd.sock",
        "/run/dockershim.sock",
    ]
    .contains(&path)
}

impl ContainerRuntime {
    /// Returns the components of the runtime, in the order in which they start.
    pub fn components(self) -> &'static [ComponentKind] {
        match self {
            Self::Containerd => &[ComponentKind::Containerd],
            Self::Crio => &[ComponentKind::Crio],
            Self::Docker => &[
                ComponentKind::Containerd,
                ComponentKind::Dockerd,
                ComponentKind::CriDockerd,
            ],
        }
    }

    /// Returns the configuration files and directories that the runtime reads by default.
    pub fn settings(self) -> &'static [&'static str] {
        match self {
            Self::Containerd => &[
                "/etc/containerd/config.toml",
                "/etc/containerd/certs.d",
                "/etc/containerd/conf.d",
                "/etc/nerdctl",
                "/etc/nvidia-container-runtime",
            ],
            Self::Crio => &["/etc/crio", "/etc/containers"],
            Self::Docker => &[
                "/etc/containerd/config.toml",
                "/etc/docker/daemon.json",
                "/etc/docker/certs.d",
            ],
        }
    }

    /// Returns the programs that the runtime looks up in `PATH`, and its command-line clients.
    pub(crate) fn commands(self) -> &'static [&'static str] {
        match self {
            Self::Containerd => &["containerd-shim-runc-v2", "runc", "runsc", "ctr", "nerdctl"],
            Self::Crio => &["conmon", "crun", "runc", "pinns"],
            Self::Docker => &[
                "containerd-shim-runc-v2",
                "runc",
                "docker",
                "docker-init",
                "docker-proxy",
            ],
        }
    }

    /// Returns the runtime that the node's kubelet reports, as in `containerd://1.7.24`, or `None`
    /// if it reports none or an unknown one.
    pub fn of_node(node: &Node) -> Option<Self> {
        let version = &system_info(node)
            .use_with_cross_check()?
            .container_runtime_version;
        match version.split_once("://")?.0 {
            "containerd" => Some(Self::Containerd),
            "cri-o" => Some(Self::Crio),
            "docker" => Some(Self::Docker),
            _ => None,
        }
    }
}

/// Returns true if the node's kubelet talks to Docker itself, which it can before 1.24. `has_flag`
/// says whether the kubelet has the flag of that name.
pub fn uses_dockershim(node: &Node, has_flag: impl Fn(&str) -> bool) -> bool {
    let version = ReleaseVersion::parse(kubelet_version(node).use_with_cross_check());
    ContainerRuntime::of_node(node) == Some(ContainerRuntime::Docker)
        && version.is_some_and(|version| version.minor < 24)
        && !has_flag("container-runtime-endpoint")
}

/// Returns true if `path` is one of [`OF_THE_MACHINE`], is inside one, or is a parent of one.
pub fn belongs_to_machine(path: &str) -> bool {
    OF_THE_MACHINE
        .split(' ')
        .any(|own| Path::new(path).starts_with(own) || Path::new(own).starts_with(path))
}

/// Returns the words of a TOML, JSON, YAML or systemd unit file. Comment lines are skipped.
pub(crate) fn list_words(text: &str) -> impl Iterator<Item = &str> {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let words = lines.flat_map(|line| {
        line.split(|c: char| !(c.is_ascii_alphanumeric() || "/._-@+".contains(c)))
    });
    words.map(|word| word.trim_start_matches('-').trim_end_matches('/'))
}

/// Returns the absolute paths in `text` that don't belong to the machine. A glob such as
/// `/etc/conf.d/*.toml` yields its directory.
pub fn list_paths(text: &str) -> impl Iterator<Item = &str> {
    list_words(text).filter(|word| {
        word.starts_with('/')
            && !word.starts_with("//")
            && !word.contains("..")
            && !belongs_to_machine(word)
    })
}

/// Returns the shim program of each `runtime_type` in containerd's configuration. For example,
/// containerd starts `containerd-shim-runsc-v1` for the type `io.containerd.runsc.v1`.
pub(crate) fn list_shims(text: &str) -> impl Iterator<Item = String> {
    let types = text
        .lines()
        .filter(|line| line.contains("runtime_type"))
        .flat_map(list_words);
    types.filter_map(|word| {
        Some(format!(
            "containerd-shim-{}",
            word.strip_prefix("io.containerd.")?.replace('.', "-")
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_name_files_and_shims() {
        let text = "imports = ['/etc/more/*.toml']\n# old = '/etc/old'\nserver = \"https://host/v2\"\nstate = '/run/containerd'
{\"source\": \"/etc/resolv.conf\", \"all\": \"/etc\"}\nruntime_type = 'io.containerd.runsc.v1'\nExecStartPre=-/opt/prepare";
        assert_eq!(
            list_paths(text).collect::<Vec<_>>(),
            ["/etc/more", "/opt/prepare"]
        );
        assert_eq!(
            list_shims(text).collect::<Vec<_>>(),
            ["containerd-shim-runsc-v1"]
        );
    }
}
