//! One run of a scheduled job: creates a backup set, verifies it, prunes old sets, and reports.

use super::{RunScheduleArgs, find_job, job_key};
use crate::backup::{self, BackupSet};
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::run_record;
use crate::cli::shared_args::RecordArgs;
use crate::commands::backup::{TAKEN, USABLE};
use crate::journal;
use crate::tools::backup::schedule::{JobHistory, ScheduledJob, metrics};
use host::files::put;
use jiff::Timestamp;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

pub(super) fn run(args: &RunScheduleArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let name = &args.name;
    let installed = context.schedules();
    let jobs = if args.trial {
        installed.trials()
    } else {
        installed.clone()
    };
    let job = find_job(&jobs, name)?;
    args.cluster.check(&job, context)?;

    if args.spread {
        let delay = rand::random_range(0..=job.timing.jitter);
        std::thread::sleep(Duration::from_secs(delay));
    }
    let Some(_lock) = installed.lock(name).map_err(CliFailure::internal)? else {
        return Err(CliFailure::new(
            ExitKind::Locked,
            format!("{name} is still running"),
        ));
    };

    let mut history = jobs.history(name);
    history.started = Some(Timestamp::now());
    let begin = Instant::now();
    let result = run_commands(&job, &mut history, context);
    history.seconds = begin.elapsed().as_secs_f64();

    match &result {
        Ok(()) => {
            history.failures = 0;
            history.message = "done".to_owned();
        }
        Err((_, why)) => {
            history.failures += 1;
            history.message.clone_from(why);
        }
    }
    jobs.remember(name, &history)
        .map_err(CliFailure::internal)?;
    write_metrics(&job, &history)?;

    match result {
        Ok(()) => {
            if !history.missing_hosts.is_empty() {
                let hosts = history.missing_hosts.join(", ");
                context.print(&format!(
                    "{name} took a snapshot, but the set lacks the files of {hosts}\n"
                ))?;
            }
            if let Some(url) = &job.ping {
                ping(url)?;
            }
            Ok(0)
        }
        Err((code, why)) => {
            context.print(&format!("{name} failed: {why}\n"))?;
            if let Some(url) = &job.ping_failure {
                ping(url)?;
            }
            Ok(code)
        }
    }
}

pub(super) fn write_metrics(job: &ScheduledJob, history: &JobHistory) -> Result<(), CliFailure> {
    let Some(file) = &job.metrics else {
        return Ok(());
    };
    // The file is world-readable, because the metrics collector runs as another user.
    put(file, metrics(&job.name, history).as_bytes(), 0o644)
        .map_err(|error| super::file_failure(file, &error))
}

/// Runs the job's commands in order, and updates `history`. The error has the exit code and the
/// message of the failure.
fn run_commands(
    job: &ScheduledJob,
    history: &mut JobHistory,
    context: &CommandContext,
) -> Result<(), (u8, String)> {
    let command = |words: &[String]| {
        let failed = |code, why: String| (code, format!("{}: {why}", words[..2].join(" ")));
        let begin = Timestamp::now();
        match crate::cli::run_command_line(words, &job.directory) {
            Ok(0) => Ok(()),
            Ok(code) => {
                let why = end_message_since(begin, context);
                Err(failed(
                    code,
                    why.unwrap_or_else(|| format!("exit code {code}")),
                ))
            }
            Err(failure) => {
                let why = failure.faults.first().map(|f| f.message.clone());
                crate::cli::report(&failure, context);
                Err(failed(failure.kind.code(), why.unwrap_or_default()))
            }
        }
    };

    let taken = command(&job.create);
    let Some(set) = history
        .started
        .and_then(|then| set_taken_since(then, context))
    else {
        taken?;
        return Err((
            ExitKind::Failed.code(),
            "no new backup set was created".to_owned(),
        ));
    };

    history.size = set.manifest.stored.iter().map(|s| s.size).sum();
    let snapshot = set.manifest.snapshot.as_ref();
    history.revision = snapshot.map_or(0, |s| s.summary.revision);
    history.set = Some(set.manifest.set.clone());
    history.missing_hosts = set
        .manifest
        .missing
        .iter()
        .map(|missing| missing.node.clone())
        .collect();

    // A usable set counts as a success without some hosts: then the snapshot is needed most.
    let run = history
        .started
        .and_then(|then| own_run_since(then, context));
    let record = run.map(|(root, id)| root.join(id)).unwrap_or_default();
    let taken = if record.join(USABLE).exists() {
        Ok(())
    } else {
        taken
    };
    if set.manifest.lacks_essentials() {
        return taken;
    }
    history.succeeded = Some(set.manifest.taken);

    // A failed store makes the run fail only at the end: the set exists and is worth verifying.
    if let Some(words) = &job.drill {
        let name = std::slice::from_ref(&set.manifest.set);
        command(&[words.as_slice(), name].concat())?;
        history.verified = Some(Timestamp::now());
    }
    job_key::check_key(job, &record, context).map_err(|why| (ExitKind::Failed.code(), why))?;

    // Each location keeps its own newest sets, and a full store gets room only by pruning.
    let pruned = job.prune.as_deref().map_or(Ok(()), command);
    taken.and(pruned)
}

/// Returns the directory of run records and the ID of this process's last run since `then`, or
/// `None` if there is none. The process ID is compared because other jobs run at the same time.
fn own_run_since(then: Timestamp, context: &CommandContext) -> Option<(PathBuf, String)> {
    let runs_dir = context.variable("KOPSRUN_RUNS").map(PathBuf::from);
    let root = run_record::root(&RecordArgs { runs_dir }, context);
    let runs = journal::list_since(&root, then).ok()?;
    let is_own = |run: &&journal::RunSummary| run.meta.pid == std::process::id();
    let run = runs
        .iter()
        .filter(is_own)
        .max_by_key(|run| run.meta.started)?;
    Some((root, run.meta.id.clone()))
}

/// Returns the final message of this process's last run, or `None` if it didn't finish after
/// `then`.
fn end_message_since(then: Timestamp, context: &CommandContext) -> Option<String> {
    let (root, id) = own_run_since(then, context)?;
    let last = journal::open(&root, &id).ok()?.1.pop()?;
    match last.event {
        journal::RunEvent::RunFinished { message, .. } if last.time >= then => message,
        _ => None,
    }
}

/// Loads the backup set named in the record of this process's last run since `then`. Returns `None`
/// if the run created no set, or if the set can't be loaded.
fn set_taken_since(then: Timestamp, context: &CommandContext) -> Option<BackupSet> {
    let (root, id) = own_run_since(then, context)?;
    let place = std::fs::read_to_string(root.join(id).join(TAKEN)).ok()?;
    let place = Path::new(&place);
    let directory = backup::SetDirectory::in_state(&context.state()).at(place.parent()?.to_owned());
    backup::load(&directory, place.file_name()?.to_str()?).ok()
}

/// Requests `url` with curl. The URL is a secret, so it is passed on standard input.
fn ping(url: &str) -> Result<(), CliFailure> {
    let failed = |why: String| CliFailure::new(ExitKind::Failed, format!("the ping failed: {why}"));
    let mut child = Command::new("curl")
        .args([
            "-fsS",
            "-m",
            "20",
            "--retry",
            "3",
            "-o",
            "/dev/null",
            "-K",
            "-",
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| failed(format!("curl: {error}")))?;

    let quoted = url.replace('\\', "\\\\").replace('"', "\\\"");
    if let Some(stdin) = child.stdin.as_mut() {
        writeln!(stdin, "url = \"{quoted}\"").map_err(|error| failed(error.to_string()))?;
    }

    let output = child
        .wait_with_output()
        .map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(failed(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        ))
    }
}
