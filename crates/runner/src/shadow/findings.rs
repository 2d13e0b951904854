//! What a replay found.

use kopsrun_language::source_location::Diagnostic;
use serde::Serialize;
use serde_json::Value as Json;

/// The result of a replay.
pub struct ShadowReport {
    /// Why kopsrun would not start at all.
    pub refusals: Vec<Diagnostic>,
    /// In the order of the command line.
    pub playbooks: Vec<PlaybookComparison>,
}

/// One playbook under both programs.
#[derive(Default, Serialize)]
pub struct PlaybookComparison {
    pub verdict: ShadowVerdict,
    pub hosts: usize,
    /// Results of tasks and loop items on hosts that were replayed.
    pub results: usize,
    /// In the order of the recording.
    pub differences: Vec<ShadowFinding>,
    /// Tasks whose arguments can't be compared.
    pub not_compared: Vec<ShadowFinding>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ShadowVerdict {
    Same,
    Differs,
    /// The first difference may come from something that the recording lacks.
    Undecided,
    /// The replay ended before this playbook.
    #[default]
    NotReplayed,
}

/// One fact about one task. Only `values` holds anything that was rendered or that a host returned.
#[derive(Serialize)]
pub struct ShadowFinding {
    pub kind: FindingKind,
    /// `file:line`.
    pub place: Option<String>,
    /// The name as it was written.
    pub task: Option<String>,
    pub hosts: Vec<String>,
    pub message: String,
    /// What the recording lacks that could explain it.
    pub doubt: Option<String>,
    /// Of the first host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub values: Option<ComparedValues>,
    /// The position in the recording.
    #[serde(skip)]
    pub(super) position: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// Only one of the programs runs the task on the host.
    Task,
    Arguments,
    /// Host, user, environment, check mode or `no_log`.
    Settings,
    /// The file of `copy` or `template`.
    Content,
    Outcome,
    Retries,
    Recap,
    /// kopsrun ends the run with an error.
    Error,
    /// The recording ends before the playbook does.
    Incomplete,
    NoLog,
    /// The clock or random numbers are used.
    Volatile,
}

/// May hold secrets.
#[derive(Serialize)]
pub struct ComparedValues {
    pub ansible: Json,
    pub kopsrun: Json,
}

impl ShadowFinding {
    pub(super) fn new(kind: FindingKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            place: None,
            task: None,
            hosts: Vec::new(),
            message: message.into(),
            doubt: None,
            values: None,
            position: usize::MAX,
        }
    }

    #[must_use]
    pub(super) fn with_values(mut self, ansible: Json, kopsrun: Json) -> Self {
        self.values = Some(ComparedValues { ansible, kopsrun });
        self
    }
}

impl PlaybookComparison {
    /// The same finding on several hosts or items is listed once.
    pub(super) fn add(&mut self, finding: ShadowFinding) {
        let list = match finding.kind {
            FindingKind::NoLog | FindingKind::Volatile => &mut self.not_compared,
            _ => &mut self.differences,
        };
        let is_same = |known: &&mut ShadowFinding| {
            known.place == finding.place && known.message == finding.message
        };
        let Some(known) = list.iter_mut().find(is_same) else {
            return list.push(finding);
        };
        // Hosts are replayed at the same time; the report must not depend on which was faster.
        if finding.hosts.first() < known.hosts.first() {
            known.values = finding.values;
        }
        known.position = known.position.min(finding.position);
        for host in finding.hosts {
            if let Err(index) = known.hosts.binary_search(&host) {
                known.hosts.insert(index, host);
            }
        }
    }

    /// Orders the findings and gives the verdict.
    pub(super) fn conclude(&mut self) {
        self.differences.sort_by_key(|finding| finding.position);
        self.not_compared.sort_by_key(|finding| finding.position);
        self.verdict = match self.differences.first() {
            None => ShadowVerdict::Same,
            Some(first) if first.doubt.is_some() || first.kind == FindingKind::Incomplete => {
                ShadowVerdict::Undecided
            }
            Some(_) => ShadowVerdict::Differs,
        };
    }
}
