//! Why a module could not do what it was asked.

use crate::{ArgError, ModuleOutcome};
use serde_json::{Map, Value};
use std::fmt::Display;
use std::path::Path;

/// Becomes a failed [`ModuleOutcome`] with `msg` and whatever else the Ansible module would return.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct ModuleFailure {
    pub message: String,
    pub data: Map<String, Value>,
}

impl ModuleFailure {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            data: Map::new(),
        }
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
        Self::new(format!("{what} {}: {error}{hint}", path.as_ref().display()))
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
