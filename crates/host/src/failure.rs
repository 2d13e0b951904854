//! Why a module could not do what it was asked.

use crate::os_error::OsError;
use crate::{ArgError, ModuleOutcome};
use serde_json::{Map, Value};
use std::fmt::Display;
use std::path::Path;

/// The key of a failed outcome that holds the `msg` of Ansible's module, where `msg` is kopsrun's own. Playbooks get
/// Ansible's words, because they match on them. No header of a server becomes a key with a hyphen.
pub const ANSIBLE_WORDS: &str = "ansible-words";

/// What Ansible says of a module that printed no result.
pub(crate) const NO_RESULT: &str =
    "MODULE FAILURE: No start of json char found\nSee stdout/stderr for the exact error";

/// Becomes a failed [`ModuleOutcome`] with `msg` and whatever else the Ansible module would return.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct ModuleFailure {
    pub message: String,
    pub data: Map<String, Value>,
    /// What the system said, where the failure comes from it.
    pub(crate) cause: Option<OsError>,
}

impl ModuleFailure {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            data: Map::new(),
            cause: None,
        }
    }

    /// Ansible's sentence, with advice behind it for people.
    pub(crate) fn with_advice(words: String, advice: &str) -> Self {
        Self::new(format!("{words} ({advice})")).words(words)
    }

    /// `Failure::io("cannot read", path, &error)`: what was tried, on what, and what the system said.
    pub fn io(what: &str, path: impl AsRef<Path>, error: &std::io::Error) -> Self {
        let hint = match error.kind() {
            std::io::ErrorKind::PermissionDenied => " (does the task need `become: true`?)",
            std::io::ErrorKind::StorageFull => {
                " (the disk is full; the existing content is untouched)"
            }
            std::io::ErrorKind::ReadOnlyFilesystem => " (the file system is mounted read-only)",
            _ => "",
        };
        let cause = error.raw_os_error().map(OsError);
        let said = cause.map_or_else(|| error.to_string(), |cause| cause.to_string());
        Self {
            cause,
            ..Self::new(format!("{what} {}: {said}{hint}", path.as_ref().display()))
        }
    }

    /// Adds what Ansible's module says of the same failure.
    #[must_use]
    pub(crate) fn words(self, words: impl Into<String>) -> Self {
        self.with(ANSIBLE_WORDS, words.into())
    }

    /// The same, where Ansible's module quotes the system.
    #[must_use]
    pub(crate) fn os_words(self, words: impl FnOnce(OsError) -> String) -> Self {
        match self.cause {
            Some(cause) => self.words(words(cause)),
            None => self,
        }
    }

    /// The same, where Ansible's module quotes the standard error of the program that failed.
    #[must_use]
    pub(crate) fn stderr_words(self, words: impl FnOnce(&str) -> String) -> Self {
        match self.data.get("stderr").and_then(Value::as_str).map(words) {
            Some(words) if !words.is_empty() => self.words(words),
            _ => self,
        }
    }

    /// Where Ansible's module ends with an exception, playbooks look for its last line in `module_stderr`.
    #[must_use]
    pub(crate) fn with_exception(self, line: &str) -> Self {
        self.words(NO_RESULT)
            .with("module_stdout", "")
            .with("module_stderr", format!("{line}\n"))
            .with("rc", 1)
    }

    /// The same for an error of the system at this path.
    #[must_use]
    pub(crate) fn with_os_exception(self, path: &Path) -> Self {
        match self.cause {
            Some(cause) => {
                self.with_exception(&format!("{}: {}", cause.class(), cause.at_bytes(path)))
            }
            None => self,
        }
    }

    /// Takes back [`Self::with_exception`], for a module that catches what others don't.
    #[must_use]
    pub(crate) fn without_exception(mut self) -> Self {
        if self.data.shift_remove("module_stderr").is_some() {
            for key in [ANSIBLE_WORDS, "module_stdout", "rc"] {
                self.data.shift_remove(key);
            }
        }
        self
    }

    /// Adds one key of the result.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.data.insert(key.to_owned(), value.into());
        self
    }

    /// Puts what was being done before the message.
    #[must_use]
    pub fn with_context(mut self, what: impl Display) -> Self {
        self.message = format!("{what}: {}", self.message);
        self
    }
}

impl From<ArgError> for ModuleFailure {
    fn from(error: ArgError) -> Self {
        Self::new(error.message)
    }
}

impl From<ModuleFailure> for ModuleOutcome {
    fn from(failure: ModuleFailure) -> Self {
        let mut data = failure.data;
        data.insert("msg".to_owned(), Value::String(failure.message));
        Self {
            // What was done before it failed has a place of its own in frames.
            changed: data.shift_remove("changed") == Some(Value::Bool(true)),
            failed: true,
            data,
            ..Self::default()
        }
    }
}
