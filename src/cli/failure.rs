//! The failure of a command: its messages and its exit code.

use crate::journal::HintCommand;
use crate::language::inventory::Inventory;
use crate::language::source_location::Diagnostic;
use crate::step_engine::hint::{
    HintCompleter, OperatorHint, list_commands, list_texts, suggest_command,
};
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
    /// The hints that follow those of the faults, each with the index of its fault. They are kept
    /// apart because a [`Diagnostic`] holds only text.
    pub hints: Vec<(usize, OperatorHint)>,
}

impl CliFailure {
    pub(crate) fn new(kind: ExitKind, message: impl Into<String>) -> Self {
        Self::from_faults(kind, vec![Diagnostic::new(message)])
    }

    pub(crate) fn from_faults(kind: ExitKind, faults: Vec<Diagnostic>) -> Self {
        Self {
            kind,
            faults,
            hints: Vec::new(),
        }
    }

    /// Joins several failures into one, in which each fault keeps its hints.
    pub(crate) fn from_failures(kind: ExitKind, failures: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::from_faults(kind, Vec::new());
        for failure in failures {
            for (index, hint) in failure.hints {
                all.hints.push((all.faults.len() + index, hint));
            }
            all.faults.extend(failure.faults);
        }
        all
    }

    /// Creates a failure of kopsrun itself, with the error as its message and without a hint.
    pub(crate) fn internal(error: impl ToString) -> Self {
        Self::new(ExitKind::Broken, error.to_string())
    }

    pub(crate) fn unknown_host(name: &str, inventory: &Inventory) -> Self {
        let near = inventory.nearest_hosts(name);
        let hint = if near.is_empty() {
            suggest_command("list the hosts", "kopsrun inventory --graph")
        } else {
            format!("did you mean {}?", near.join(" or ")).into()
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
            "the inventory is missing, broken or empty; specify one: -i inventory.yml".into()
        } else {
            suggest_command("list the hosts", "kopsrun inventory --graph")
        })
    }

    /// Adds a hint that tells the operator what to do.
    #[must_use]
    pub(crate) fn hint(mut self, hint: impl Into<OperatorHint>) -> Self {
        let last_fault = self.faults.len().saturating_sub(1);
        self.hints.push((last_fault, hint.into()));
        self
    }

    /// Returns each fault with all its hints as they are shown, and the commands of those hints.
    pub(crate) fn complete_faults(
        &self,
        completer: &HintCompleter,
    ) -> Vec<(Diagnostic, Vec<HintCommand>)> {
        let mut faults = Vec::new();
        for (index, fault) in self.faults.iter().enumerate() {
            let mut hints: Vec<_> = fault.hints.iter().map(OperatorHint::from).collect();
            let added = self.hints.iter().filter(|(owner, _)| *owner == index);
            hints.extend(added.map(|(_, hint)| completer.complete_hint(hint)));

            let mut fault = fault.clone();
            fault.hints = list_texts(&hints);
            faults.push((fault, list_commands(&hints)));
        }
        faults
    }

    /// Returns the failure as one JSON object, for `--output json`.
    pub(crate) fn json(&self, completer: &HintCompleter) -> serde_json::Value {
        let faults: Vec<_> = self
            .complete_faults(completer)
            .iter()
            .map(|(fault, commands)| {
                serde_json::json!({
                    "message": fault.message,
                    "place": fault.place.as_ref().map(ToString::to_string),
                    "hints": fault.hints,
                    "commands": commands,
                })
            })
            .collect();
        serde_json::json!({ "error": { "kind": self.kind.name(), "code": self.kind.code(), "faults": faults } })
    }
}

impl From<Diagnostic> for CliFailure {
    fn from(fault: Diagnostic) -> Self {
        Self::from_faults(ExitKind::Input, vec![fault])
    }
}

impl From<Vec<Diagnostic>> for CliFailure {
    fn from(faults: Vec<Diagnostic>) -> Self {
        Self::from_faults(ExitKind::Input, faults)
    }
}
