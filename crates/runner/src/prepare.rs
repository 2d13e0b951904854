//! From a request to runs: everything is read and checked first.

use super::custom_stats::CustomStats;
use super::facts::FactCache;
use super::host_states::RunRecap;
use super::request::{PlayError, PlaySource, PlaybookRequest, PlaybookSummary};
use super::run::{PlaybookRun, StopReason};
use super::run_state::{SharedRunState, lock};
use super::shadow::ShadowReplay;
use super::shards::ShardGroup;
use super::tags::TagSelection;
use super::task_variables::fault;
use super::transport::{ChecksumCache, HostTransport};
use indexmap::IndexMap;
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_language::inventory::{InventoryVar, InventoryVars, UnknownNamePolicy};
use kopsrun_language::playbook::{
    InheritedKeyword, Play, PlayStrategy, PlaybookLoader, PlaybookSettings, ReadingRules,
    VersionMismatchPolicy,
};
use kopsrun_language::source_location::{Diagnostic, SourceLocation};
use kopsrun_language::template::{Templar, TemplateSettings};
use kopsrun_language::value::Value;
use kopsrun_language::vars::{HostScope, LearnedVars};
use kopsrun_language::yaml::DuplicateKeyPolicy;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::Semaphore;

/// The variables that `-e` gives.
pub(super) fn extra_vars(request: &PlaybookRequest) -> Arc<InventoryVars> {
    let place = SourceLocation::file(Path::new("-e"));
    let vars = request.extra_vars.iter().map(|(name, value)| {
        let value = value.clone();
        let place = place.clone();
        (name.clone(), InventoryVar { value, place })
    });
    Arc::new(vars.collect())
}

/// Reads playbooks as the request says, to run them.
pub(super) fn loader(request: &PlaybookRequest, extra: &Arc<InventoryVars>) -> PlaybookLoader {
    reader(request, extra, false)
}

/// The same, perhaps only to list what they hold.
pub(super) fn reader(
    request: &PlaybookRequest,
    extra: &Arc<InventoryVars>,
    listing: bool,
) -> PlaybookLoader {
    let environment = Arc::clone(&request.environment);
    let vault = Arc::clone(&request.vault);
    let ansible = request.ansible.clone();
    let (native, semantics) = (request.native, request.semantics);
    let only_reads = request.only_reads();
    let prefers_built_in = request.prefers_built_in;
    let replay = request.shadow.as_ref().map(ShadowReplay::lookup_source);
    PlaybookLoader::new(PlaybookSettings {
        statics: statics(request),
        roles_path: request.roles_path.clone(),
        collections_path: request.collections_path.clone(),
        extra_vars: Arc::clone(extra),
        vault: Arc::clone(&request.vault),
        keywords: keywords(request),
        strategy: strategy(request),
        library: request.library.clone(),
        ansible: request.ansible.clone(),
        listing,
        rules: reading_rules(request),
        render: Arc::new(move |var, layers| {
            let scope = HostScope {
                magic: Vec::new(),
                extra: Arc::new(InventoryVars::new()),
                frame: None,
                play: None,
                files: layers.clone(),
                roles: Arc::from([]),
                learned: Arc::new(LearnedVars::default()),
                inventory: Arc::new(InventoryVars::new()),
                connection: None,
                settings: Arc::default(),
            };
            let settings = TemplateSettings {
                environment: Arc::clone(&environment),
                vault: Arc::clone(&vault),
                ansible: ansible.clone(),
                prefers_built_in,
                native,
                semantics,
                only_reads,
                replay: replay.clone(),
                ..TemplateSettings::default()
            };
            Templar::new(Arc::new(scope), Arc::new(settings))
                .render(&var.value)
                .map_err(|error| fault(error).at(&var.place))
        }),
    })
}

/// What ansible.cfg says of how files and roles are read.
fn reading_rules(request: &PlaybookRequest) -> ReadingRules {
    let text = |name| request.config_text(name).unwrap_or_default();
    ReadingRules {
        private_role_vars: request.private_role_vars == Some(true),
        duplicate_keys: DuplicateKeyPolicy::from_setting(&text("DUPLICATE_YAML_DICT_KEY")),
        yaml_extensions: request.config_list("YAML_FILENAME_EXTENSIONS"),
        semantics: request.semantics,
        prefers_built_in: request.prefers_built_in,
        version_mismatch: match &*text("COLLECTIONS_ON_ANSIBLE_VERSION_MISMATCH") {
            "error" => VersionMismatchPolicy::Fails,
            "ignore" => VersionMismatchPolicy::Ignores,
            _ => VersionMismatchPolicy::Warns,
        },
    }
}

/// What ansible.cfg says of plays that don't say it themselves.
fn keywords(request: &PlaybookRequest) -> Vec<(InheritedKeyword, InventoryVar)> {
    let place = SourceLocation::file(Path::new("ansible.cfg"));
    let settings = [
        ("ANY_ERRORS_FATAL", InheritedKeyword::AnyErrorsFatal),
        ("DEFAULT_NO_LOG", InheritedKeyword::NoLog),
        ("TASK_TIMEOUT", InheritedKeyword::Timeout),
    ];
    let set = settings.into_iter().filter_map(|(name, keyword)| {
        let value = request.config.get(name)?.clone();
        let place = place.clone();
        value
            .truthy()
            .then_some((keyword, InventoryVar { value, place }))
    });
    set.collect()
}

fn strategy(request: &PlaybookRequest) -> PlayStrategy {
    let name = request.config.get("DEFAULT_STRATEGY").map(Value::to_text);
    let name = name.as_deref().and_then(|name| name.rsplit('.').next());
    match name.map(|name| name.strip_prefix("mitogen_").unwrap_or(name)) {
        Some("free") => PlayStrategy::Free,
        Some("host_pinned") => PlayStrategy::HostPinned,
        _ => PlayStrategy::Linear,
    }
}

/// Magic variables that need no host.
fn statics(request: &PlaybookRequest) -> Arc<InventoryVars> {
    let place = SourceLocation::file(Path::new("the command line"));
    let all = [
        ("groups", super::run_state::groups(&request.inventory)),
        ("ansible_version", super::task_variables::version(request)),
        ("ansible_check_mode", Value::Bool(request.check)),
        ("ansible_diff_mode", Value::Bool(request.diff)),
        (
            "ansible_verbosity",
            Value::Int(i64::from(request.verbosity)),
        ),
    ];
    let vars = all.into_iter().map(|(name, value)| {
        let place = place.clone();
        (name.to_owned(), InventoryVar { value, place })
    });
    Arc::new(vars.collect())
}

/// A playbook that was read and found right.
struct PreparedPlaybook {
    /// The playbook, as it was given.
    path: Option<PathBuf>,
    loader: PlaybookLoader,
    dir: PathBuf,
    plays: Vec<Arc<Play>>,
    warnings: Vec<Diagnostic>,
}

/// Fails with what a run would refuse before its first connection. Unlike [`crate::list()`], it checks templates too.
/// It also fails for vaulted data that the playbooks name and no secret decrypts, which a run finds only when it gets there.
pub fn check(request: &PlaybookRequest) -> Result<(), PlayError> {
    read(request, &extra_vars(request)).map_err(PlayError::Refused)?;
    super::vault_check::check(request).map_err(|fault| PlayError::Refused(vec![fault]))
}

/// Reads everything, checks it, and runs it.
pub(super) async fn run(
    request: &PlaybookRequest,
    connect: Arc<dyn HostTransport>,
    sink: Arc<dyn EventSink>,
) -> Result<PlaybookSummary, PlayError> {
    let extra = extra_vars(request);
    let ready = read(request, &extra).map_err(PlayError::Refused)?;
    let together = match &request.shard {
        Some(shard) => match ShardGroup::join(shard, &sink, &request.cancel).await {
            Ok(together) => Some(Arc::new(together)),
            Err(StopReason::Fault(fault)) => return Err(PlayError::Stopped(fault)),
            Err(_) => {
                return Ok(PlaybookSummary {
                    interrupted: true,
                    ..PlaybookSummary::default()
                });
            }
        },
        None => None,
    };
    let result = run_all(request, ready, extra, together.clone(), connect, sink).await;
    if let Some(together) = together {
        together.leave(&describe_end(&result)).await;
    }
    result
}

/// How a run ended, for the other shards.
fn describe_end(result: &Result<PlaybookSummary, PlayError>) -> String {
    match result {
        Ok(summary) if summary.interrupted => "interrupted".to_owned(),
        Ok(_) => "it has ended".to_owned(),
        Err(error) => error.to_string(),
    }
}

/// Runs what was read.
async fn run_all(
    request: &PlaybookRequest,
    ready: Vec<PreparedPlaybook>,
    extra: Arc<InventoryVars>,
    together: Option<Arc<ShardGroup>>,
    connect: Arc<dyn HostTransport>,
    sink: Arc<dyn EventSink>,
) -> Result<PlaybookSummary, PlayError> {
    let width = request.width();
    // Facts, added hosts and failures go on from one playbook to the next.
    let store = Arc::new(SharedRunState::new(Arc::clone(&request.inventory)));
    if let Some(shadow) = &request.shadow {
        shadow.load_facts(&store);
    }
    let recap = Arc::new(RunRecap::default());
    let stats = Arc::new(CustomStats::default());
    let sums = Arc::new(ChecksumCache::default());
    let mut waiting = request.start_at.is_some();
    let mut outcome = Ok(true);
    // Those of other shards included.
    let (mut hosts, mut exit_code) = (IndexMap::new(), 0);
    for one in ready {
        let run = Arc::new(PlaybookRun {
            request: request.clone(),
            connect: Arc::clone(&connect),
            sink: Arc::clone(&sink),
            loader: one.loader,
            store: Arc::clone(&store),
            recap: Arc::clone(&recap),
            extra: Arc::clone(&extra),
            dir: one.dir,
            beside: Mutex::default(),
            tags: TagSelection::new(&request.tags, &request.skip_tags),
            forks: Arc::new(Semaphore::new(width)),
            width,
            cache: FactCache::from_settings(&request.facts),
            members: OnceLock::new(),
            sums: Arc::clone(&sums),
            stats: Arc::clone(&stats),
            warned: Mutex::default(),
            waiting: Mutex::new(waiting),
            broken: Mutex::default(),
            together: together.clone(),
            steps: Mutex::new(request.step.is_some()),
        });
        for warning in &one.warnings {
            let at = warning.place.as_ref().map(|place| format!(" ({place})"));
            run.warn(&format!("{}{}", warning.message, at.unwrap_or_default()));
        }
        run.load_facts();
        if let Some(path) = &one.path {
            sink.emit(RunEvent::PlaybookStarted {
                path: path.display().to_string(),
                plays: one.plays.len(),
                check: request.check,
            });
        }
        outcome = run.plays(&one.plays).await;
        run.remember_members();
        waiting = *lock(&run.waiting);
        let order = store.inventory().hosts();
        (hosts, exit_code) = (recap.table(&order), recap.exit_code());
        if let (Some(together), true, false) =
            (&together, outcome.is_ok(), request.cancel.is_cancelled())
        {
            match together.after_playbook(&hosts, exit_code, &order).await {
                Ok((code, all)) => (exit_code, hosts) = (code, all),
                Err(StopReason::Fault(fault)) => outcome = Err(PlayError::Stopped(fault)),
                Err(_) => outcome = Ok(false),
            }
        }
        if outcome.is_ok() {
            if let Some(path) = &one.path {
                super::retry::write(path, request, &recap, sink.as_ref());
            }
            let custom = stats.all();
            sink.emit(RunEvent::Stats {
                hosts: hosts.clone(),
                custom,
            });
        }
        if !matches!(outcome, Ok(true)) || exit_code != 0 {
            break;
        }
    }
    let summary = PlaybookSummary {
        hosts,
        exit_code,
        interrupted: request.cancel.is_cancelled(),
        matched_hosts: store.matched_hosts.load(Ordering::Relaxed),
    };
    outcome?;
    if waiting && !summary.interrupted {
        let wanted = request.start_at.as_deref().unwrap_or_default();
        sink.emit(RunEvent::Note {
            level: MessageLevel::Error,
            text: format!(
                "No matching task \"{wanted}\" found. Note: --start-at-task can only follow static includes."
            ),
            host: None,
        });
    }
    Ok(summary)
}

/// Everything that the request names, or every fault in it.
fn read(
    request: &PlaybookRequest,
    extra: &Arc<InventoryVars>,
) -> Result<Vec<PreparedPlaybook>, Vec<Diagnostic>> {
    let (mut ready, mut faults) = (Vec::new(), Vec::new());
    let select = |pattern: &str, unknown| {
        let inventory = &request.inventory;
        inventory.select(pattern, request.limit.as_deref(), unknown)
    };
    match &request.source {
        PlaySource::Playbooks(paths) => {
            for path in paths {
                let loader = loader(request, extra);
                match loader.playbook(path) {
                    Ok(playbook) => ready.push(PreparedPlaybook {
                        path: Some(path.clone()),
                        loader,
                        dir: playbook.dir,
                        plays: playbook.plays,
                        warnings: playbook.warnings,
                    }),
                    Err(mut found) => faults.append(&mut found),
                }
            }
            // A limit that leaves nobody is a mistake of the person who typed it.
            let nobody =
                select("all", UnknownNamePolicy::Warn).is_ok_and(|left| left.hosts.is_empty());
            if request.limit.is_some() && nobody {
                faults.extend(select("all", UnknownNamePolicy::Fault).err());
            }
        }
        PlaySource::Task {
            pattern,
            module,
            args,
        } => {
            let loader = loader(request, extra);
            let dir = request.working_directory.clone();
            match super::adhoc::plays(&loader, pattern, module, args, &dir) {
                Ok(plays) => ready.push(PreparedPlaybook {
                    path: None,
                    loader,
                    dir,
                    plays,
                    warnings: Vec::new(),
                }),
                Err(mut found) => faults.append(&mut found),
            }
            faults.extend(select(pattern, UnknownNamePolicy::Fault).err());
        }
    }
    if faults.is_empty() {
        Ok(ready)
    } else {
        Err(faults)
    }
}
