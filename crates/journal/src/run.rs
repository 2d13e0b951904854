//! One run on the disk: a directory with what it is (`meta.json`) and what happened (`events.jsonl`).

use super::event::{EventRecord, EventSink, RunEvent};
use super::load::{self, LoadError};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

/// What a run is, written once when it starts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunMeta {
    pub id: String,
    /// The verb: `play`, `replace-node`…
    pub command: String,
    /// What was typed after it, secrets replaced (see [`super::scrub`]).
    pub arguments: Vec<String>,
    /// Absolute paths, so that the run can be resumed from elsewhere.
    pub inventory: Vec<PathBuf>,
    /// The directory of the operator's step files, as an absolute path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<PathBuf>,
    /// The run that has started this one as a part of its work, as `apply` and `recover` do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    pub user: String,
    pub host: String,
    pub pid: u32,
    pub version: String,
    pub started: Timestamp,
    /// The settings that are needed to resume the command, without secrets.
    #[serde(default)]
    pub options: Value,
}

impl RunMeta {
    /// A new identity for a run that starts now; the rest is what the caller knows.
    pub fn new(command: &str, arguments: &[String], inventory: Vec<PathBuf>) -> Self {
        let started = Timestamp::now();
        Self {
            id: new_id(started),
            command: command.to_owned(),
            arguments: super::scrub(arguments),
            inventory,
            steps: None,
            parent: None,
            user: String::new(),
            host: rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned(),
            pid: std::process::id(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started,
            options: Value::Null,
        }
    }
}

impl RunMeta {
    /// The environment variable in which a daemon names the person who asked for a run.
    pub const USER_VARIABLE: &str = "KOPSRUN_BY";

    /// Returns whether the run was started only to show its plan.
    pub fn only_plans(&self) -> bool {
        self.options.get("plan_only").and_then(Value::as_bool) == Some(true)
    }

    /// Returns whether the command is run again instead of resumed. Its tasks are idempotent.
    pub fn is_repeated(&self) -> bool {
        ["play", "exec", "facts"].contains(&self.command.as_str())
    }

    /// Returns whether both runs were asked for the same work, with or without `--yes`.
    pub(super) fn is_same_request(&self, other: &Self) -> bool {
        let options = |meta: &Self| {
            let mut options = meta.options.as_object().cloned().unwrap_or_default();
            options.remove("yes");
            options
        };
        // Only the arguments say what a play does.
        self.command == other.command
            && options(self) == options(other)
            && (!self.is_repeated() || self.arguments == other.arguments)
    }

    /// Returns the command line without `kopsrun`, and with secrets replaced.
    pub fn line(&self) -> String {
        // `backup create` is a verb of two words, and the second is an argument too.
        let last = self.command.split_once(' ').map(|(_, last)| last);
        let again =
            usize::from(last.is_some() && self.arguments.first().map(String::as_str) == last);
        let words = self.arguments.iter().skip(again).map(String::as_str);
        let words: Vec<&str> = std::iter::once(self.command.as_str())
            .chain(words)
            .collect();
        words.join(" ")
    }

    /// See [`shorten_line`].
    pub fn short_line(&self) -> String {
        shorten_line(&self.line())
    }
}

/// Cuts a command line to the verb and the names after it. It is for viewers who may not see options, which can hold passwords.
pub fn shorten_line(line: &str) -> String {
    let is_name = |word: &&str| {
        !word.starts_with('-')
            && word
                .chars()
                .all(|c| c.is_alphanumeric() || "-_.,/*!".contains(c))
    };
    Vec::from_iter(line.split(' ').take_while(is_name)).join(" ")
}

/// `20261120-224000-x7k2`: sorts by time, short enough to type. The last part is the fraction of the
/// second, so runs that follow each other can't get the same id, as random letters could.
pub fn new_id(now: Timestamp) -> String {
    // Without letters and digits that look alike.
    const LETTERS: &[u8] = b"23456789abcdefghjkmnpqrstuvwxyz";
    let base = LETTERS.len();
    let micros = usize::try_from(now.subsec_microsecond()).unwrap_or_default();
    let fraction = micros * base.pow(4) / 1_000_000;
    let pick_letter = |place| char::from(LETTERS[fraction / base.pow(place) % base]);
    let tail: String = (0..4).rev().map(pick_letter).collect();
    format!("{}-{tail}", time_in_name(now))
}

pub(super) fn time_in_name(then: Timestamp) -> String {
    then.strftime("%Y%m%d-%H%M%S").to_string()
}

/// A callback for each recorded event, such as the terminal's output.
pub type EventObserver = Box<dyn Fn(&EventRecord) + Send + Sync>;

/// A run that is being recorded. Holds a lock on its events file, so that it is known to be alive.
pub struct RecordedRun {
    dir: PathBuf,
    meta: RunMeta,
    writer: Mutex<RecordWriter>,
    observer: Option<EventObserver>,
    /// Tells the syncing thread that a boundary was written; never waited for.
    boundary: mpsc::Sender<()>,
}

struct RecordWriter {
    file: File,
    next: u64,
    /// The first write that failed; every later synced write reports it.
    broken: Option<io::Error>,
}

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("run {id} is still running")]
    Running { id: String },
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Load(#[from] LoadError),
}

impl RunError {
    pub(super) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self + '_ {
        move |source| Self::Io {
            path: path.to_owned(),
            source,
        }
    }
}

impl RecordedRun {
    /// Make the directory `root/ID` (0700) and record that the run started.
    ///
    /// # Errors
    /// The directory already exists, or the record can't be written.
    pub fn create(
        root: &Path,
        meta: RunMeta,
        observer: Option<EventObserver>,
    ) -> Result<Self, RunError> {
        let dir = root.join(&meta.id);
        let mut builder = DirBuilder::new();
        builder.mode(0o700);
        builder
            .recursive(true)
            .create(root)
            .map_err(RunError::io(root))?;
        builder
            .recursive(false)
            .create(&dir)
            .map_err(RunError::io(&dir))?;

        // A directory without a whole record would be listed as a damaged run.
        Self::begin_in(root, dir.clone(), meta, observer)
            .inspect_err(|_| drop(fs::remove_dir_all(&dir)))
    }

    fn begin_in(
        root: &Path,
        dir: PathBuf,
        meta: RunMeta,
        observer: Option<EventObserver>,
    ) -> Result<Self, RunError> {
        let path = dir.join("meta.json");
        write_whole(&path, &serde_json::to_vec_pretty(&meta).unwrap_or_default())
            .map_err(RunError::io(&path))?;
        let path = dir.join("events.jsonl");
        let file = OpenOptions::new()
            .append(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .map_err(RunError::io(&path))?;
        file.try_lock().map_err(|_| RunError::Running {
            id: meta.id.clone(),
        })?;
        sync_dir(&dir)
            .and_then(|()| sync_dir(root))
            .map_err(RunError::io(&dir))?;
        let run = Self::assemble(dir, meta, file, 0, observer);
        run.emit_synced(run.started_event())
            .map_err(RunError::io(&path))?;
        Ok(run)
    }

    /// Resumes a run whose process has ended.
    ///
    /// # Errors
    /// The run is still running, or its record is corrupt or can't be read or written.
    pub fn reopen(
        root: &Path,
        id: &str,
        user: &str,
        observer: Option<EventObserver>,
    ) -> Result<Self, RunError> {
        let dir = root.join(id);
        let path = dir.join("events.jsonl");
        let file = OpenOptions::new()
            .append(true)
            .open(&path)
            .map_err(RunError::io(&path))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(RunError::Running { id: id.to_owned() }),
            Err(TryLockError::Error(source)) => return Err(RunError::Io { path, source }),
        }
        let meta = load::meta(&dir)?;
        let size = load::events(&path, drop)?;
        // A torn last line was never synced, so nobody acted on it: the record ends before it.
        file.set_len(size.bytes).map_err(RunError::io(&path))?;
        let run = Self::assemble(dir, meta, file, size.events, observer);
        run.emit_synced(RunEvent::RunResumed {
            user: user.to_owned(),
            host: rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned(),
            pid: std::process::id(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        })
        .map_err(RunError::io(&path))?;
        Ok(run)
    }

    fn assemble(
        dir: PathBuf,
        meta: RunMeta,
        file: File,
        next: u64,
        observer: Option<EventObserver>,
    ) -> Self {
        let (boundary, wake) = mpsc::channel::<()>();
        // The file is opened again, because a cloned handle would share the lock and hold it too long.
        if let Ok(twin) = File::open(dir.join("events.jsonl")) {
            // Ends when the run is dropped, because the sender goes with it.
            std::thread::spawn(move || {
                while wake.recv().is_ok() {
                    while wake.try_recv().is_ok() {}
                    // A disk that fails here fails the next synced write too, which reports it.
                    drop(twin.sync_data());
                }
            });
        }
        Self {
            dir,
            meta,
            writer: Mutex::new(RecordWriter {
                file,
                next,
                broken: None,
            }),
            observer,
            boundary,
        }
    }

    fn started_event(&self) -> RunEvent {
        let m = &self.meta;
        RunEvent::RunStarted {
            id: m.id.clone(),
            command: m.command.clone(),
            arguments: m.arguments.clone(),
            inventory: m
                .inventory
                .iter()
                .map(|p| p.display().to_string())
                .collect(),
            user: m.user.clone(),
            host: m.host.clone(),
            pid: m.pid,
            version: m.version.clone(),
        }
    }

    pub fn id(&self) -> &str {
        &self.meta.id
    }

    pub fn meta(&self) -> &RunMeta {
        &self.meta
    }

    /// The directory of the run, for files that belong to it.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Keep a file with the run, complete and on the disk when this returns.
    ///
    /// # Errors
    /// The file can't be written or synced.
    pub fn write_file(&self, name: &str, content: &[u8]) -> io::Result<()> {
        write_whole(&self.dir.join(name), content)
    }

    fn writer(&self) -> MutexGuard<'_, RecordWriter> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Append under the lock, so that the order in the file is the order that the observer sees.
    fn append(&self, event: RunEvent) -> MutexGuard<'_, RecordWriter> {
        let mut writer = self.writer();
        let mut record = EventRecord {
            seq: writer.next,
            time: Timestamp::now(),
            event,
        };
        writer.next += 1;
        // Arguments can hold secrets under any name. `-vvv` shows them, but they are stored only
        // where a playbook shows a registered result itself.
        let arguments = task_result(&mut record).and_then(|all| all.shift_remove("invocation"));
        writer.write(&record);
        if let (Some(arguments), Some(result)) = (arguments, task_result(&mut record)) {
            result.insert("invocation".to_owned(), arguments);
        }
        if let Some(observer) = &self.observer {
            observer(&record);
        }
        writer
    }
}

impl RecordWriter {
    fn write(&mut self, record: &EventRecord) {
        if self.broken.is_some() {
            return;
        }
        let mut line = match serde_json::to_vec(record) {
            Ok(line) => line,
            Err(e) => return self.broken = Some(e.into()),
        };
        line.push(b'\n');
        if let Err(e) = self.file.write_all(&line) {
            self.broken = Some(e);
        }
    }
}

impl EventSink for RecordedRun {
    fn emit(&self, event: RunEvent) {
        let boundary = matches!(event, RunEvent::TaskStarted { .. } | RunEvent::Stats { .. });
        drop(self.append(event));
        if boundary {
            // The send fails only while the run is ending.
            self.boundary.send(()).ok();
        }
    }

    fn emit_synced(&self, event: RunEvent) -> io::Result<()> {
        let writer = self.append(event);
        match &writer.broken {
            Some(e) => Err(io::Error::new(
                e.kind(),
                format!("{}: {e}", self.dir.display()),
            )),
            None => writer.file.sync_data(),
        }
    }
}

impl EventSink for Arc<RecordedRun> {
    fn emit(&self, event: RunEvent) {
        self.as_ref().emit(event);
    }

    fn emit_synced(&self, event: RunEvent) -> io::Result<()> {
        self.as_ref().emit_synced(event)
    }
}

fn task_result(
    record: &mut EventRecord,
) -> Option<&mut serde_json::Map<String, serde_json::Value>> {
    match &mut record.event {
        RunEvent::HostResult { result, .. } | RunEvent::Retrying { result, .. } => {
            result.as_object_mut()
        }
        _ => None,
    }
}

/// Creates a local record for a run that another controller left unfinished. It is listed as killed.
///
/// # Errors
/// As for [`RecordedRun::create`].
pub fn adopt(root: &Path, meta: RunMeta) -> Result<(), RunError> {
    RecordedRun::create(root, meta, None).map(drop)
}

/// Writes a file atomically: to a temporary name first, then synced and renamed.
pub(super) fn write_whole(path: &Path, content: &[u8]) -> io::Result<()> {
    let part = path.with_extension("part");
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&part)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&part, path)?;
    path.parent().map_or(Ok(()), sync_dir)
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
