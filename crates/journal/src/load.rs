//! Reads run records. A torn last line is tolerated, but an impossible order of events is refused.

use super::event::{EventRecord, RunEnd, RunEvent};
use super::run::{RunError, RunMeta, time_in_name};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// Why a record can't be used.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error("{path}:{line}: not an event: {reason}")]
    Syntax {
        path: PathBuf,
        line: usize,
        reason: String,
    },
    #[error("{path}:{line}: {reason}; the run record is corrupt, so it can't be resumed")]
    Illegal {
        path: PathBuf,
        line: usize,
        reason: String,
    },
    #[error("there is no run '{id}'{}", list_known_runs(.known))]
    NoSuchRun { id: String, known: Vec<String> },
    #[error("'{id}' matches {} runs, give more of the id: {}", .matches.len(), .matches.join(", "))]
    AmbiguousRun { id: String, matches: Vec<String> },
}

fn list_known_runs(known: &[String]) -> String {
    match known {
        [] => "; no runs are recorded on this controller".to_owned(),
        known => format!("; recent runs: {}", known.join(", ")),
    }
}

/// The size of a record's events, without a torn last line.
pub(super) struct RecordSize {
    pub(super) events: u64,
    pub(super) bytes: u64,
}

pub(super) fn meta(dir: &Path) -> Result<RunMeta, LoadError> {
    let path = dir.join("meta.json");
    let text = fs::read(&path).map_err(|source| LoadError::Io {
        path: path.clone(),
        source,
    })?;
    serde_json::from_slice(&text).map_err(|e| LoadError::Syntax {
        path,
        line: e.line(),
        reason: e.to_string(),
    })
}

/// Gives each event to `visit`. Only one is in memory at a time.
pub(super) fn events(
    path: &Path,
    mut visit: impl FnMut(EventRecord),
) -> Result<RecordSize, LoadError> {
    let unreadable = |source| LoadError::Io {
        path: path.to_owned(),
        source,
    };
    let mut file = BufReader::new(File::open(path).map_err(unreadable)?);
    let mut legal = StepTransitions::default();
    let mut bytes = 0;
    let mut text = Vec::new();
    for line in 1.. {
        text.clear();
        file.read_until(b'\n', &mut text).map_err(unreadable)?;
        if !text.ends_with(b"\n") {
            break;
        }

        let record: EventRecord = serde_json::from_slice(&text).map_err(|e| LoadError::Syntax {
            path: path.to_owned(),
            line,
            reason: e.to_string(),
        })?;
        legal.accept(&record).map_err(|reason| LoadError::Illegal {
            path: path.to_owned(),
            line,
            reason,
        })?;
        bytes += text.len() as u64;
        visit(record);
    }
    let events = legal.next;
    Ok(RecordSize { events, bytes })
}

/// The rules that any record of the engine obeys, whatever happened to its process.
#[derive(Default)]
struct StepTransitions {
    next: u64,
    /// The step (or undo) that is open; a killed process leaves one, and the next process starts with none.
    open: Option<(String, bool)>,
    /// Steps that this process has already run.
    ran: BTreeSet<String>,
    undone: BTreeSet<String>,
    /// Steps that any process has started.
    ever: BTreeSet<String>,
    finished: bool,
}

impl StepTransitions {
    fn accept(&mut self, record: &EventRecord) -> Result<(), String> {
        if record.seq != self.next {
            return Err(format!(
                "found event {}, expected event {}",
                record.seq, self.next
            ));
        }
        self.next += 1;
        if (record.seq == 0) != matches!(record.event, RunEvent::RunStarted { .. }) {
            return Err("run_started must be the first event and appear only once".to_owned());
        }
        if self.finished && !matches!(record.event, RunEvent::RunResumed { .. }) {
            return Err("an event after the end of the run".to_owned());
        }
        match &record.event {
            RunEvent::RunResumed { .. } => {
                *self = Self {
                    next: self.next,
                    ever: std::mem::take(&mut self.ever),
                    ..Self::default()
                };
            }
            // The steps of a further plan may have the same ids.
            RunEvent::Plan { .. } => self.ran.clear(),
            RunEvent::RunFinished { .. } => {
                self.none_open()?;
                self.finished = true;
            }
            RunEvent::StepStarted { step, .. } => {
                self.none_open()?;
                if !self.undone.is_empty() {
                    return Err(format!("step {step} started while steps are being undone"));
                }
                if !self.ran.insert(step.clone()) {
                    return Err(format!("step {step} started twice"));
                }
                self.ever.insert(step.clone());
                self.open = Some((step.clone(), false));
            }
            RunEvent::StepSucceeded { step, .. } | RunEvent::StepFailed { step, .. } => {
                self.close(step, false)?;
            }
            RunEvent::UndoStarted { step, .. } => {
                self.none_open()?;
                if !self.ever.contains(step) {
                    return Err(format!("step {step} undone but never started"));
                }
                if !self.undone.insert(step.clone()) {
                    return Err(format!("step {step} undone twice"));
                }
                self.open = Some((step.clone(), true));
            }
            RunEvent::UndoFinished { step, .. } | RunEvent::UndoFailed { step, .. } => {
                self.close(step, true)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn none_open(&self) -> Result<(), String> {
        match &self.open {
            Some((step, _)) => Err(format!("step {step} has not ended yet")),
            None => Ok(()),
        }
    }

    fn close(&mut self, step: &str, undo: bool) -> Result<(), String> {
        match self.open.take() {
            Some((open, kind)) if open == step && kind == undo => Ok(()),
            _ => Err(format!("step {step} ended but was not running")),
        }
    }
}

/// What is known of a run without reading all of it.
#[derive(Debug, Clone)]
pub struct RunSummary {
    pub meta: RunMeta,
    pub state: RunState,
    /// When its last event was recorded.
    pub last: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunState {
    /// Its process is alive.
    Running,
    /// Its process went away without an end: it can be resumed.
    Killed,
    Ended(RunEnd),
}

impl RunSummary {
    /// Returns whether the run was killed, interrupted or got stuck, so that it has to be resumed.
    pub fn is_unfinished(&self) -> bool {
        let open = [RunEnd::Stuck, RunEnd::Interrupted].map(RunState::Ended);
        (self.state == RunState::Killed || open.contains(&self.state)) && !self.meta.only_plans()
    }

    /// Returns whether `other`, a run on the same cluster, has taken over the work of this one, so
    /// that this one needs no `resume`.
    pub fn is_replaced_by(&self, other: &Self) -> bool {
        let has_taken_over = if other.meta.id > self.meta.id {
            // A run that was refused has finished nothing.
            other.state != RunState::Ended(RunEnd::Refused)
        } else {
            // An older run that was resumed can finish after a newer one has stopped.
            other.state == RunState::Ended(RunEnd::Done)
                && self.state != RunState::Running
                && other.last > self.last
        };
        has_taken_over && self.meta.is_same_request(&other.meta)
    }
}

impl RunState {
    /// Returns the state as one word, for tables and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Killed => "killed",
            Self::Ended(RunEnd::Done) => "done",
            Self::Ended(RunEnd::Refused) => "refused",
            Self::Ended(RunEnd::Unwound) => "unwound",
            Self::Ended(RunEnd::Stuck) => "stuck",
            Self::Ended(RunEnd::Failed) => "failed",
            Self::Ended(RunEnd::Interrupted) => "interrupted",
        }
    }
}

/// All runs under `root`, oldest first. Directories that aren't runs are passed over.
///
/// # Errors
/// `root` exists, but can't be read.
pub fn list(root: &Path) -> Result<Vec<RunSummary>, RunError> {
    runs_by_name(root, |_| true)
}

/// Lists the runs that started at `then` or later. The others are not read, because a run's name begins with its time.
///
/// # Errors
/// `root` exists, but can't be read.
pub fn list_since(root: &Path, then: Timestamp) -> Result<Vec<RunSummary>, RunError> {
    let first = time_in_name(then);
    runs_by_name(root, |name| *name >= *first)
}

/// Lists the runs that are not running, and have no event since `then`.
///
/// # Errors
/// `root` exists, but can't be read.
pub fn list_old(root: &Path, then: Timestamp) -> Result<Vec<RunSummary>, RunError> {
    let mut runs = list(root)?;
    runs.retain(|run| run.last < then && run.state != RunState::Running);
    Ok(runs)
}

/// The run of exactly this name.
pub fn summary(root: &Path, id: &str) -> Option<RunSummary> {
    is_name(id)
        .then(|| read_summary(&root.join(id)).ok())
        .flatten()
}

/// The run that `id` is a part of, if its record is there. Otherwise `id`.
pub fn find_outermost(root: &Path, id: String) -> String {
    let parent = summary(root, &id).and_then(|run| summary(root, &run.meta.parent?));
    parent.map_or(id, |run| run.meta.id)
}

/// Returns whether `id` has the form of a run's name, so that it can't lead to another file.
pub fn is_name(id: &str) -> bool {
    !id.is_empty() && id.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

fn runs_by_name(root: &Path, wanted: impl Fn(&str) -> bool) -> Result<Vec<RunSummary>, RunError> {
    let entries = match fs::read_dir(root) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(RunError::io(root))?,
    };
    let mut runs = Vec::new();
    for entry in entries {
        let entry = entry.map_err(RunError::io(root))?;
        if entry.file_name().to_str().is_some_and(&wanted) {
            runs.extend(read_summary(&entry.path()));
        }
    }
    // Names would not sort correctly, because those of one second have random endings.
    runs.sort_by(|a, b| (a.meta.started, &a.meta.id).cmp(&(b.meta.started, &b.meta.id)));
    Ok(runs)
}

fn read_summary(dir: &Path) -> Result<RunSummary, RunError> {
    let meta = meta(dir)?;
    let path = dir.join("events.jsonl");
    let last = last_record(&path).map_err(RunError::io(&path))?;
    let state = match &last {
        Some(EventRecord {
            event: RunEvent::RunFinished { end, .. },
            ..
        }) => RunState::Ended(*end),
        _ if alive(&path) => RunState::Running,
        _ => RunState::Killed,
    };
    Ok(RunSummary {
        last: last.map_or(meta.started, |r| r.time),
        meta,
        state,
    })
}

/// The last whole record; events are small, except for results that carry long output.
fn last_record(path: &Path) -> io::Result<Option<EventRecord>> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    let mut window = 1 << 16;
    loop {
        let start = length.saturating_sub(window);
        file.seek(SeekFrom::Start(start))?;
        let mut tail = Vec::new();
        Read::by_ref(&mut file)
            .take(window)
            .read_to_end(&mut tail)?;
        let end = tail.iter().rposition(|b| *b == b'\n').unwrap_or(0);
        let begin = tail[..end].iter().rposition(|b| *b == b'\n');
        match begin {
            Some(begin) => return Ok(serde_json::from_slice(&tail[begin + 1..end]).ok()),
            None if start == 0 => return Ok(serde_json::from_slice(&tail[..end]).ok()),
            None => window *= 4,
        }
    }
}

/// A process that records a run holds the lock of its events file for as long as it lives.
pub fn alive(events: &Path) -> bool {
    File::open(events)
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Returns whether the run was recorded on this controller, and its process is gone. Its locks may then be taken over.
pub fn is_dead(root: &Path, id: &str) -> bool {
    let events = root.join(id).join("events.jsonl");
    events.exists() && !alive(&events)
}

/// Removes the record of the run of exactly this name, if its process has ended.
///
/// # Errors
/// The run is still running, or its directory can't be removed.
pub fn remove(root: &Path, id: &str) -> Result<(), RunError> {
    let dir = root.join(id);
    if alive(&dir.join("events.jsonl")) {
        return Err(RunError::Running { id: id.to_owned() });
    }
    fs::remove_dir_all(&dir).map_err(RunError::io(&dir))
}

/// All that was recorded of a run. `id` may be shortened to its last letters or be `last`.
///
/// # Errors
/// `id` matches no run or several, or the record is unreadable or corrupt.
pub fn open(root: &Path, id: &str) -> Result<(RunMeta, Vec<EventRecord>), RunError> {
    let mut records = Vec::new();
    let meta = visit_events(root, id, |record| records.push(record))?;
    Ok((meta, records))
}

/// Like [`open`], but keeps no event in memory. A long play has millions.
///
/// # Errors
/// See [`open`]. `visit` has then seen the events before the fault.
pub fn visit_events(
    root: &Path,
    id: &str,
    visit: impl FnMut(EventRecord),
) -> Result<RunMeta, RunError> {
    let dir = root.join(find(root, id)?);
    events(&dir.join("events.jsonl"), visit)?;
    Ok(meta(&dir)?)
}

/// Reads the record in `dir` without the events of single tasks, which are nearly all of a long run. The last event is always there.
///
/// # Errors
/// The record can't be read.
pub fn read_outline(dir: &Path) -> Result<(RunMeta, Vec<EventRecord>), RunError> {
    const LEFT_OUT: [&str; 4] = ["host_result", "task_started", "loop_finished", "progress"];
    let path = dir.join("events.jsonl");
    let text = fs::read(&path).map_err(RunError::io(&path))?;
    let text = String::from_utf8_lossy(&text);

    let mut lines = text.lines();
    let last = lines.next_back();
    let lines = lines.filter(|line| {
        let kind = line.split_once(r#""event":""#).unwrap_or_default().1;
        !LEFT_OUT.iter().any(|name| kind.starts_with(name))
    });
    let events = lines.chain(last);
    let events = events.filter_map(|line| serde_json::from_str(line).ok());
    Ok((meta(dir)?, events.collect()))
}

/// The full name of a run that was named in full, by its last letters, or as `last`.
///
/// # Errors
/// `root` can't be read, or `id` matches no run or several.
pub fn find(root: &Path, id: &str) -> Result<String, RunError> {
    if summary(root, id).is_some() {
        return Ok(id.to_owned());
    }
    let runs = list(root)?;
    let matching: Vec<&RunSummary> = match id {
        "last" => runs.last().into_iter().collect(),
        id => runs.iter().filter(|r| r.meta.id.ends_with(id)).collect(),
    };
    match matching.as_slice() {
        [one] => Ok(one.meta.id.clone()),
        [_, _, ..] => Err(LoadError::AmbiguousRun {
            id: id.to_owned(),
            matches: matching.iter().map(|r| r.meta.id.clone()).collect(),
        }
        .into()),
        [] => Err(LoadError::NoSuchRun {
            id: id.to_owned(),
            known: runs
                .iter()
                .rev()
                .take(3)
                .map(|r| r.meta.id.clone())
                .collect(),
        }
        .into()),
    }
}
