//! The one model of a machine: which components it has, what supervises them, and how they were told.
//!
//! A process is a component's because its supervisor says so, never because of its name. Everything here is a host's data.

pub mod config;
pub mod edit;
pub mod layout;
pub mod programs;
mod recognise;
mod script;
#[cfg(test)]
mod tests;

pub use config::ComponentConfig;

use crate::host_access::HostAccess;
use futures::future::try_join_all;
use host::modules::inspect::{HostInspection, InspectedProcess, InspectedUnit, LARGEST_FILE};
use kopsrun_safe_types::foreign::HostPath;
use layout::{ETCD_ENVIRONMENT_FILES, ETCD_UNIT, MANIFESTS, MANIFESTS_ASIDE, UNIT_DIRECTORY};
use serde_json::json;
use std::{fmt, io};

/// A unit names a script, that a file with variables, and one of those a configuration file.
const MOST_ROUNDS: usize = 4;
const MOST_ENTRIES: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ComponentKind {
    Etcd,
    ApiServer,
    ControllerManager,
    Scheduler,
    Kubelet,
    KubeProxy,
}

impl ComponentKind {
    pub const CONTROL_PLANE: [Self; 3] =
        [Self::ApiServer, Self::ControllerManager, Self::Scheduler];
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
        }
    }
}

/// What starts a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ComponentSupervisor {
    Unit(String),
    /// By the path of its manifest.
    StaticPod(String),
    /// This unit calls `docker run`.
    ContainerOf(String),
}

impl ComponentSupervisor {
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
    /// What its next start gets.
    pub config: ComponentConfig,
    pub process: Option<InspectedProcess>,
    /// A restart of the machine would start it.
    pub is_enabled: bool,
    /// It has a process, or its unit is starting, stopping or about to start again.
    pub is_active: bool,
    /// Who runs it.
    pub user: String,
    /// The files that start and configure it, with their texts. A later one overrides an earlier one.
    pub files: Vec<(String, String)>,
    /// The one of `files` that is a script, which its unit starts.
    pub script: Option<String>,
    /// The one of `files` that it reads itself.
    pub config_file: Option<String>,
    /// Further manifests of the same pod that the kubelet reads, such as `etcd.yaml.bak`.
    pub copies: Vec<String>,
}

impl ComponentState {
    pub fn is_pod(&self) -> bool {
        matches!(self.supervisor, ComponentSupervisor::StaticPod(_))
    }

    /// A runtime whose records aren't known leaves a pod without its process, and the process without a container.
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

    /// What its process got; None without one.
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
            return running
                .map(|process| format!("/proc/{}/root{}", process.pid, process.executable));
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
    /// Processes of system users on the host's network that are called like a component, and that no supervisor has. They are a
    /// reason for care, and nothing of them is ever run or believed.
    pub unsupervised: Vec<InspectedProcess>,
    pub has_docker: bool,
    inspection: HostInspection,
}

impl MachineModel {
    /// One round trip, and one more for each level of files that a script or `--config-file` names.
    ///
    /// # Errors
    /// The host can't be reached, or its answer is no inspection.
    pub async fn read(host_access: &dyn HostAccess) -> io::Result<Self> {
        let mut inspection = match inspect_host(host_access).await? {
            Some(inspection) => inspection,
            None => inspect_files(host_access).await?,
        };
        for _ in 0..MOST_ROUNDS {
            let (model, unread) = recognise::recognise(inspection);
            if unread.is_empty() {
                return Ok(model);
            }
            inspection = model.inspection;
            read_files(host_access, unread.into_iter().take(32), &mut inspection).await?;
        }
        Ok(recognise::recognise(inspection).0)
    }

    pub fn instances(&self, kind: ComponentKind) -> impl Iterator<Item = &ComponentState> {
        self.components.iter().filter(move |one| one.kind == kind)
    }

    pub fn has_kubelet(&self) -> bool {
        let mut units = self.inspection.units.iter();
        units.any(|unit| unit.name == "kubelet.service")
            || self.instances(ComponentKind::Kubelet).next().is_some()
    }

    /// What the kubelet's process got; without one, what it would get.
    pub fn kubelet_config(&self) -> Option<ComponentConfig> {
        let kubelets = || self.instances(ComponentKind::Kubelet);
        let running = kubelets().find_map(ComponentState::running_config);
        running.or_else(|| kubelets().next().map(|one| one.config.clone()))
    }

    /// The file by which the kubelet reaches the API server.
    pub fn kubelet_kubeconfig(&self) -> String {
        let config = self.kubelet_config().unwrap_or_default();
        let path = config
            .flag("kubeconfig")
            .and_then(|path| config.host_path(path));
        let path = path.filter(|path| HostPath::new(path).is_some());
        path.unwrap_or_else(|| layout::KUBELET_KUBECONFIG.to_owned())
    }

    /// What a stopped machine would be that had these files in place of the host's.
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

async fn inspect_host(host_access: &dyn HostAccess) -> io::Result<Option<HostInspection>> {
    let args = json!({
        "programs": ComponentKind::ALL.map(ComponentKind::program),
        "manifest_directories": [MANIFESTS, MANIFESTS_ASIDE],
        "tools": ["docker"],
    });
    let Some(mut outcome) = host_access.inspect(args).await? else {
        return Ok(None);
    };
    let Some(answer) = outcome.data.remove("inspection") else {
        let why = outcome.data.get("msg").and_then(|why| why.as_str());
        let why = why.unwrap_or("no answer");
        return Err(io::Error::other(format!(
            "its services can't be read: {why:.300}"
        )));
    };
    let found: HostInspection = serde_json::from_value(answer).map_err(io::Error::other)?;
    let counts = [
        found.units.len(),
        found.manifests.len(),
        found.processes.len(),
        found.files.len(),
    ];
    let mut texts = found.files.values().flatten();
    if counts.iter().any(|count| *count > MOST_ENTRIES)
        || texts.any(|text| text.len() > LARGEST_FILE)
    {
        return Err(io::Error::other("its list of services is too long"));
    }
    Ok(Some(found))
}

/// The etcd of an archive: in the files that it lists, or where kubespray and kubeadm have it.
async fn inspect_files(host_access: &dyn HostAccess) -> io::Result<HostInspection> {
    let usual_unit = format!("{UNIT_DIRECTORY}/{ETCD_UNIT}");
    let mut paths = host_access.list_configuration();
    if paths.is_empty() {
        paths
            .extend([MANIFESTS, MANIFESTS_ASIDE].map(|directory| format!("{directory}/etcd.yaml")));
        paths.extend(ETCD_ENVIRONMENT_FILES.map(str::to_owned));
        paths.push(usual_unit.clone());
    }
    paths.truncate(32);
    let mut found = HostInspection::default();
    read_files(host_access, paths.iter().cloned(), &mut found).await?;
    paths.retain(|path| matches!(found.files.get(path), Some(Some(_))));
    let is_manifest =
        |path: &&String| path.starts_with(MANIFESTS) || path.starts_with(MANIFESTS_ASIDE);
    found.manifests = paths.iter().filter(is_manifest).cloned().collect();
    let has_unit = paths.iter().any(|path| path.ends_with(".service"));
    let environment = paths
        .iter()
        .find(|path| ETCD_ENVIRONMENT_FILES.contains(&path.as_str()));
    // Older sets lack a unit that a package had installed. Its environment file still says who the member was.
    if let Some(file) = environment.filter(|_| !has_unit) {
        let unit = format!("[Service]\nEnvironmentFile={file}\nExecStart=/usr/local/bin/etcd\n");
        found.files.insert(usual_unit.clone(), Some(unit));
        paths.push(usual_unit);
    }
    for path in paths.iter().filter(|path| path.ends_with(".service")) {
        let name = path.rsplit('/').next().unwrap_or_default();
        let drop_ins = paths
            .iter()
            .filter(|other| other.contains(&format!("/{name}.d/")));
        found.units.push(InspectedUnit {
            name: name.to_owned(),
            paths: [path].into_iter().chain(drop_ins).cloned().collect(),
            is_enabled: true,
            ..InspectedUnit::default()
        });
    }
    Ok(found)
}

async fn read_files(
    host_access: &dyn HostAccess,
    paths: impl Iterator<Item = String>,
    into: &mut HostInspection,
) -> io::Result<()> {
    let reads = paths.map(|path| async move {
        let content = host_access.read(&path).await?;
        let bytes = content.as_ref().map(|content| content.expose());
        let bytes = bytes.filter(|bytes| bytes.len() <= LARGEST_FILE);
        let text = bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Ok::<_, io::Error>((path, text))
    });
    let reads: Vec<_> = reads.collect();
    into.files.extend(try_join_all(reads).await?);
    Ok(())
}
