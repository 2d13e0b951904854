//! Run records, their events, and the controller's lock on a cluster. This crate uses no other crate of kopsrun.
//!
//! The stream of events is the product: the terminal, `runs show`, `resume` and every report read the same one.
//!
//! ```
//! use kopsrun_journal::{RecordedRun, RunMeta};
//!
//! let root = tempfile::tempdir()?;
//! let arguments = ["site.yml", "-e", "password=hunter2"].map(str::to_owned);
//! let run = RecordedRun::create(root.path(), RunMeta::new("play", &arguments, Vec::new()), None)?;
//! assert_eq!(run.meta().line(), "play site.yml -e password=***");
//! assert_eq!(kopsrun_journal::find(root.path(), run.id())?, run.id());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod event;
mod load;
mod lock;
mod run;
#[cfg(test)]
mod tests;

pub use event::{
    AsyncPollState, DelegateHost, EventRecord, EventSink, HintCommand, HostRecap, MessageLevel,
    NO_HOSTS, NO_MORE_HOSTS, NullSink, PlannedStep, QuorumTolerance, ResultDetail, RolloutPhase,
    RunEnd, RunEvent, StepOutcome, TaskStatus,
};
pub use load::{
    LoadError, RunState, RunSummary, alive, find, find_outermost, is_dead, is_name, list, list_old,
    list_since, open, read_outline, remove, summary, visit_events,
};
pub use lock::{FileLock, LockError, LockHolder};
pub use run::{EventObserver, RecordedRun, RunError, RunMeta, adopt, new_id, shorten_line};

/// Returns the arguments as they may be recorded: the values of names that sound secret become `***`.
pub fn scrub(arguments: &[String]) -> Vec<String> {
    let mut hide_next = false;
    arguments
        .iter()
        .map(|argument| {
            if std::mem::take(&mut hide_next) && !argument.starts_with('-') {
                return "***".to_owned();
            }
            hide_next = argument.starts_with("--") && !argument.contains('=') && secret(argument);
            scrub_pairs(argument)
        })
        .collect()
}

/// `name=value` and `"name": "value"` inside one argument (`-e 'a=1 password=x'`).
fn scrub_pairs(argument: &str) -> String {
    if argument.trim_start().starts_with('{') {
        return if secret(argument) {
            "{***}".to_owned()
        } else {
            argument.to_owned()
        };
    }
    argument
        .split_inclusive(' ')
        .map(|word| match word.split_once('=') {
            Some((name, value)) if secret(name) => {
                format!("{name}=***{}", if value.ends_with(' ') { " " } else { "" })
            }
            _ => word.to_owned(),
        })
        .collect()
}

fn secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    // `--vault-password-file` and `--private-key` name files, which are no secrets.
    !name.ends_with("file")
        && [
            "password",
            "passwd",
            "secret",
            "token",
            "passphrase",
            "become_pass",
            "_pass",
        ]
        .iter()
        .any(|word| name.contains(word))
}

/// Returns true if a write has failed because the disk or the user's quota is full.
pub fn is_disk_full(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}
