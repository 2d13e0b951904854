//! The model of a machine: its components, their supervisors and their configuration.
//!
//! A process belongs to a component because its supervisor says so, never because of its name.
//! Everything here is untrusted data from a host.

pub mod config;
pub mod edit;
pub mod layout;
mod obstacles;
mod processes;
pub mod programs;
mod read;
mod recognise;
mod redact;
mod script;
#[cfg(test)]
mod tests;

pub use config::ComponentConfig;
pub use host::modules::inspect::{KernelState, ProcessSelector, ProcessSignal};
pub use obstacles::LayoutObstacle;
pub use processes::process_root;
pub use redact::{KUBELET_KEYS, is_plain_text};

use host::modules::inspect::{HostInspection, InspectedProcess, InspectedUnit};
use kopsrun_safe_types::foreign::HostPath;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ComponentKind {
    Etcd,
    ApiServer,
    ControllerManager,
    Scheduler,
    Kubelet,
    KubeProxy,
    Containerd,
    Crio,
    Dockerd,
    CriDockerd,
}

impl ComponentKind {
    pub const CONTROL_PLANE: [Self; 3] =
        [Self::ApiServer, Self::ControllerManager, Self::Scheduler];
    /// The container runtime's components. Only [`MachineModel::read_with_runtime`] looks for them.
    pub const RUNTIME: [Self; 4] = [
        Self::Containerd,
        Self::Crio,
        Self::Dockerd,
        Self::CriDockerd,
    ];
    /// The components of Kubernetes and etcd. It doesn't include those in [`Self::RUNTIME`].
    pub const ALL: [Self; 6] = [
        Self::Etcd,
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Kubelet,
        Self::KubeProxy,
    ];

    pub fn program(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Kubelet => "kubelet",
            Self::KubeProxy => "kube-proxy",
            Self::Containerd => "containerd",
            Self::Crio => "crio",
            Self::Dockerd => "dockerd",
            Self::CriDockerd => "cri-dockerd",
        }
    }
}

/// The systemd unit or static pod that starts a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ComponentSupervisor {
    Unit(String),
    /// A static pod, with the path of its manifest.
    StaticPod(String),
    /// A Docker container, with the name of the unit that calls `docker run`.
    ContainerOf(String),
}

impl ComponentSupervisor {
    /// Returns the file name of the unit or manifest.
    pub fn file_name(&self) -> &str {
        match self {
            Self::StaticPod(path) => path.rsplit('/').next().unwrap_or(path),
            Self::Unit(unit) | Self::ContainerOf(unit) => unit,
        }
    }

    pub fn unit(&self) -> Option<&str> {
        match self {
            Self::Unit(unit) | Self::ContainerOf(unit) => Some(unit),
            Self::StaticPod(_) => None,
        }
    }
}

impl fmt::Display for ComponentSupervisor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unit(unit) => write!(f, "the unit {unit}"),
            Self::StaticPod(manifest) => write!(f, "the static pod {manifest}"),
            Self::ContainerOf(unit) => write!(f, "a Docker container of {unit}"),
        }
    }
}

/// One component on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentState {
    pub kind: ComponentKind,
    pub supervisor: ComponentSupervisor,
    /// The configuration of the next start.
    pub config: ComponentConfig,
    pub process: Option<InspectedProcess>,
    /// True if a reboot of the machine would start the component.
    pub is_enabled: bool,
    /// True if the component has a process, or its unit is starting, stopping or about to restart.
    pub is_active: bool,
    /// The user that the component runs as.
    pub user: String,
    /// The paths and texts of the files that start and configure the component. A later file
    /// overrides an earlier one.
    pub files: Vec<(String, String)>,
    /// The path in `files` of the script that the unit starts, if any.
    pub script: Option<String>,
    /// The path in `files` of the component's own configuration file, if any.
    pub config_file: Option<String>,
    /// Further manifests of the same pod that the kubelet reads, such as `etcd.yaml.bak`.
    pub copies: Vec<String>,
    /// A line of the unit that the model can't follow, so that `config` may be wrong.
    pub unresolved: Option<String>,
}

impl ComponentState {
    pub fn is_pod(&self) -> bool {
        matches!(self.supervisor, ComponentSupervisor::StaticPod(_))
    }

    /// Returns true if the component runs, or would run after a reboot.
    pub fn is_in_use(&self) -> bool {
        self.is_active || self.is_enabled
    }

    /// Returns true if the unit or manifest is named after the program, as with kubeadm and
    /// kubespray.
    pub fn has_usual_name(&self) -> bool {
        self.supervisor.file_name() == self.usual_name()
    }

    fn usual_name(&self) -> String {
        let extension = if self.is_pod() { "yaml" } else { "service" };
        format!("{}.{extension}", self.kind.program())
    }

    /// Returns the configuration of the running process, or else that of the next start.
    pub fn current_config(&self) -> ComponentConfig {
        self.running_config().unwrap_or_else(|| self.config.clone())
    }

    /// Returns the host's path of the file that the flag `--kubeconfig` names, or `None` if there
    /// is no such flag or no valid path.
    pub fn kubeconfig(&self) -> Option<String> {
        let config = self.current_config();
        let path = config.host_path(config.flag("kubeconfig")?);
        path.filter(|path| HostPath::new(path).is_some())
    }

    /// Returns true if this is a static pod without a known process, and `unsupervised` may be that
    /// process. With an unknown container runtime, only the program's name links the two.
    pub fn may_own(&self, unsupervised: &InspectedProcess) -> bool {
        self.is_pod()
            && self.process.is_none()
            && unsupervised.container.is_none()
            && unsupervised.program == self.kind.program()
    }

    pub fn file(&self, path: &str) -> Option<&str> {
        let found = self.files.iter().find(|(known, _)| known == path);
        found.map(|(_, text)| text.as_str())
    }

    /// Returns the configuration of the running process, if there is one.
    pub fn running_config(&self) -> Option<ComponentConfig> {
        let process = self
            .process
            .as_ref()
            .filter(|process| !process.argv.is_empty())?;
        Some(ComponentConfig {
            flags: config::parse_flags(&process.argv),
            environment: process.environment.clone(),
            directory: process.directory.clone(),
            ..self.config.clone()
        })
    }

    /// Returns the path at which root on the host finds the component's program, if it is known.
    /// For a container, the path leads into the running container.
    pub fn program_on_host(&self) -> Option<String> {
        let running = self
            .process
            .as_ref()
            .filter(|process| process.executable.starts_with('/'));
        if self.config.image.is_some() {
            return running.map(|process| process_root(process.pid) + &process.executable);
        }
        let configured = self
            .config
            .program
            .clone()
            .filter(|path| path.starts_with('/'));
        configured.or(running.map(|process| process.executable.clone()))
    }
}

/// The components of a host at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineModel {
    pub components: Vec<ComponentState>,
    /// Processes that are named like a component but have no supervisor. Only those of system users on the host's network count. They are a
    /// reason for caution, and are never executed or trusted.
    pub unsupervised: Vec<InspectedProcess>,
    pub has_docker: bool,
    #[serde(default)]
    pub has_openssl: bool,
    inspection: HostInspection,
}

impl MachineModel {
    pub fn kernel(&self) -> &KernelState {
        &self.inspection.kernel
    }

    /// Returns the component of this kind that runs, or else one that would run. For etcd, see
    /// `EtcdInstances`.
    pub fn component(&self, kind: ComponentKind) -> Option<&ComponentState> {
        self.instances(kind).min_by_key(|state| {
            (
                state.process.is_none(),
                !state.is_in_use(),
                !state.is_pod(),
                !state.has_usual_name(),
            )
        })
    }

    pub fn instances(&self, kind: ComponentKind) -> impl Iterator<Item = &ComponentState> {
        self.components
            .iter()
            .filter(move |state| state.kind == kind)
    }

    /// Returns the address and port at which this host reaches its own API server. A kubeconfig can't say that: it may name a load balancer.
    pub fn api_server_address(&self) -> Option<(String, u16)> {
        let api_server = self.component(ComponentKind::ApiServer)?;
        Some(api_server.current_config().listen_address())
    }

    /// Returns the kubelet's unit, even if its command isn't understood.
    pub fn kubelet_unit(&self) -> Option<&InspectedUnit> {
        let kubelet = self.component(ComponentKind::Kubelet);
        let name = kubelet.and_then(|state| state.supervisor.unit());
        let mut units = self.inspection.units.iter();
        units.find(|unit| unit.name == name.unwrap_or(layout::KUBELET_UNIT))
    }

    pub fn has_kubelet(&self) -> bool {
        self.kubelet_unit().is_some()
    }

    pub fn is_kubelet_running(&self) -> bool {
        self.kubelet_unit().is_some_and(|unit| unit.main_pid != 0)
    }

    /// Returns the path of the kubeconfig with which the kubelet reaches the API server.
    pub fn kubelet_kubeconfig(&self) -> String {
        let path = self
            .component(ComponentKind::Kubelet)
            .and_then(ComponentState::kubeconfig);
        path.unwrap_or_else(|| layout::KUBELET_KUBECONFIG.to_owned())
    }

    /// Returns the kubelet's `staticPodPath`, or `None` if it is the usual [`layout::MANIFESTS`],
    /// or is unset or invalid.
    pub fn unusual_pod_path(&self) -> Option<String> {
        let kubelet = self.component(ComponentKind::Kubelet)?;
        let file = kubelet.config_file.as_ref();
        let file = file.and_then(|path| config::parse_yaml(kubelet.file(path)?));
        let current = kubelet.current_config();
        let path_in_file = || config::text(file.as_ref()?, "staticPodPath");
        let path = current
            .flag("pod-manifest-path")
            .or_else(path_in_file)?
            .trim_end_matches('/');
        (path != layout::MANIFESTS && HostPath::new(path).is_some()).then(|| path.to_owned())
    }

    /// Returns the processes of this kind that the container runtime places in pods of
    /// `kube-system`, and that belong to no component. They are from a DaemonSet, or from a
    /// manifest that is gone.
    pub fn system_pod_processes(
        &self,
        kind: ComponentKind,
    ) -> impl Iterator<Item = &InspectedProcess> {
        self.inspection.processes.iter().filter(move |process| {
            let mut known = self
                .instances(kind)
                .filter_map(|state| state.process.as_ref());
            process.program == kind.program()
                && process.has_host_network
                && process.container.as_ref().is_some_and(|container| {
                    container.pod_namespace == "kube-system" && container.name == kind.program()
                })
                && known.all(|other| other.pid != process.pid)
        })
    }

    /// Returns the model that this machine would have if it were stopped and had these files.
    pub fn with_files(&self, files: &[(String, String)]) -> Self {
        let mut inspection = self.inspection.clone();
        inspection.processes.clear();
        let files = files
            .iter()
            .map(|(path, text)| (path.clone(), Some(text.clone())));
        inspection.files.extend(files);
        // The second result lists the files that the inspection lacks. None is read here.
        recognise::recognise(inspection).0
    }
}
