//! The ansible-core of this machine, where there is one: it finds Python modules that kopsrun has no native twin for, and
//! packs them with what they import, as it does for itself. It runs as a program of its own, started when the first such
//! module is met and asked in lines of JSON; nothing of it becomes a part of kopsrun.

use serde::Deserialize;
use serde_json::json;
use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const HELPER: &str = include_str!("helper.py");

/// A module that Ansible has.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct PythonModule {
    /// With its collection.
    pub name: String,
    pub path: PathBuf,
    /// A plugin that runs on the controller belongs to it.
    pub action: bool,
}

/// A module with everything that it imports, as one text of Python.
pub struct PackedModule {
    pub text: Vec<u8>,
    /// Where in the text the arguments belong: a literal of Python that is JSON.
    pub at: usize,
}

/// Ansible as it is found through the Python that runs it.
pub struct InstalledAnsible {
    python: PathBuf,
    /// Directories that hold `ansible_collections`, searched before those of Ansible's own settings.
    collections: Vec<PathBuf>,
    helper: Mutex<HelperState>,
    packed: Mutex<HashMap<PathBuf, Arc<PackedModule>>>,
}

enum HelperState {
    Unasked,
    Running(PythonHelper),
    /// Why it can't be asked.
    Absent(String),
}

struct PythonHelper {
    child: Child,
    /// Closed, which ends the program, when this is dropped.
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl InstalledAnsible {
    /// Nothing is started yet.
    pub fn new(python: PathBuf, collections: Vec<PathBuf>) -> Self {
        Self {
            python,
            collections,
            helper: Mutex::new(HelperState::Unasked),
            packed: Mutex::default(),
        }
    }

    /// The module that Ansible means by a name: `collections` are searched for a name without one, `library` are more
    /// directories of modules. The error says why Ansible can't be asked, or what it says.
    pub fn find(
        &self,
        name: &str,
        collections: &[String],
        library: &[PathBuf],
    ) -> Result<Option<PythonModule>, String> {
        #[derive(Deserialize)]
        struct FindAnswer {
            found: Option<PythonModule>,
        }
        let request = json!({ "find": name, "collections": collections, "library": library });
        let answer: FindAnswer = self.call_helper(&request)?;
        Ok(answer.found)
    }

    /// Packs a module, once. `module_utils` are more directories of what modules import.
    pub fn pack(
        &self,
        name: &str,
        path: &Path,
        module_utils: &[PathBuf],
    ) -> Result<Arc<PackedModule>, String> {
        #[derive(Deserialize)]
        struct PackAnswer {
            before: String,
            after: String,
        }
        let mut packed = lock(&self.packed);
        if let Some(known) = packed.get(path) {
            return Ok(Arc::clone(known));
        }
        let request = json!({ "pack": name, "path": path, "module_utils": module_utils });
        let PackAnswer { before, after } = self.call_helper(&request)?;
        let made = Arc::new(PackedModule {
            at: before.len(),
            text: [before, after].concat().into_bytes(),
        });
        packed.insert(path.to_owned(), Arc::clone(&made));
        Ok(made)
    }

    fn call_helper<T: for<'de> Deserialize<'de>>(
        &self,
        request: &serde_json::Value,
    ) -> Result<T, String> {
        let mut state = lock(&self.helper);
        if matches!(*state, HelperState::Unasked) {
            *state = match PythonHelper::start(&self.python, &self.collections) {
                Ok(helper) => HelperState::Running(helper),
                Err(why) => HelperState::Absent(why),
            };
        }
        let helper = match &mut *state {
            HelperState::Running(helper) => helper,
            HelperState::Absent(why) => return Err(why.clone()),
            HelperState::Unasked => unreachable!("it was just started"),
        };
        let answer = helper.send_request(request);
        if answer.is_err() {
            *state = HelperState::Absent("the Ansible helper process has exited".to_owned());
        }
        let answer = answer?;
        if let Some(error) = answer.get("error").and_then(serde_json::Value::as_str) {
            return Err(error.to_owned());
        }
        serde_json::from_value(answer)
            .map_err(|error| format!("invalid answer from the Ansible helper process: {error}"))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PythonHelper {
    fn start(python: &Path, collections: &[PathBuf]) -> Result<Self, String> {
        let settings = json!({ "collections": collections }).to_string();
        let mut child = Command::new(python)
            .args(["-c", HELPER, &settings])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| format!("{} can't be started: {error}", python.display()))?;
        let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err("the Ansible helper process has no stdin or stdout".to_owned());
        };
        let mut helper = Self {
            child,
            input: Some(input),
            output: BufReader::new(output),
        };
        let first = helper.read()?;
        match first.get("error").and_then(serde_json::Value::as_str) {
            Some(error) => Err(format!("{}: {error}", python.display())),
            None => Ok(helper),
        }
    }

    fn send_request(&mut self, request: &serde_json::Value) -> Result<serde_json::Value, String> {
        let line = format!("{request}\n");
        let input = self
            .input
            .as_mut()
            .ok_or("stdin of the Ansible helper process is closed")?;
        input
            .write_all(line.as_bytes())
            .and_then(|()| input.flush())
            .map_err(|error| format!("cannot write to the Ansible helper process: {error}"))?;
        self.read()
    }

    fn read(&mut self) -> Result<serde_json::Value, String> {
        let mut line = String::new();
        self.output
            .read_line(&mut line)
            .map_err(|error| format!("cannot read from the Ansible helper process: {error}"))?;
        serde_json::from_str(&line)
            .map_err(|error| format!("invalid answer from the Ansible helper process: {error}"))
    }
}

impl Drop for PythonHelper {
    fn drop(&mut self) {
        drop(self.input.take());
        drop(self.child.wait());
    }
}
