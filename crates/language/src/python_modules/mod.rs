//! The ansible-core of this machine, where there is one: it finds Python modules that kopsrun has no native twin for, packs
//! them with what they import, and runs plugins ([`crate::python_plugins`]). It runs as a program of its own, started when
//! it is first needed and asked in lines of JSON; nothing of it becomes a part of kopsrun.

mod process;

pub use process::{OutputStream, PrintText, PythonCall, PythonError, PythonMessage};

use crate::python_plugins::{PluginDirs, PluginKind};
use process::PythonProcess;
pub(crate) use process::lock;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

/// A module that Ansible has.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct PythonModule {
    /// With its collection.
    pub name: String,
    pub path: PathBuf,
    /// A plugin that runs on the controller belongs to it, or is all that there is.
    pub action: bool,
}

/// A module with everything that it imports, as one text of Python.
pub struct PackedModule {
    pub text: Vec<u8>,
    /// Where in the text the arguments belong: a literal of Python that is JSON.
    pub at: usize,
}

/// How ansible-core is started. It reads ansible.cfg and the environment itself.
pub struct PythonSettings {
    pub python: PathBuf,
    /// Directories that hold `ansible_collections`, searched before those of Ansible's own settings.
    pub collections: Vec<PathBuf>,
    /// The directories of plugins that settings name.
    pub plugin_paths: Vec<(PluginKind, PathBuf)>,
    /// The files may be anybody's: they are found, but none of their code runs.
    pub only_reads: bool,
    pub verbosity: u8,
    pub print: PrintText,
}

/// Ansible as it is found through the Python that runs it.
pub struct InstalledAnsible {
    pub(crate) settings: PythonSettings,
    /// Where its plugins are.
    pub plugins: PluginDirs,
    /// The error says why it can't be asked.
    process: OnceLock<Result<Arc<PythonProcess>, String>>,
    /// In place of kopsrun's own.
    environment: OnceLock<BTreeMap<String, String>>,
    packed: Mutex<HashMap<PathBuf, Arc<PackedModule>>>,
}

impl InstalledAnsible {
    /// Nothing is started yet.
    pub fn new(settings: PythonSettings) -> Self {
        Self {
            plugins: PluginDirs::new(&settings.plugin_paths),
            settings,
            process: OnceLock::new(),
            environment: OnceLock::new(),
            packed: Mutex::default(),
        }
    }

    /// Python will start with these variables only. The first call counts.
    pub fn set_environment(&self, environment: BTreeMap<String, String>) {
        self.environment.get_or_init(|| environment);
    }

    /// The module that Ansible means by a name: `collections` are searched for a name without one, `library` are more
    /// directories of modules. The error says why Ansible can't be asked, or what it says.
    pub fn find(
        &self,
        name: &str,
        collections: &[String],
        library: &[PathBuf],
    ) -> Result<Option<PythonModule>, String> {
        let request = json!({ "name": name, "collections": collections, "library": library });
        self.call("modules.find", request)
    }

    /// Packs a module, once. `module_utils` are more directories of what modules import.
    pub fn pack(
        &self,
        name: &str,
        path: &Path,
        module_utils: &[PathBuf],
    ) -> Result<Arc<PackedModule>, String> {
        let mut packed = lock(&self.packed);
        if let Some(known) = packed.get(path) {
            return Ok(Arc::clone(known));
        }
        let request = json!({ "name": name, "path": path, "module_utils": module_utils });
        let [before, after]: [String; 2] = self.call("modules.pack", request)?;
        let made = Arc::new(PackedModule {
            at: before.len(),
            text: [before, after].concat().into_bytes(),
        });
        packed.insert(path.to_owned(), Arc::clone(&made));
        Ok(made)
    }

    /// Calls a function that asks no questions.
    pub fn call<T: DeserializeOwned>(&self, function: &str, request: Json) -> Result<T, String> {
        let call = self.begin(function, request);
        let answer = call.and_then(|call| call.finish(|_| Json::Null));
        serde_json::from_value(answer.map_err(|error| error.message)?)
            .map_err(|error| format!("invalid answer from ansible-core: {error}"))
    }

    /// Begins a call of `file.function`.
    pub fn begin(&self, function: &str, mut request: Json) -> Result<PythonCall, PythonError> {
        let process = self.process.get_or_init(|| self.start());
        request["call"] = function.into();
        request["dirs"] = self.plugins.to_json();
        process.as_ref().map_err(PythonError::new)?.begin(request)
    }

    fn start(&self) -> Result<Arc<PythonProcess>, String> {
        let settings = &self.settings;
        let start = json!({
            "sources": {
                "kopsrun_server": include_str!("server.py"),
                "kopsrun_modules": include_str!("modules.py"),
                "kopsrun_actions": include_str!("../python_plugins/actions.py"),
                "kopsrun_callbacks": include_str!("../python_plugins/callbacks.py"),
                "kopsrun_inventory": include_str!("../python_plugins/inventory.py"),
                "kopsrun_tasks": include_str!("../python_plugins/tasks.py"),
                "kopsrun_templates": include_str!("../python_plugins/templates.py"),
                "kopsrun_values": include_str!("../python_plugins/values.py"),
            },
            "settings": {
                "collections": path_texts(&settings.collections),
                "only_reads": settings.only_reads,
                "verbosity": settings.verbosity,
            },
        });
        let (environment, print) = (self.environment.get(), Arc::clone(&settings.print));
        PythonProcess::start(&settings.python, environment, &start, print).map(Arc::new)
    }
}

/// Paths for Ansible, which takes no relative ones.
pub(crate) fn path_texts<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Vec<String> {
    let text = |path: &PathBuf| {
        let whole = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        whole.to_string_lossy().into_owned()
    };
    paths.into_iter().map(text).collect()
}
