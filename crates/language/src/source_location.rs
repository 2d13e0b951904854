//! Where a value was written.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A position in a file that a person wrote. Lines and columns count from 1; line 0 means the file as a whole.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct SourceLocation {
    pub file: Arc<Path>,
    pub line: u32,
    pub column: u32,
}

impl SourceLocation {
    pub fn new(file: &Arc<Path>, line: u32, column: u32) -> Self {
        Self {
            file: Arc::clone(file),
            line,
            column,
        }
    }

    /// The whole of a file.
    pub fn file(path: &Path) -> Self {
        Self {
            file: Arc::from(path),
            line: 0,
            column: 0,
        }
    }
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        if self.line > 0 {
            write!(f, ":{}:{}", self.line, self.column)?;
        }
        Ok(())
    }
}

impl fmt::Debug for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// What is wrong with something that a person wrote, where, and what to do about it.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Diagnostic {
    pub message: String,
    /// What Ansible says of the same fault, where that is something else. People search for it, and playbooks match on it.
    pub words: Option<Box<str>>,
    pub place: Option<SourceLocation>,
    /// Each a sentence that tells what to do.
    pub hints: Vec<String>,
    pub cause: DiagnosticCause,
    /// Right in Ansible, and nothing that kopsrun can do: who only lists playbooks isn't stopped by it.
    pub unsupported: bool,
    /// It comes from something undefined in a template.
    pub undefined: bool,
    /// The name that isn't built in, when that is the fault: a Python plugin may have it.
    pub plugin: Option<Box<(crate::python_plugins::PluginKind, String)>>,
}

/// What Ansible says of a file that the controller lacks (`AnsibleFileNotFound`). Relative paths are made absolute.
pub fn not_found_words(name: &Path, searched: &[PathBuf]) -> String {
    let full = |path: &Path| {
        let full = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        full.display().to_string()
    };
    let paths: Vec<String> = searched.iter().map(|path| full(path)).collect();
    let what = match paths.as_slice() {
        [] => format!("'{}'", full(name)),
        paths => format!(
            "'{}'\nSearched in:\n\t{}",
            name.display(),
            paths.join("\n\t")
        ),
    };
    format!("Could not find or access {what} on the Ansible Controller.")
}

/// The same for a file that is read before the run (`DataLoader`).
pub fn unreadable_words(path: &Path) -> String {
    let missing = not_found_words(path, &[]);
    format!("Unable to retrieve file contents\n{missing}")
}

/// What a fault comes from, as far as that changes what follows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DiagnosticCause {
    /// What was written can't be taken. Ends the run; exit code 4.
    #[default]
    Mistake,
    /// A file or a role isn't there, is something else, or is inside itself without an end. Exit code 1; at a dynamic include only the host fails.
    Absent,
    /// A word that is none of those that an option takes. Ends the run; exit code 5, as a wrong option.
    Choice,
    /// Another run has the cluster. Exit code 6.
    Locked,
}

impl Diagnostic {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            words: None,
            place: None,
            hints: Vec::new(),
            cause: DiagnosticCause::Mistake,
            unsupported: false,
            undefined: false,
            plugin: None,
        }
    }

    /// Adds what Ansible says of the same fault.
    #[must_use]
    pub fn words(mut self, words: impl Into<String>) -> Self {
        self.words = Some(words.into().into());
        self
    }

    /// Ansible's words where they are known, else the message.
    pub fn headline(&self) -> &str {
        self.words.as_deref().unwrap_or(&self.message)
    }

    /// The same fault, about a file or role that isn't there.
    #[must_use]
    pub fn absent(mut self) -> Self {
        self.cause = DiagnosticCause::Absent;
        self
    }

    #[must_use]
    pub fn at(mut self, place: &SourceLocation) -> Self {
        self.place.get_or_insert_with(|| place.clone());
        self
    }

    /// Marks what Ansible could do.
    #[must_use]
    pub fn mark_unsupported(mut self) -> Self {
        self.unsupported = true;
        self
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }
}
