//! `_inspect`: what runs some programs on this host, and how they were told. It knows nothing of etcd or Kubernetes, and starts none
//! of the programs that it finds.

mod containers;
mod kernel;
mod processes;
mod select;
mod units;

pub use kernel::KernelState;
pub use select::{ProcessSelector, ProcessSignal, ProcessesArgs, SelectedProcess};

use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

/// In bytes. Units, scripts and manifests are far smaller.
pub const LARGEST_FILE: usize = 256 << 10;

/// The answer of the module, under the key `inspection`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostInspection {
    pub units: Vec<InspectedUnit>,
    /// Paths of the files in the manifest directories that mention one of the programs.
    pub manifests: Vec<String>,
    /// By name alone, which anybody can choose. Only `unit` and `container` say whose they are.
    pub processes: Vec<InspectedProcess>,
    /// Texts by path: units, drop-ins, environment files, scripts, manifests. None: it is missing, or no small text.
    pub files: BTreeMap<String, Option<String>>,
    /// Which of the `tools` are installed.
    pub tools: Vec<String>,
    pub kernel: KernelState,
}

/// A service that systemd has a file for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectedUnit {
    pub name: String,
    /// The unit file, then its drop-ins in systemd's order.
    pub paths: Vec<String>,
    pub is_enabled: bool,
    /// It runs, is starting or stopping, or systemd is about to start it again.
    pub is_active: bool,
    pub main_pid: u32,
    /// How often systemd has restarted it by itself. `None` before systemd 235.
    pub restarts: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectedProcess {
    /// The one of `programs` that it is called after.
    pub program: String,
    pub pid: u32,
    pub uid: u32,
    /// Its executable and its working directory, as the process sees them.
    pub executable: String,
    pub directory: String,
    pub argv: Vec<String>,
    /// Only variables that begin with the program's name in capitals.
    pub environment: BTreeMap<String, String>,
    /// Seconds since 1970.
    pub started: i64,
    pub has_host_network: bool,
    /// The one of `units` whose main process it is or descends from.
    pub unit: Option<String>,
    pub container: Option<InspectedContainer>,
    /// How often its unit or its container in a pod was restarted. `None` if that is unknown, or if
    /// a wrapper has started the process, which may restart it without a count.
    pub restarts: Option<u32>,
}

/// What the runtime has recorded of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectedContainer {
    /// In its pod, or in Docker.
    pub name: String,
    /// Empty outside a pod.
    pub pod_name: String,
    pub pod_namespace: String,
    pub pod_uid: String,
}

#[derive(Deserialize)]
pub struct InspectArgs {
    programs: Vec<String>,
    manifest_directories: Vec<String>,
    tools: Vec<String>,
}

impl Module for InspectArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_inspect",
        "Reads the units, manifests and processes of some programs. Returns `inspection`.",
        &[
            ArgSpec::new(
                "programs",
                ArgKind::List,
                "Names of the programs. Without any, only the kernel is read.",
            )
            .required(),
            ArgSpec::new(
                "manifest_directories",
                ArgKind::List,
                "Directories with pod manifests.",
            )
            .required(),
            ArgSpec::new("tools", ArgKind::List, "Programs to look for in PATH.").required(),
        ],
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let mut found = if self.programs.is_empty() {
            HostInspection::default()
        } else {
            self.inspect_programs(cx)?
        };
        found.kernel = KernelState::read_local();
        let found = serde_json::to_value(found).map_err(|e| ModuleFailure::new(e.to_string()))?;
        Ok(ModuleOutcome::ok().with("inspection", found))
    }
}

impl InspectArgs {
    fn inspect_programs(mut self, cx: &ModuleContext) -> Result<HostInspection, ModuleFailure> {
        self.tools.retain(|tool| cx.find_program(tool).is_some());
        let mut found = HostInspection {
            units: units::list_units(cx, &self.programs)?,
            tools: self.tools,
            ..HostInspection::default()
        };
        for unit in &found.units {
            units::read_unit_files(unit, &mut found.files);
        }
        for path in self.manifest_directories.iter().flat_map(list_directory) {
            let mentions = |text: &String| self.programs.iter().any(|name| text.contains(name));
            // A kubelet reads every file but the hidden ones, whatever its extension.
            if !file_name(&path).starts_with('.')
                && let Some(text) = read_text(&path).filter(mentions)
            {
                let path = path.to_string_lossy().into_owned();
                found.manifests.push(path.clone());
                found.files.insert(path, Some(text));
            }
        }
        let proc = Path::new("/proc");
        let mut containers = containers::ContainerIndex::new(cx);
        for (mut process, ancestors) in processes::list_processes(proc, &self.programs) {
            process.container = containers.find_container(&ancestors);
            let mut units = found.units.iter();
            let unit = units.find(|unit| ancestors.contains(&unit.main_pid));
            process.unit = unit.map(|unit| unit.name.clone());
            process.restarts = match unit {
                Some(unit) => unit.restarts.filter(|_| unit.main_pid == process.pid),
                None => containers.count_restarts(process.pid),
            };
            // It spares the controller a round trip. Nothing is read on the word of a process without a unit.
            if let Some(path) = unit.and(find_config_file(&process.argv)) {
                found.files.insert(path.to_owned(), read_text(path));
            }
            found.processes.push(process);
        }
        Ok(found)
    }
}

fn find_config_file(argv: &[String]) -> Option<&str> {
    let mut words = argv.iter().flat_map(|word| word.splitn(2, '='));
    words.find(|word| matches!(*word, "--config" | "--config-file"))?;
    words.next().filter(|path| path.starts_with('/'))
}

/// Sorted. Empty where it can't be read.
fn list_directory(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

fn file_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}

fn read_text(path: impl AsRef<Path>) -> Option<String> {
    let is_small = |meta: &fs::Metadata| meta.is_file() && meta.len() <= LARGEST_FILE as u64;
    fs::metadata(&path).ok().filter(is_small)?;
    let mut bytes = Vec::new();
    let mut file = File::open(path).ok()?.take(LARGEST_FILE as u64);
    file.read_to_end(&mut bytes).ok()?;
    (!bytes.contains(&0)).then(|| String::from_utf8_lossy(&bytes).into_owned())
}
