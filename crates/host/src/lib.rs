//! Modules that change one host, and the frames in which they are called.
//!
//! The same code runs in three places: in the static agent on a host, in a child of the controller for
//! `connection: local`, and (argument checks only) in the controller itself. It is synchronous and makes no glibc
//! name-service call, because in a static program those crash.
//!
//! ```
//! // The controller checks a task's arguments before it connects to any host.
//! let file = host::spec("ansible.builtin.file").expect("a built-in module");
//! let arguments = serde_json::from_str(r#"{"path": "/etc/motd", "state": "absent"}"#)?;
//! assert!(host::validate(file, &arguments).is_ok());
//! let misspelt = serde_json::from_str(r#"{"path": "/etc/motd", "stat": "absent"}"#)?;
//! assert!(host::validate(file, &misspelt).is_err());
//! # Ok::<(), serde_json::Error>(())
//! ```

pub mod clock;
pub mod compression;
mod context;
pub mod encoding;
mod failure;
pub mod files;
pub mod globs;
pub mod modules;
mod os_error;
pub mod platform;
mod privilege_escalation;
mod process;
pub mod regex;
mod serve;
mod spec;
pub mod suggestions;
pub mod users;
pub mod wire;
pub mod words;

pub use context::ModuleContext;
pub use failure::{ANSIBLE_WORDS, ModuleFailure};
pub use modules::Module;
pub use platform::{avoid_huge_pages, keep_memory_private};
pub use process::{HostProcess, ProcessOutput};
pub use serve::{FIRST, MAX_TASKS, serve, serve_as};
pub use spec::{normalise, parse_boolean, spec, specs, validate};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The key of `{BIG_INTEGER: "digits"}`, which stands in a result for an integer beyond 64 bits. `serde_json` would round
/// such a number, or refuse it.
pub const BIG_INTEGER: &str = "__kopsrun_int";

/// One call of a module, with every template already rendered by the controller.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ModuleTask {
    /// Short name of the module (`copy`, never `ansible.builtin.copy`).
    pub module: String,
    pub args: Map<String, Value>,
    /// Report what would change and change nothing.
    #[serde(default)]
    pub check: bool,
    /// Return a diff of what changes.
    #[serde(default)]
    pub diff: bool,
    /// Added to the environment of every process that the module starts.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// PATH also gets the directories of system programs, which sudo's `secure_path` may lack.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub system_path: bool,
    /// Run in the child agent of this user instead of the login user's.
    #[serde(default, rename = "become")]
    pub escalate: Option<BecomeUser>,
    /// Content that the agent asks for by name when it turns out to need it.
    #[serde(default)]
    pub blobs: Vec<BlobRef>,
    /// Tasks with the same number run one after the other, in the order in which they came: so they can be sent before
    /// the answer of the one before them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<u64>,
    /// Everybody on the host may see the arguments. Only the controller asks: it may put them on a command line.
    #[serde(skip)]
    pub open: bool,
}

/// Whose child agent runs the task, and how that child is started.
#[derive(Clone, Serialize, Deserialize, PartialEq, Eq, Hash)]
pub struct BecomeUser {
    pub user: String,
    /// `sudo` or `su`.
    pub method: String,
    #[serde(default)]
    pub password: Option<String>,
    /// The program in the place of sudo or su, by name or path.
    #[serde(default)]
    pub exe: Option<String>,
    /// Its flags in the place of the usual ones (`-H -S -n` of sudo), as a shell takes them apart.
    #[serde(default)]
    pub flags: Option<String>,
}

impl std::fmt::Debug for BecomeUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Become({} by {})", self.user, self.method)
    }
}

/// Content that travels only when the host doesn't have it yet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct BlobRef {
    /// What the module calls it (`content` for `copy` and `template`).
    pub name: String,
    /// Hexadecimal SHA-1, as Ansible's `checksum`.
    pub sha1: String,
    pub size: u64,
    /// The content itself in Base64, where asking for it would cost more than sending it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inline: Option<String>,
}

/// What a module says of one call; becomes the dictionary that `register` sees.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq)]
pub struct ModuleOutcome {
    pub changed: bool,
    #[serde(default)]
    pub failed: bool,
    #[serde(default)]
    pub skipped: bool,
    /// How long the module ran, in microseconds, as its agent measured; 0 where none did.
    #[serde(rename = "kopsrun_micros", default, skip_serializing_if = "is_zero")]
    pub micros: u64,
    /// Everything else of the result, under the names that the Ansible module uses (`msg`, `rc`, `stdout`, `diff`…).
    #[serde(flatten)]
    pub data: Map<String, Value>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl ModuleOutcome {
    /// Nothing had to change.
    pub fn ok() -> Self {
        Self::default()
    }

    /// `changed` as told, nothing else yet.
    pub fn changed(changed: bool) -> Self {
        Self {
            changed,
            ..Self::default()
        }
    }

    /// Adds one key of the result, under Ansible's name for it.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.data.insert(key.to_owned(), value.into());
        self
    }

    /// Adds `msg`.
    #[must_use]
    pub fn msg(self, text: impl Into<String>) -> Self {
        self.with("msg", text.into())
    }

    /// Adds `diff` as Ansible's callbacks draw it: two texts and what they are.
    #[must_use]
    pub fn diff(self, header: &str, before: &str, after: &str) -> Self {
        let diff = serde_json::json!({
            "before_header": header, "after_header": header, "before": before, "after": after,
        });
        self.with("diff", diff)
    }

    /// Adds `stdout_lines` and `stderr_lines`, which Ansible derives from `stdout` and `stderr`. The runner calls
    /// this on what it receives, so that the lines don't travel twice. More than [`wire::MAX_VALUES`] lines are a failure.
    pub fn add_lines(&mut self) {
        for (text, lines) in [("stdout", "stdout_lines"), ("stderr", "stderr_lines")] {
            if let Some(Value::String(all)) = self.data.get(text)
                && !self.data.contains_key(lines)
            {
                if all.lines().nth(wire::MAX_VALUES).is_some() {
                    let limit = wire::MAX_VALUES;
                    let message = format!("{text} has more than {limit} lines: write it to a file");
                    self.failed = true;
                    self.data.insert("msg".to_owned(), message.into());
                    self.data.insert(text.to_owned(), "".into());
                    continue;
                }
                let split: Vec<Value> = all.lines().map(Value::from).collect();
                self.data.insert(lines.to_owned(), Value::Array(split));
            }
        }
    }
}

/// The type of an argument, as in Ansible's argument specifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArgKind {
    Str,
    /// A string that names a file on the host: `~` and variables are expanded.
    Path,
    Bool,
    Int,
    Float,
    List,
    Dict,
    Raw,
    /// A file mode: octal text, a number, or symbolic (`u+x`).
    Mode,
}

/// One argument that a module takes.
#[derive(Debug, Clone, Copy)]
pub struct ArgSpec {
    pub name: &'static str,
    pub aliases: &'static [&'static str],
    pub kind: ArgKind,
    /// The type of each element of a `List`.
    pub elements: ArgKind,
    pub required: bool,
    pub default: Option<&'static str>,
    pub choices: &'static [&'static str],
    pub doc: &'static str,
}

/// What must hold between several arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArgRule {
    /// At least one of these.
    OneOf(&'static [&'static str]),
    /// At most one of these.
    Exclusive(&'static [&'static str]),
    /// All of these or none.
    Together(&'static [&'static str]),
    /// When the first argument has this value, all of these.
    If(&'static str, &'static str, &'static [&'static str]),
}

/// What the controller knows of a module without running it.
#[derive(Debug, Clone, Copy)]
pub struct ModuleSpec {
    pub name: &'static str,
    pub aliases: &'static [&'static str],
    pub args: &'static [ArgSpec],
    /// Takes a free-form command line (`command: uptime`), passed as the argument `_raw_params`.
    pub free_form: bool,
    pub rules: &'static [ArgRule],
    pub check_mode: bool,
    /// Arguments of Ansible's module that mean nothing here, and why. Empty without the feature `docs`.
    pub left_out: &'static [(&'static str, &'static str)],
    /// Of the result, what isn't in every one.
    pub returns: &'static [ReturnSpec],
    /// Empty without the feature `docs`, as in the agent; so is that of arguments.
    pub doc: &'static str,
}

/// One key of a module's result, or several that belong together (`"owner, group"`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReturnSpec {
    pub name: &'static str,
    /// What it is, and when it is there if not always.
    pub doc: &'static str,
}

/// Why arguments were refused, in words for the person who wrote them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ArgError {
    /// The argument that is meant, when it is one.
    pub arg: Option<String>,
    pub message: String,
    /// What Ansible's modules say of the first thing that they find wrong, for playbooks that expect a failure.
    pub words: String,
}
