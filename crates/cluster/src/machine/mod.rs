//! The model of a machine: its components, their supervisors and their configuration.
//!
//! A process is a component's because its supervisor says so, never because of its name. Everything here is a host's data.

pub mod config;
pub mod edit;
pub mod layout;
mod obstacles;
mod processes;
pub mod programs;
mod read;
mod recognise;
mod script;
#[cfg(test)]
mod tests;

pub use config::ComponentConfig;
pub use host::modules::inspect::{KernelState, ProcessSelector, ProcessSignal};
pub use obstacles::LayoutObstacle;
pub use processes::process_root;

use host::modules::inspect::{HostInspection, InspectedProcess, InspectedUnit};
use kopsrun_safe_types::foreign::HostPath;
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
    /// Only [`MachineModel::read_with_runtime`] looks for them.
    pub const RUNTIME: [Self; 4] = [
        Self::Containerd,
        Self::Crio,
        Self::Dockerd,
        Self::CriDockerd,
    ];
    /// The components of Kubernetes and etcd.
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

/// What starts a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ComponentSupervisor {
    Unit(String),
    /// A static pod, with the path of its manifest.
    StaticPod(String),
    /// This unit calls `docker run`.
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComponentState {
    pub kind: ComponentKind,
    pub supervisor: ComponentSupervisor,
    /// The configuration of the next start.
    pub config: ComponentConfig,
    pub process: Option<InspectedProcess>,
    /// A restart of the machine would start it.
    pub is_enabled: bool,
    /// It has a process, or its unit is starting, stopping or about to start again.
    pub is_active: bool,
    /// The user that it runs as.
    pub user: String,
    /// The files that start and configure it, with their texts. A later one overrides an earlier one.
    pub files: Vec<(String, String)>,
    /// The path in `files` of the script that the unit starts, if any.
    pub script: Option<String>,
    /// The path in `files` of the component's own configuration file, if any.
    pub config_file: Option<String>,
    /// Further manifests of the same pod that the kubelet reads, such as `etcd.yaml.bak`.
    pub copies: Vec<String>,
    /// A line of its unit that the model can't follow, so that `config` may be wrong.
    pub unresolved: Option<String>,
}

impl ComponentState {
    pub fn is_pod(&self) -> bool {
        matches!(self.supervisor, ComponentSupervisor::StaticPod(_))
    }

    /// It runs, or would after a restart of the machine.
    pub fn is_in_use(&self) -> bool {
        self.is_active || self.is_enabled
    }

    /// Its unit or manifest is called after its program, as kubeadm and kubespray do it.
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

    /// The file of its flag `--kubeconfig`, as the host sees it.
    pub fn kubeconfig(&self) -> Option<String> {
        let config = self.current_config();
        let path = config.host_path(config.flag("kubeconfig")?);
        path.filter(|path| HostPath::new(path).is_some())
    }

    /// Returns whether the process may be this pod's. With an unknown container runtime, pods and processes can't be matched.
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

    /// Where root on the host finds its program: for a container, inside the running one.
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

/// A host, at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineModel {
    pub components: Vec<ComponentState>,
    /// Processes that are named like a component but have no supervisor. Only those of system users on the host's network count. They are a
    /// reason for caution, and are never executed or trusted.
    pub unsupervised: Vec<InspectedProcess>,
    pub has_docker: bool,
    inspection: HostInspection,
}

impl MachineModel {
    pub fn kernel(&self) -> &KernelState {
        &self.inspection.kernel
    }

    /// The one of this kind that runs, else one that would. For etcd, see `EtcdInstances`.
    pub fn component(&self, kind: ComponentKind) -> Option<&ComponentState> {
        self.instances(kind).min_by_key(|one| {
            (
                one.process.is_none(),
                !one.is_in_use(),
                !one.is_pod(),
                !one.has_usual_name(),
            )
        })
    }

    pub fn instances(&self, kind: ComponentKind) -> impl Iterator<Item = &ComponentState> {
        self.components.iter().filter(move |one| one.kind == kind)
    }

    /// Returns the address and port at which this host reaches its own API server. A kubeconfig can't say that: it may name a load balancer.
    pub fn api_server_address(&self) -> Option<(String, u16)> {
        let api_server = self.component(ComponentKind::ApiServer)?;
        Some(api_server.current_config().listen_address())
    }

    /// Returns the kubelet's unit, even if its command isn't understood.
    pub fn kubelet_unit(&self) -> Option<&InspectedUnit> {
        let kubelet = self.component(ComponentKind::Kubelet);
        let name = kubelet.and_then(|one| one.supervisor.unit());
        let mut units = self.inspection.units.iter();
        units.find(|unit| unit.name == name.unwrap_or(layout::KUBELET_UNIT))
    }

    pub fn has_kubelet(&self) -> bool {
        self.kubelet_unit().is_some()
    }

    pub fn is_kubelet_running(&self) -> bool {
        self.kubelet_unit().is_some_and(|unit| unit.main_pid != 0)
    }

    /// The file by which the kubelet reaches the API server.
    pub fn kubelet_kubeconfig(&self) -> String {
        let path = self
            .component(ComponentKind::Kubelet)
            .and_then(ComponentState::kubeconfig);
        path.unwrap_or_else(|| layout::KUBELET_KUBECONFIG.to_owned())
    }

    /// The kubelet's `staticPodPath`, if that is not [`layout::MANIFESTS`].
    pub fn unusual_pod_path(&self) -> Option<String> {
        let kubelet = self.component(ComponentKind::Kubelet)?;
        let file = kubelet.config_file.as_ref();
        let file = file.and_then(|path| config::parse_yaml(kubelet.file(path)?));
        let command = kubelet.current_config();
        let of_file = || config::text(file.as_ref()?, "staticPodPath");
        let path = command
            .flag("pod-manifest-path")
            .or_else(of_file)?
            .trim_end_matches('/');
        (path != layout::MANIFESTS && HostPath::new(path).is_some()).then(|| path.to_owned())
    }

    /// Processes of this kind in pods of `kube-system`, by the runtime's records: of a DaemonSet, or of a manifest that is gone.
    pub fn system_pod_processes(
        &self,
        kind: ComponentKind,
    ) -> impl Iterator<Item = &InspectedProcess> {
        self.inspection.processes.iter().filter(move |process| {
            let mut known = self.instances(kind).filter_map(|one| one.process.as_ref());
            process.program == kind.program()
                && process.has_host_network
                && process.container.as_ref().is_some_and(|one| {
                    one.pod_namespace == "kube-system" && one.name == kind.program()
                })
                && known.all(|one| one.pid != process.pid)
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
        recognise::recognise(inspection).0
    }
}
