//! Code that `play` and `exec` share: it runs a request with a run record, and returns Ansible's
//! exit codes.

use super::connection_pool;
use super::context::CommandContext;
use super::etcd_fact_cache;
use super::failure::{CliFailure, ExitKind};
use super::operation_args::OperationArgs;
use super::profile::{self, ProfileFormat};
use super::run_record;
use super::warnings;
use crate::journal::{self, EventSink, RunEnd, RunEvent};
use crate::language::inventory::{Inventory, UnknownNamePolicy};
use crate::language::source_location::DiagnosticCause;
use crate::runner::profile::RunProfile;
use crate::runner::{
    self, FactSettings, GatheringPolicy, PlayError, PlaybookRequest, PlaybookSummary, SshTransport,
};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Handles the warnings about patterns that match no host, as the setting `host_pattern_mismatch`
/// specifies: ignores them, shows them, or fails.
fn mismatch(warnings: &[String], context: &CommandContext) -> Result<(), CliFailure> {
    let policy = context.config.text("HOST_PATTERN_MISMATCH");
    for warning in warnings {
        match policy.as_str() {
            "ignore" => {}
            "error" => return Err(CliFailure::new(ExitKind::Error, warning)),
            _ => warnings::show(warning, context),
        }
    }
    Ok(())
}

/// Returns the directories that are searched for collections after those next to the playbook.
pub(super) fn collections_path(context: &CommandContext) -> Vec<PathBuf> {
    let mut paths = context.config.paths("COLLECTIONS_PATHS");
    if context.config.flag("COLLECTIONS_SCAN_SYS_PATH") {
        paths.extend(installed_collections(&ansible_python(context), context));
    }
    paths
}

/// Returns the collection directories on the `sys.path` of ansible-core's Python, such as that of
/// the package `ansible`. Asking Python would cost a process in every run, so this searches the
/// places where pip and distributions install packages.
pub(super) fn installed_collections(python: &Path, context: &CommandContext) -> Vec<PathBuf> {
    let own = python.parent().and_then(Path::parent);
    let prefixes = match own {
        Some(venv) if venv.join("pyvenv.cfg").exists() => vec![venv.to_owned()],
        _ => [&context.home.join(".local"), Path::new("/usr/local")]
            .into_iter()
            .chain(own.or(Some(Path::new("/usr"))))
            .map(Path::to_owned)
            .collect(),
    };

    let exported = context.variable("PYTHONPATH").into_iter();
    let mut packages: Vec<PathBuf> = exported.flat_map(std::env::split_paths).collect();
    for prefix in prefixes {
        let versions = std::fs::read_dir(prefix.join("lib")).into_iter().flatten();
        let mut found: Vec<PathBuf> = versions
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("python3"))
            .flat_map(|entry| {
                ["site-packages", "dist-packages"].map(|name| entry.path().join(name))
            })
            .collect();
        found.sort();
        packages.extend(found);
    }

    let collections = packages.iter().map(|dir| dir.join("ansible_collections"));
    collections.filter(|dir| dir.is_dir()).collect()
}

/// Returns the interpreter of the `ansible-playbook` on `PATH`, or else `python3`.
pub(super) fn ansible_python(context: &CommandContext) -> PathBuf {
    let path = context.environment.get("PATH").cloned().unwrap_or_default();
    std::env::split_paths(&path)
        .find_map(|dir| interpreter(&dir.join("ansible-playbook")))
        .unwrap_or_else(|| PathBuf::from("python3"))
}

/// Returns the Python in the shebang line of `script`, or `None` if that line names no Python.
fn interpreter(script: &Path) -> Option<PathBuf> {
    let mut first = String::new();
    let file = std::fs::File::open(script).ok()?.take(256);
    BufReader::new(file).read_line(&mut first).ok()?;
    let python = first.strip_prefix("#!")?.split_whitespace().next()?;
    python.contains("python").then(|| PathBuf::from(python))
}

/// The name of the fact cache in etcd. Ansible has no such plugin.
pub(crate) const ETCD: &str = "etcd";

/// Returns the configured gathering policy and fact cache. By default, as in Ansible, no facts are
/// cached between runs.
pub(crate) fn facts(context: &CommandContext) -> FactSettings {
    let config = &context.config;
    let gathering = match config.text("DEFAULT_GATHERING").as_str() {
        "smart" => GatheringPolicy::Smart,
        "explicit" => GatheringPolicy::Explicit,
        _ => GatheringPolicy::Implicit,
    };
    let seconds = config.integer("CACHE_PLUGIN_TIMEOUT");
    let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());

    let cache = config.text("CACHE_PLUGIN");
    let is_file_cache = cache.ends_with("jsonfile");
    let is_shared = cache == ETCD;
    if !is_file_cache && !is_shared && !cache.ends_with("memory") {
        let text = format!(
            "the fact cache {cache} is a Python plugin, so facts are kept for this run only (use fact_caching = jsonfile or etcd)"
        );
        warnings::show(&text, context);
    }

    let folder = config.path("CACHE_PLUGIN_CONNECTION");
    let folder = if is_shared {
        Some(shared_facts(context))
    } else {
        is_file_cache.then(|| folder.unwrap_or_else(|| own_facts(context)))
    };

    FactSettings {
        gathering,
        cache: folder,
        prefix: config.text("CACHE_PLUGIN_PREFIX"),
        ttl: Duration::from_secs(seconds.unwrap_or(0)),
        flush: false,
    }
}

/// Returns the directory of the fact cache for when no setting names one. Ansible refuses
/// `jsonfile` in that case.
pub(crate) fn own_facts(context: &CommandContext) -> PathBuf {
    context.state().join("facts")
}

/// Returns the local directory for the facts that several operators share through etcd.
pub(crate) fn shared_facts(context: &CommandContext) -> PathBuf {
    context.state().join("shared-facts")
}

/// Runs the plays and records how they ended.
pub(crate) fn run(
    mut request: PlaybookRequest,
    options: &OperationArgs,
    record: journal::RecordedRun,
    wanted: &ProfileFormat,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let pool = connection_pool::pool(&options.connection, context)?;
    let profile = (!wanted.is_nothing()).then(Arc::<RunProfile>::default);
    request.profile.clone_from(&profile);
    let record = Arc::new(record);

    let ended = super::block_on(context, async {
        let sink: Arc<dyn EventSink> = Arc::clone(&record) as Arc<dyn EventSink>;
        let links = SshTransport::new(pool).with_profile(profile.clone());
        let shared = etcd_fact_cache::open(context).await?;
        let result = runner::run(&request, Arc::new(links), sink).await;
        if let Some(shared) = shared {
            shared.send(context).await;
        }

        let inventory = &request.inventory;
        let result = result.and_then(|summary| {
            let is_idle = !summary.matched_hosts && !summary.interrupted;
            if is_idle && inventory.hosts().is_empty() && !context.as_ansible {
                let faults =
                    CliFailure::no_hosts(inventory).complete_faults(&context.hint_completer);
                let faults = faults.into_iter().map(|(fault, _)| fault);
                Err(PlayError::Refused(faults.collect()))
            } else {
                Ok(summary)
            }
        });

        let code = finish(result, record.as_ref())?;
        if let Some(profile) = &profile {
            profile::write_profile(profile, wanted, record.as_ref(), context)?;
        }
        Ok(code)
    });
    super::run_record::share_play(&record, request.inventory, options, context);
    ended
}

/// Records the end of the run and returns Ansible's exit code.
pub(crate) fn finish(
    result: Result<PlaybookSummary, PlayError>,
    record: &dyn EventSink,
) -> Result<u8, CliFailure> {
    let (end, exit_code) = match &result {
        Ok(summary) if summary.interrupted => (RunEnd::Interrupted, ExitKind::Interrupted.code()),
        Ok(summary) if summary.exit_code == 0 => (RunEnd::Done, 0),
        Ok(summary) => (RunEnd::Failed, summary.exit_code),
        Err(error @ PlayError::Refused(_)) => (RunEnd::Refused, error.exit_code()),
        Err(error @ PlayError::Stopped(_)) => (RunEnd::Failed, error.exit_code()),
    };

    let finished = RunEvent::RunFinished {
        end,
        exit_code,
        message: None,
        next: Vec::new(),
        commands: None,
    };
    record
        .emit_synced(finished)
        .map_err(run_record::unwritable)?;
    result.map(|_| exit_code).map_err(CliFailure::from)
}

impl From<PlayError> for CliFailure {
    fn from(error: PlayError) -> Self {
        match error {
            PlayError::Refused(faults) => CliFailure {
                kind: match faults.first().map(|fault| fault.cause) {
                    Some(DiagnosticCause::Absent) => ExitKind::Broken,
                    Some(DiagnosticCause::Choice) => ExitKind::Usage,
                    _ => ExitKind::Input,
                },
                faults,
                hints: Vec::new(),
            },
            PlayError::Stopped(fault) => CliFailure {
                kind: match fault.cause {
                    DiagnosticCause::Locked => ExitKind::Locked,
                    _ => ExitKind::Broken,
                },
                faults: vec![fault],
                hints: Vec::new(),
            },
        }
    }
}

/// Refuses a pattern and a limit that leave no host, as Ansible's commands do before they start.
pub(crate) fn some_hosts(
    inventory: &Inventory,
    pattern: &str,
    limit: Option<&str>,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    if inventory.hosts().is_empty() {
        if context.config.flag("LOCALHOST_WARNING") {
            let text = "provided hosts list is empty, only localhost is available. Note that the implicit localhost \
                        does not match 'all'";
            warnings::show(text, context);
        }
        return Ok(());
    }

    let selection = inventory.select(pattern, limit, UnknownNamePolicy::Warn)?;
    mismatch(&selection.warnings, context)?;
    if selection.hosts.is_empty() {
        let message =
            "Specified inventory, host pattern and/or --limit leaves us with no hosts to target.";
        let mut failure = CliFailure::new(ExitKind::Error, message);
        // Add the hints that name the unknown host or group and suggest similar names.
        if let Err(fault) = inventory.select(pattern, limit, UnknownNamePolicy::Fault) {
            failure = fault.hints.into_iter().fold(failure, CliFailure::hint);
        }
        return Err(failure);
    }
    Ok(())
}
