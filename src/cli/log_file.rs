//! Ansible's `log_path`: the output of a playbook run is also appended to a file, in the format of
//! Ansible's log.

use super::context::CommandContext;
use super::failure::CliFailure;
use super::{run_record, warnings};
use crate::journal::EventObserver;
use crate::output::text::TextRenderer;
use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::{Arc, Mutex};

/// The open log. Clones write to the same file.
#[derive(Clone)]
pub(crate) struct LogFile {
    file: Arc<File>,
    user: String,
}

/// Opens the log, if one is configured. Only commands that run tasks call this: `lint` must not
/// write to a path that a repository chooses.
pub(crate) fn open(context: &CommandContext) {
    let Some(path) = context.config.path("DEFAULT_LOG_PATH") else {
        return;
    };

    // Only the owner may read the file, because results may hold secrets.
    let mut options = OpenOptions::new();
    match options.append(true).create(true).mode(0o600).open(&path) {
        Ok(file) => {
            context.log.get_or_init(|| LogFile {
                file: Arc::new(file),
                user: run_record::login(context),
            });
        }
        Err(error) => {
            let path = path.display();
            let text = format!(
                "log file at '{path}' is not writeable and we cannot create it, aborting ({error})"
            );
            warnings::show(&text, context);
        }
    }
}

/// Appends a message, if there is a log. `level` is a level name of Python's `logging` module.
pub(crate) fn append(level: &str, text: &str, context: &CommandContext) {
    if let Some(log) = context.log.get() {
        log.append(level, text);
    }
}

/// Wraps `observer` so that each event is also written to the log, without colours.
pub(super) fn with_log(
    observer: EventObserver,
    plays: bool,
    context: &CommandContext,
) -> Result<EventObserver, CliFailure> {
    let Some(log) = context.log.get() else {
        return Ok(observer);
    };

    let mut style = context.style(plays)?;
    style.color = false;
    style.terminal = false;
    style.quiet = false;
    style.callbacks.junit = None;

    // Write only whole lines, because each line begins with a timestamp.
    let writer = || LineBuffer {
        log: log.clone(),
        pending: Vec::new(),
    };
    let renderer = Mutex::new(TextRenderer::new(writer(), Box::new(writer()), style));
    Ok(Box::new(move |record| {
        observer(record);
        if let Ok(mut renderer) = renderer.lock() {
            let _unwritable = renderer.draw(record);
        }
    }))
}

impl LogFile {
    /// Appends `text` with a timestamp on each line, except on lines that continue a result. Write
    /// errors are ignored: a full disk must not end a run halfway.
    fn append(&self, level: &str, text: &str) {
        // The log is read on a terminal later, even if the run's own output did not go to one.
        let text = crate::output::result_text::escape_for_terminal(text);
        let now = jiff::Zoned::now();
        let time = now.strftime("%Y-%m-%d %H:%M:%S,%3f");
        let process = std::process::id();
        let user = &self.user;

        let mut lines = String::new();
        for line in text.lines().filter(|line| !line.is_empty()) {
            let _infallible = if line.starts_with([' ', '}']) {
                writeln!(lines, "{line}")
            } else {
                writeln!(
                    lines,
                    "{time} p={process} u={user} n=ansible {level}| {line}"
                )
            };
        }
        let _unwritable = (&*self.file).write_all(lines.as_bytes());
    }
}

struct LineBuffer {
    log: LogFile,
    pending: Vec<u8>,
}

impl Write for LineBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend(bytes);
        if self.pending.ends_with(b"\n") {
            let text = String::from_utf8_lossy(&self.pending);
            let is_warning = text.starts_with("[WARNING]");
            self.log
                .append(if is_warning { "WARNING" } else { "INFO" }, &text);
            self.pending.clear();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
