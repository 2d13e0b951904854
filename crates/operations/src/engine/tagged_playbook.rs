//! Parts of a step file: one tag of a playbook on one host, inside of a run.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::playbook_path;
use indexmap::IndexMap;
use kopsrun_journal::{EventSink, RecordedRun, RunEvent, TaskStatus};
use kopsrun_language::value::Value;
use kopsrun_runner::PlayError;
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use tokio_util::sync::CancellationToken;

/// A step file and the run that it is for.
#[derive(Clone, Copy)]
pub(crate) struct StepFileRun<'a> {
    pub(crate) site: &'a ClusterSite,
    pub(crate) run: &'a Arc<RecordedRun>,
    /// Its name among the playbooks, or the path of the operator's own.
    pub(crate) file: &'a str,
}

impl StepFileRun<'_> {
    /// Run one part on one host.
    pub(crate) async fn run(
        self,
        host: &str,
        part: &str,
        vars: IndexMap<String, Value>,
    ) -> Result<(), StepFailure> {
        let request = self.request(host, part, vars)?;
        let what = format!("the tag '{part}' of the step file");
        let unreached = UnreachedDelegate::AsThePlaySays;
        play(self.site, self.run, &request, host, &what, unreached).await
    }

    /// Find what is wrong with the step file while nothing has been changed yet.
    pub(crate) fn check(
        self,
        host: &str,
        part: &str,
        vars: IndexMap<String, Value>,
    ) -> Result<(), StepFailure> {
        let request = self.request(host, part, vars)?;
        let listings = kopsrun_runner::list(&request).map_err(|error| faults(&error))?;
        let plays = listings.iter().flat_map(|listing| &listing.plays);
        let mut tags = plays
            .flat_map(|play| &play.tasks)
            .flat_map(|task| &task.tags);
        match tags.any(|tag| tag == part) {
            true => Ok(()),
            false => Err(StepFailure::new(format!(
                "{} has no task with the tag '{part}'",
                self.file
            ))
            .hint("if there is nothing to do, add a `meta: noop` task with that tag")),
        }
    }

    fn request(
        self,
        host: &str,
        part: &str,
        vars: IndexMap<String, Value>,
    ) -> Result<kopsrun_runner::PlaybookRequest, StepFailure> {
        let file = playbook_path::locate(self.site.steps.as_deref(), self.run.dir(), self.file)
            .map_err(|e| {
                StepFailure::new(format!("the built-in step files can't be written: {e}"))
            })?;
        let is_built_in = file.playbook.starts_with(self.run.dir());
        let mut request = request(self.site, file.playbook, host, vars);
        // The checks ran as root. Variables of the inventory would win over the play's `become`, in the middle of the operation.
        if is_built_in {
            request.extra_vars.extend(self::vars([
                ("ansible_become", Json::from(true)),
                ("ansible_become_user", Json::from("root")),
            ]));
        }
        // The step files refuse to run without it.
        (request.extra_vars).insert("kopsrun_step_hosts".to_owned(), Value::name("all"));
        request.extra_vars.extend(self::vars([(
            "kopsrun_copy_whole",
            Json::from(crate::saved_files::COPY_WHOLE),
        )]));
        request.roles_path.splice(0..0, file.roles);
        request.system_path = true;
        request.tags = vec![part.to_owned()];
        Ok(request)
    }
}

/// What a playbook is told. Text is data there, and never templated.
pub(crate) fn vars<'a>(told: impl IntoIterator<Item = (&'a str, Json)>) -> IndexMap<String, Value> {
    let told = told.into_iter();
    told.map(|(name, value)| (name.to_owned(), Value::from_json(&value)))
        .collect()
}

/// What it takes to run a playbook on one host, as the operator runs his own.
pub(crate) fn request(
    site: &ClusterSite,
    playbook: PathBuf,
    host: &str,
    vars: IndexMap<String, Value>,
) -> kopsrun_runner::PlaybookRequest {
    let mut request = site.request.clone();
    request.source = kopsrun_runner::PlaySource::Playbooks(vec![playbook]);
    request.limit = Some(host.to_owned());
    // What the operator said with -e stays, where it isn't what kopsrun knows better.
    request.extra_vars.extend(vars);
    // A part is short and ends whole; undoing runs parts too, after the operator has stopped the run.
    request.cancel = CancellationToken::new();
    request
}

/// What it means when a task can't reach the host that it is delegated to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnreachedDelegate {
    AsThePlaySays,
    /// For a play that ignores unreachable hosts only because its own is off.
    Fails,
}

/// Run it inside of the run. `what` is told when it fails without a word.
pub(crate) async fn play(
    site: &ClusterSite,
    run: &Arc<RecordedRun>,
    request: &kopsrun_runner::PlaybookRequest,
    host: &str,
    what: &str,
    unreached: UnreachedDelegate,
) -> Result<(), StepFailure> {
    let watch = Arc::new(FailureWatch {
        run: Arc::clone(run),
        failed: Mutex::default(),
        unreached_delegate: OnceLock::new(),
    });
    let sink: Arc<dyn EventSink> = Arc::clone(&watch) as Arc<dyn EventSink>;
    let summary = kopsrun_runner::run(request, Arc::clone(&site.connect), sink)
        .await
        .map_err(|error| faults(&error))?;
    if unreached == UnreachedDelegate::Fails
        && let Some(why) = watch.unreached_delegate.get()
    {
        return Err(StepFailure::new(format!("{what}: {why}")));
    }
    match summary.exit_code {
        0 => Ok(()),
        _ => Err(watch.failure(host, what)),
    }
}

/// Find what is wrong with a playbook, without a connection.
pub(crate) fn check(request: &kopsrun_runner::PlaybookRequest) -> Result<(), StepFailure> {
    kopsrun_runner::list(request).map_err(|error| faults(&error))?;
    Ok(())
}

fn faults(error: &PlayError) -> StepFailure {
    let mut failure = StepFailure::new(error.to_string());
    for fault in error.faults() {
        if let Some(place) = &fault.place {
            failure.hints.push(format!("{place}: {}", fault.message));
        }
        failure.hints.extend(fault.hints.iter().cloned());
    }
    failure
}

/// Passes events on and remembers the failures among them.
struct FailureWatch {
    run: Arc<RecordedRun>,
    failed: Mutex<BTreeSet<(String, String)>>,
    unreached_delegate: OnceLock<String>,
}

impl FailureWatch {
    fn failure(&self, host: &str, what: &str) -> StepFailure {
        let failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let each: Vec<String> = failed
            .iter()
            .map(|(task, why)| format!("'{task}': {why}"))
            .collect();
        StepFailure::new(match each.as_slice() {
            [] => format!("{host}: {what} failed"),
            each => format!("{host}: {}", each.join("; ")),
        })
    }

    fn notice(&self, event: &RunEvent) {
        if let RunEvent::HostResult {
            task,
            result,
            message,
            delegate,
            ..
        } = event
            && result["unreachable"] == true
            && !delegate.is_none()
        {
            let why = message.as_deref().unwrap_or("unreachable");
            self.unreached_delegate
                .get_or_init(|| format!("'{task}': {why}"));
        }
        if let RunEvent::HostResult {
            task,
            status: TaskStatus::Failed | TaskStatus::Unreachable,
            message,
            ..
        } = event
        {
            let why = message.clone().unwrap_or_default();
            self.failed
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert((task.clone(), why));
        }
    }
}

impl EventSink for FailureWatch {
    fn emit(&self, event: RunEvent) {
        self.notice(&event);
        // The end of a play isn't the end of the run; its recap would only puzzle.
        if !matches!(event, RunEvent::Stats { .. }) {
            self.run.emit(event);
        }
    }

    fn emit_synced(&self, event: RunEvent) -> io::Result<()> {
        self.notice(&event);
        self.run.emit_synced(event)
    }
}
