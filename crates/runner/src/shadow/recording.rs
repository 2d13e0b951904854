//! What the callback plugin `kopsrun_shadow.py` wrote. All of it is data: nothing in it is rendered, opened or run.

use crate::task_result::TaskResult;
use indexmap::IndexMap;
use kopsrun_journal::HostRecap;
use kopsrun_language::playbook::Task;
use kopsrun_language::source_location::{Diagnostic, SourceLocation};
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

/// `FORMAT` of the plugin.
const FORMAT: u32 = 1;

/// One run of ansible-playbook.
pub struct AnsibleRecording {
    pub header: RecordingHeader,
    /// What the fact cache held before the run, by host.
    pub(super) facts: Vec<(String, Map<String, Json>)>,
    /// Those outside of tasks.
    pub(super) lookups: Vec<RecordedLookup>,
    pub(super) playbooks: Vec<RecordedPlaybook>,
}

/// How ansible-playbook was called.
#[derive(Deserialize)]
pub struct RecordingHeader {
    format: u32,
    /// The version of ansible-core.
    pub ansible: String,
    pub playbooks: Vec<String>,
    /// The playbooks and the main options, for people. Values of `-e` are left out.
    pub options: String,
    pub check: bool,
    pub diff: bool,
    pub verbosity: u8,
}

#[derive(Default)]
pub(super) struct RecordedPlaybook {
    pub steps: Vec<RecordedStep>,
    /// None: Ansible was interrupted, or stopped with an error.
    pub recap: Option<IndexMap<String, HostRecap>>,
}

/// A task, or one item of its loop, on one host.
#[derive(Deserialize)]
pub(super) struct RecordedStep {
    pub host: String,
    /// Relative where it is below the directory of the run. None for tasks that nobody wrote, such as gathering facts.
    pub file: Option<String>,
    #[serde(default)]
    pub line: u32,
    /// As it was written.
    pub name: String,
    pub action: String,
    pub outcome: ComparedOutcome,
    /// Then there are no arguments and lookups, and only the flags of the last attempt.
    pub no_log: bool,
    #[serde(default)]
    pub args: Map<String, Json>,
    #[serde(default)]
    pub settings: Map<String, Json>,
    /// Results before `changed_when` and `failed_when`; several with `until`.
    pub attempts: Vec<Map<String, Json>>,
    /// SHA-1 of the files that `copy` or `template` had for the host.
    #[serde(default)]
    pub checksums: Vec<Json>,
    #[serde(default)]
    pub lookups: Vec<RecordedLookup>,
}

#[derive(Deserialize)]
pub(super) struct RecordedLookup {
    pub name: String,
    pub terms: Json,
    /// Named arguments, without those that `lookup()` itself takes.
    pub named: Json,
    /// A list; null if the lookup failed.
    pub values: Json,
}

/// How a step ended, before `ignore_errors` and `rescue`.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(super) enum ComparedOutcome {
    Ok,
    Changed,
    Skipped,
    Failed,
    Unreachable,
}

#[derive(Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum RecordingLine {
    Start(RecordingHeader),
    Playbook,
    Facts {
        host: String,
        facts: Map<String, Json>,
    },
    Lookup(RecordedLookup),
    Step(Box<RecordedStep>),
    Recap {
        hosts: IndexMap<String, HostRecap>,
    },
}

impl AnsibleRecording {
    /// Reads a recording. Errors never quote it, because it holds secrets.
    pub fn read(path: &Path) -> Result<Self, Diagnostic> {
        let invalid = |number: usize| {
            let path = path.display();
            Diagnostic::new(format!(
                "{path} is not a recording of this kopsrun version: line {number} is invalid"
            ))
            .hint("see how to record a run: kopsrun util shadow record --help")
        };
        let file = File::open(path).map_err(|error| {
            Diagnostic::new(format!("the recording can't be read: {error}"))
                .at(&SourceLocation::file(path))
        })?;
        let mut lines = BufReader::new(file)
            .lines()
            .map(|line| serde_json::from_str::<RecordingLine>(&line.ok()?).ok());
        let mut recording = match lines.next().flatten() {
            Some(RecordingLine::Start(header)) if header.format == FORMAT => Self {
                header,
                facts: Vec::new(),
                lookups: Vec::new(),
                playbooks: Vec::new(),
            },
            _ => return Err(invalid(1)),
        };
        for (number, line) in (2..).zip(lines) {
            line.and_then(|line| recording.add_line(line))
                .ok_or_else(|| invalid(number))?;
        }
        // Playbooks that Ansible did not get to.
        let count = recording.header.playbooks.len();
        recording
            .playbooks
            .resize_with(count, RecordedPlaybook::default);
        Ok(recording)
    }

    /// None if the line can't be at this position.
    fn add_line(&mut self, line: RecordingLine) -> Option<()> {
        match line {
            RecordingLine::Start(_) => return None,
            RecordingLine::Playbook => self.playbooks.push(RecordedPlaybook::default()),
            RecordingLine::Facts { host, facts } => self.facts.push((host, facts)),
            RecordingLine::Lookup(lookup) => self.lookups.push(lookup),
            RecordingLine::Step(step) => self.playbooks.last_mut()?.steps.push(*step),
            RecordingLine::Recap { hosts } => self.playbooks.last_mut()?.recap = Some(hosts),
        }
        Some(())
    }
}

impl RecordedStep {
    /// A task is known by its file and line.
    pub(super) fn is_task(&self, task: &Task) -> bool {
        let Some(file) = &self.file else {
            return last_name(&self.action) == last_name(&task.action);
        };
        let real = || task.place.file.canonicalize();
        self.line == task.place.line && real().is_ok_and(|real| real.ends_with(file))
    }

    pub(super) fn place(&self) -> Option<String> {
        Some(format!("{}:{}", self.file.as_ref()?, self.line))
    }

    pub(super) fn title(&self) -> &str {
        match self.name.as_str() {
            "" => &self.action,
            name => name,
        }
    }
}

impl ComparedOutcome {
    pub(super) fn from_result(done: &TaskResult) -> Self {
        match done {
            _ if done.unreachable => Self::Unreachable,
            _ if done.is_failed() => Self::Failed,
            _ if done.is_skipped() => Self::Skipped,
            _ if done.is_changed() => Self::Changed,
            _ => Self::Ok,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Changed => "changed",
            Self::Skipped => "skipped",
            Self::Failed => "failed",
            Self::Unreachable => "unreachable",
        }
    }
}

/// The name of a module or lookup without its collection.
pub(super) fn last_name(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}
