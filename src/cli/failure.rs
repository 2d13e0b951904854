//! The failure of a command: its messages and its exit code.

use crate::language::inventory::Inventory;
use crate::language::source_location::Diagnostic;
use std::process::ExitCode;

/// The kinds of failure that a script may want to distinguish. `shared_args::EXIT_CODES` documents
/// their exit codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExitKind {
    /// kopsrun itself could not do its work.
    Broken,
    /// The request can't be carried out. This is Ansible's general error.
    Error,
    /// A host failed.
    Failed,
    /// A host is unreachable, or the input is wrong.
    Input,
    /// The options conflict. The exit code is the same as in Ansible.
    Usage,
    /// A precondition does not hold.
    Refused,
    /// Another run holds the lock.
    Locked,
    Interrupted,
}

impl ExitKind {
    pub(crate) fn code(self) -> u8 {
        match self {
            ExitKind::Broken | ExitKind::Error => 1,
            ExitKind::Failed => 2,
            ExitKind::Input => 4,
            ExitKind::Refused | ExitKind::Usage => 5,
            ExitKind::Locked => 6,
            ExitKind::Interrupted => 99,
        }
    }

    fn name(self) -> &'static str {
        match self {
            ExitKind::Broken => "broken",
            ExitKind::Error => "error",
            ExitKind::Failed => "failed",
            ExitKind::Input => "input",
            ExitKind::Usage => "usage",
            ExitKind::Refused => "refused",
            ExitKind::Locked => "locked",
            ExitKind::Interrupted => "interrupted",
        }
    }
}

impl From<ExitKind> for ExitCode {
    fn from(kind: ExitKind) -> Self {
        ExitCode::from(kind.code())
    }
}

/// A failure, with the messages and hints that the operator needs to continue.
#[derive(Debug)]
pub(crate) struct CliFailure {
    pub kind: ExitKind,
    pub faults: Vec<Diagnostic>,
}

impl CliFailure {
    pub(crate) fn new(kind: ExitKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            faults: vec![Diagnostic::new(message)],
        }
    }

    /// Creates a failure of kopsrun itself, with the error as its message and without a hint.
    pub(crate) fn internal(error: impl ToString) -> Self {
        Self::new(ExitKind::Broken, error.to_string())
    }

    pub(crate) fn unknown_host(name: &str, inventory: &Inventory) -> Self {
        let near = inventory.nearest_hosts(name);
        let hint = if near.is_empty() {
            "list the hosts: kopsrun inventory --graph".to_owned()
        } else {
            format!("did you mean {}?", near.join(" or "))
        };
        Self::new(
            ExitKind::Input,
            format!("the inventory has no host '{name}'"),
        )
        .hint(hint)
    }

    /// Creates the failure for a run that matched no host. A script must not take that for success.
    pub(crate) fn no_hosts(inventory: &Inventory) -> Self {
        let failure = Self::new(ExitKind::Input, "No hosts matched, nothing to do");
        failure.hint(if inventory.hosts().is_empty() {
            "the inventory is missing, broken or empty; specify one: -i inventory.yml"
        } else {
            "list the hosts: kopsrun inventory --graph"
        })
    }

    /// Adds a hint that tells the operator what to do.
    #[must_use]
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        if let Some(fault) = self.faults.pop() {
            self.faults.push(fault.hint(hint));
        }
        self
    }

    /// Returns the failure as one JSON object, for `--output json`.
    pub(crate) fn json(&self) -> serde_json::Value {
        let faults: Vec<_> = self
            .faults
            .iter()
            .map(|fault| {
                serde_json::json!({
                    "message": fault.message,
                    "place": fault.place.as_ref().map(ToString::to_string),
                    "hints": fault.hints,
                    "commands": crate::operations::hint_commands::find_commands(&fault.hints),
                })
            })
            .collect();
        serde_json::json!({ "error": { "kind": self.kind.name(), "code": self.kind.code(), "faults": faults } })
    }
}

impl From<Diagnostic> for CliFailure {
    fn from(fault: Diagnostic) -> Self {
        Self {
            kind: ExitKind::Input,
            faults: vec![fault],
        }
    }
}

impl From<Vec<Diagnostic>> for CliFailure {
    fn from(faults: Vec<Diagnostic>) -> Self {
        Self {
            kind: ExitKind::Input,
            faults,
        }
    }
}
