//! Creates the run record and prints the run's events as they occur.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::live_output;
use super::operation_args::OperationArgs;
use super::runtime;
use super::shared_args::{OutputFormat, RecordArgs};
use super::stderr_progress::StderrProgress;
use crate::journal::{
    EventObserver, EventSink, RecordedRun, RunEnd, RunError, RunEvent, RunMeta, is_disk_full,
};
use crate::language::inventory::Inventory;
use crate::output::text::TextRenderer;
use crate::step_engine::OperationError;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::suggest_command;
use crate::step_engine::shared_history;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// Returns the directory of the run records.
pub(crate) fn root(records: &RecordArgs, context: &CommandContext) -> PathBuf {
    records
        .runs_dir
        .as_deref()
        .map_or_else(|| context.state().join("runs"), |dir| context.path(dir))
}

/// Creates the record for a run of `verb`. Its events are printed on standard output as they occur.
pub(crate) fn create(
    verb: &str,
    arguments: &[String],
    inventory: &[PathBuf],
    records: &RecordArgs,
    context: &CommandContext,
) -> Result<RecordedRun, CliFailure> {
    let meta = describe_run(verb, arguments, inventory, context);
    Ok(create_from(meta, records, context)??)
}

/// Returns the identity of a run of `verb` that starts now.
pub(crate) fn describe_run(
    verb: &str,
    arguments: &[String],
    inventory: &[PathBuf],
    context: &CommandContext,
) -> RunMeta {
    let mut meta = RunMeta::new(verb, arguments, absolute(inventory));
    meta.user = user(context);
    meta.options = serde_json::json!({ "directory": context.directory });
    meta
}

/// Creates a record like [`create`]. Returns `None` if the disk is full.
pub(crate) fn create_unless_full(
    meta: RunMeta,
    records: &RecordArgs,
    context: &CommandContext,
) -> Result<Option<RecordedRun>, CliFailure> {
    match create_from(meta, records, context)? {
        Err(RunError::Io { source, .. }) if is_disk_full(&source) => Ok(None),
        created => Ok(Some(created?)),
    }
}

/// Creates the record of `meta`. The outer error is about the output, the inner one about the record.
fn create_from(
    meta: RunMeta,
    records: &RecordArgs,
    context: &CommandContext,
) -> Result<Result<RecordedRun, RunError>, CliFailure> {
    let is_play = meta.command == "play";
    let observer = super::log_file::with_log(observer(&meta, context)?, is_play, context)?;
    let observer = super::python_callbacks::add_to(observer, context);
    let root = root(records, context);
    Ok(RecordedRun::create(&root, meta, Some(observer)))
}

/// Makes the paths absolute, so that they are valid from any directory.
pub(crate) fn absolute(paths: &[PathBuf]) -> Vec<PathBuf> {
    paths
        .iter()
        .map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone()))
        .collect()
}

/// Returns the failure for a run record that can't be written. The run must not continue then.
pub(crate) fn unwritable(error: io::Error) -> CliFailure {
    CliFailure::new(
        ExitKind::Broken,
        format!("the run record can't be written: {error}"),
    )
}

/// Records the end of a run that is no operation, also in the shared history.
pub(crate) async fn finish(
    site: &ClusterSite,
    run: &RecordedRun,
    finished: RunEvent,
) -> Result<(), CliFailure> {
    shared_history::share_end(site, run, Some(&finished), run).await;
    run.emit_synced(finished).map_err(unwritable)
}

/// Records a change that has been made without steps, and prints nothing but warnings.
pub(crate) async fn record_change(
    verb: &str,
    operation: &OperationArgs,
    site: &ClusterSite,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let sources = context.named_sources(&operation.hosts);
    let meta = describe_run(verb, &context.command_line, &sources, context);
    let run = RecordedRun::create(&site.runs, meta, None)?;
    let completer = &context.hint_completer;
    let finished = completer.build_end_event(RunEnd::Done, 0, None, &[]);
    run.emit_synced(finished).map_err(unwritable)?;
    shared_history::share_end(site, &run, None, &StderrProgress).await;
    Ok(())
}

/// Adds a play that has ended to the shared history, if it has changed something and its `inventory`
/// names stores. A failure is only a warning.
pub(crate) fn share_play(
    run: &RecordedRun,
    inventory: Arc<Inventory>,
    operation: &OperationArgs,
    context: &CommandContext,
) {
    let shared = inventory.group_vars("all").unwrap_or_default();
    if !shared.contains_key(super::backup_stores::VARIABLE) {
        return;
    }
    let cluster = operation.cluster(context);
    match cluster.and_then(|cluster| operation.site_of(inventory, cluster, context)) {
        Ok(site) => share_finished(&site, run, context),
        Err(why) => warn_of_unshared(&why),
    }
}

/// Adds a run whose record has its end to the shared history.
pub(crate) fn share_finished(site: &ClusterSite, run: &RecordedRun, context: &CommandContext) {
    let shared = runtime::block_on(context, async {
        shared_history::share_end(site, run, None, &StderrProgress).await;
        Ok(())
    });
    shared.unwrap_or_else(|why| warn_of_unshared(&why));
}

pub(crate) fn warn_of_unshared(why: &CliFailure) {
    for fault in &why.faults {
        let text = format!("the shared history lacks this run: {}", fault.message);
        StderrProgress.warn(None, text);
    }
}

/// Awaits `work`, or fails as soon as the operator stops the run. This is for a run that has no
/// steps and leaves nothing behind when it is abandoned.
pub(crate) async fn stop_at_signal<T>(
    site: &ClusterSite,
    run: &RecordedRun,
    context: &CommandContext,
    work: impl Future<Output = Result<T, OperationError>>,
) -> Result<T, OperationError> {
    let ended = site.read_until_stopped(run, &context.cancel, work).await;
    ended.unwrap_or_else(|| Err(OperationError::stopped_by_operator()))
}

/// Returns the outcome and the exit code for a failure of [`stop_at_signal`].
pub(crate) fn classify_failure(why: &OperationError) -> (RunEnd, u8) {
    if *why == OperationError::stopped_by_operator() {
        (RunEnd::Interrupted, ExitKind::Interrupted.code())
    } else {
        (RunEnd::Failed, ExitKind::Failed.code())
    }
}

/// Returns the controller's user according to the environment. This is also the default SSH user.
pub(crate) fn login(context: &CommandContext) -> String {
    ["SUDO_USER", "USER", "LOGNAME"]
        .iter()
        .find_map(|name| context.variable(name))
        .unwrap_or("root")
        .to_owned()
}

/// Returns the user on whose behalf the command runs: the one who made the request if a daemon has
/// started this process, or else the local user.
pub(crate) fn user(context: &CommandContext) -> String {
    if runtime::is_supervised(context)
        && let Some(requester) = context.variable(RunMeta::USER_VARIABLE)
    {
        return requester.to_owned();
    }
    login(context)
}

/// Returns an observer that prints events on standard output: as text, or as one JSON object per
/// line.
pub(crate) fn observer(
    meta: &RunMeta,
    context: &CommandContext,
) -> Result<EventObserver, CliFailure> {
    Ok(match context.format {
        OutputFormat::Json => {
            let begin = context.line_begin();
            Box::new(move |record| {
                if let Ok(line) = serde_json::to_string(record) {
                    // A broken pipe must not end an operation halfway.
                    let _closed = writeln!(io::stdout().lock(), "{begin}{line}");
                }
            })
        }
        OutputFormat::Text if !meta.is_repeated() => {
            live_output::observer(Some(&meta.id), &meta.command, context)
        }
        OutputFormat::Text => {
            let style = context.style(meta.command == "play")?;
            let human = Mutex::new(TextRenderer::new(
                io::stdout(),
                Box::new(io::stderr()),
                style,
            ));
            Box::new(move |record| {
                if let Ok(mut human) = human.lock() {
                    let _closed = human.draw(record);
                }
            })
        }
    })
}

/// Returns an observer like [`observer`] for an operation whose record is not kept. Its text names no run.
pub(crate) fn observe_without_record(
    meta: &RunMeta,
    context: &CommandContext,
) -> Result<EventObserver, CliFailure> {
    match context.format {
        OutputFormat::Json => observer(meta, context),
        OutputFormat::Text => Ok(live_output::observer(None, &meta.command, context)),
    }
}

impl From<RunError> for CliFailure {
    fn from(error: RunError) -> Self {
        match &error {
            RunError::Running { id } => CliFailure::new(ExitKind::Locked, error.to_string())
                .hint(suggest_command("show its progress", "kopsrun runs show").value(&id)),
            RunError::Io { .. } => CliFailure::new(ExitKind::Broken, error.to_string()).hint(
                "run records are stored in --runs-dir, KOPSRUN_RUNS, or ~/.local/state/kopsrun/runs",
            ),
            _ => CliFailure::new(ExitKind::Input, error.to_string())
                .hint(suggest_command("list the runs", "kopsrun runs")),
        }
    }
}
