//! What a container runtime is made of, beside its units.

use kopsrun_cluster::kube::{Node, system_info};
use kopsrun_cluster::machine::ComponentKind;
use std::path::Path;

/// Settings may name these, but each machine has its own.
const OF_THE_MACHINE: &str = "/dev /proc /run /sys /tmp /var/run /var/log /var/lib/crio /var/lib/kubelet/pki /etc/cdi /etc/cni /etc/environment \
    /etc/fstab /etc/group /etc/hostname /etc/hosts /etc/localtime /etc/machine-id /etc/os-release /etc/passwd /etc/resolv.conf /etc/shadow /etc/ssh \
    /etc/ssl/certs/ca-certificates.crt /etc/pki/entitlement /etc/pki/tls/certs/ca-bundle.crt /etc/kubernetes/bootstrap-kubelet.conf";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContainerRuntime {
    Containerd,
    Crio,
    Docker,
}

/// Returns whether a runtime listens at this CRI endpoint by default. `/var/run` is a link to `/run`.
pub(crate) fn is_usual_socket(endpoint: &str) -> bool {
    let path = endpoint
        .trim_start_matches("unix://")
        .trim_start_matches("/var");
    [
        "/run/containerd/containerd.sock",
        "/run/crio/crio.sock",
        "/run/cri-dockerd.sock",
    ]
    .contains(&path)
}

impl ContainerRuntime {
    /// In the order in which they start.
    pub(crate) fn components(self) -> &'static [ComponentKind] {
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

    /// What it reads by default.
    pub(crate) fn settings(self) -> &'static [&'static str] {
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

    /// What it finds by its PATH, and its clients.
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

    /// As its kubelet reports it, such as `containerd://1.7.24`.
    pub(crate) fn of_node(node: &Node) -> Option<Self> {
        let version = &system_info(node)
            .take_to_confirm()?
            .container_runtime_version;
        match version.split_once("://")?.0 {
            "containerd" => Some(Self::Containerd),
            "cri-o" => Some(Self::Crio),
            "docker" => Some(Self::Docker),
            _ => None,
        }
    }
}

/// Also a directory above such a file.
pub(crate) fn belongs_to_machine(path: &str) -> bool {
    OF_THE_MACHINE
        .split(' ')
        .any(|own| Path::new(path).starts_with(own) || Path::new(own).starts_with(path))
}

/// Outside comments, in TOML, JSON, YAML or a unit.
pub(crate) fn list_words(text: &str) -> impl Iterator<Item = &str> {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let words = lines.flat_map(|line| {
        line.split(|c: char| !(c.is_ascii_alphanumeric() || "/._-@+".contains(c)))
    });
    words.map(|word| word.trim_start_matches('-').trim_end_matches('/'))
}

/// Of `conf.d/*.toml`, the directory.
pub(crate) fn list_paths(text: &str) -> impl Iterator<Item = &str> {
    list_words(text).filter(|word| {
        word.starts_with('/')
            && !word.starts_with("//")
            && !word.contains("..")
            && !belongs_to_machine(word)
    })
}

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
            Vec::from_iter(list_paths(text)),
            ["/etc/more", "/opt/prepare"]
        );
        assert_eq!(
            Vec::from_iter(list_shims(text)),
            ["containerd-shim-runsc-v1"]
        );
    }
}
