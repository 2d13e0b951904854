//! Runs a part of a step file inside a run: one tag of a playbook, on one host.

use crate::cluster_site::ClusterSite;
use crate::playbook_path::{self, StepFile};
use crate::{OperationError, RunContext};
use indexmap::IndexMap;
use kopsrun_journal::{EventSink, MessageLevel, RecordedRun, ResultDetail, RunEvent, TaskStatus};
use kopsrun_language::lint::LintLevel;
use kopsrun_language::value::Value;
use kopsrun_runner::{PlayError, PlaySource, PlaybookRequest};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use tokio_util::sync::CancellationToken;

/// Defines the shell function `copy_whole FROM TO [MODE]`. The copy keeps owner and times, and gets
/// its name only when it is complete and synced to disk. On a full disk, plain `cp` leaves an empty
/// file, which an undo would mistake for the original.
///
/// The unfinished copy has a leading dot, so that no kubelet reads it as a manifest. Step files get
/// this text as `kopsrun_copy_whole`.
const COPY_WHOLE: &str = r#"copy_whole() {
  unfinished=${2%/*}/.${2##*/}.new
  cp -pL -- "$1" "$unfinished" && { [ -z "${3-}" ] || chmod "$3" "$unfinished"; } && sync "$unfinished" && mv -fT -- "$unfinished" "$2" &&
    { restorecon "$2" 2>/dev/null || true; } && return
  rm -f -- "$unfinished"
  return 1
}"#;

/// Shell functions that say what apt would do. Step files get this text as `kopsrun_apt_functions`.
pub const APT_FUNCTIONS: &str = include_str!("apt_functions.sh");

/// A shell command that unsets the proxy variables. Otherwise kubeadm would send its own requests
/// through a proxy from `/etc/environment`, and copy that proxy into the manifests. Step files get
/// this text as `kopsrun_without_proxy`.
pub const WITHOUT_PROXY: &str = "unset http_proxy https_proxy no_proxy all_proxy ftp_proxy HTTP_PROXY HTTPS_PROXY NO_PROXY ALL_PROXY FTP_PROXY";

/// Defines the shell function `with_runtime_proxy COMMAND…`, which runs a command with containerd's
/// proxy variables. `ctr` needs them, because it pulls images itself and not through containerd.
/// Step files get this text as `kopsrun_with_runtime_proxy`.
pub const WITH_RUNTIME_PROXY: &str = r#"with_runtime_proxy() (
  set -f
  for pair in $(tr '\0' '\n' <"/proc/$(systemctl show -p MainPID --value containerd)/environ" | grep -i '^[a-z]*_proxy=' | tr -d ' '); do export "$pair"; done
  exec "$@"
)"#;

/// A step file and the run that it is for.
#[derive(Clone, Copy)]
pub struct StepFileRun<'a> {
    pub(super) cx: &'a RunContext,
    /// The name of a file in `playbooks/`, or the path of the operator's own playbook.
    pub(super) file: &'a str,
}

impl StepFileRun<'_> {
    /// Runs the tasks with the tag `part` on `host`.
    pub async fn run(
        self,
        host: &str,
        part: &str,
        vars: IndexMap<String, Value>,
    ) -> Result<(), OperationError> {
        let request = self.request(host, part, vars)?;
        let what = format!("the tag '{part}' of the step file");
        let unreached = UnreachedDelegate::AsThePlaySays;
        play(
            &self.cx.site,
            &self.cx.run,
            &request,
            host,
            &what,
            unreached,
        )
        .await
    }

    /// Checks that the step file loads and has the tag `part`, so that a mistake shows before
    /// anything is changed.
    pub fn check(
        self,
        host: &str,
        part: &str,
        vars: IndexMap<String, Value>,
    ) -> Result<(), OperationError> {
        let request = self.request(host, part, vars)?;
        require_tag(&list_tags(&request)?, part, self.file)?;

        // A step file is known to load, and a plan may ask for thousands of hosts.
        if playbook_path::is_provisioner(self.file)
            || kopsrun_runner::lacks_vault_secret(&request, host)
        {
            kopsrun_runner::check(&request).map_err(|error| describe_faults(&error))?;
        }
        Ok(())
    }

    fn request(
        self,
        host: &str,
        part: &str,
        vars: IndexMap<String, Value>,
    ) -> Result<PlaybookRequest, OperationError> {
        let file = playbook_path::locate(&self.cx.site, &self.cx.run, self.file)?;
        let is_provisioner = file.is_provisioner;
        let request = request(&self.cx.site, file.playbook.clone(), host, vars);
        let mut request = with_step_file(request, file);

        // The checks ran as root, so the step must too. Without these, inventory variables would
        // override the play's `become` in the middle of the operation.
        if !is_provisioner {
            request.extra_vars.extend(self::vars([
                ("ansible_become", Json::from(true)),
                ("ansible_become_user", Json::from("root")),
            ]));
        }
        request.tags = vec![part.to_owned()];
        Ok(request)
    }
}

/// Returns `request` changed to run the step file `file`.
pub(crate) fn with_step_file(mut request: PlaybookRequest, file: StepFile) -> PlaybookRequest {
    // The operator's settings are meant for the operator's playbooks, and could break ours.
    if !file.is_provisioner {
        request = request.with_default_settings();
    }
    request.source = PlaySource::Playbooks(vec![file.playbook]);
    // The step files refuse to run without this variable.
    request
        .extra_vars
        .insert("kopsrun_step_hosts".to_owned(), Value::name("all"));
    request.extra_vars.extend(vars([
        ("kopsrun_copy_whole", Json::from(COPY_WHOLE)),
        ("kopsrun_apt_functions", Json::from(APT_FUNCTIONS)),
        ("kopsrun_without_proxy", Json::from(WITHOUT_PROXY)),
        ("kopsrun_with_runtime_proxy", Json::from(WITH_RUNTIME_PROXY)),
    ]));
    request.roles_path.splice(0..0, file.roles);
    request.system_path = true;
    request
}

/// Returns the tags of all tasks that the request would run.
pub(crate) fn list_tags(request: &PlaybookRequest) -> Result<BTreeSet<String>, OperationError> {
    let listings = kopsrun_runner::list(request).map_err(|error| describe_faults(&error))?;
    let plays = listings.into_iter().flat_map(|listing| listing.plays);
    let tasks = plays.flat_map(|play| play.tasks);
    Ok(tasks.flat_map(|task| task.tags).collect())
}

fn require_tag(tags: &BTreeSet<String>, tag: &str, file: &str) -> Result<(), OperationError> {
    if tags.contains(tag) {
        return Ok(());
    }
    Err(
        OperationError::new(format!("{file} has no task with the tag '{tag}'"))
            .hint("if there is nothing to do, add a `meta: noop` task with that tag"),
    )
}

/// Refuses an edited step file that has errors, lacks one of the `required` tags, targets other
/// hosts, or has a task that would never run. `required` are the tags that operations run.
pub(crate) fn check_edited(
    request: &PlaybookRequest,
    required: &BTreeSet<String>,
) -> Result<(), OperationError> {
    // Only lint follows dynamic includes.
    let mut findings = kopsrun_runner::lint(request).into_iter();
    if let Some(error) = findings.find(|finding| finding.rule.level == LintLevel::Error) {
        let place = error.place.map(|place| format!("{place}: "));
        let message = place.unwrap_or_default() + &error.message;
        return Err(OperationError::new(message).hints(error.hints));
    }

    kopsrun_runner::check(request).map_err(|error| {
        let place = error.place().map(|place| format!("{place}: "));
        OperationError {
            message: format!("{}{error}", place.unwrap_or_default()),
            ..describe_faults(&error)
        }
    })?;

    let tags = list_tags(request)?;
    for listing in kopsrun_runner::list(request).map_err(|error| describe_faults(&error))? {
        let file = listing
            .playbook
            .file_name()
            .unwrap_or_default()
            .to_string_lossy();
        for tag in required {
            require_tag(&tags, tag, &file)?;
        }

        for play in &listing.plays {
            if play.patterns != ["all"] {
                return Err(OperationError::new(format!(
                    "{file}: the play '{}' has other hosts than the built-in one",
                    play.name
                ))
                .hint("kopsrun chooses the host; use `delegate_to` for a task on another one"));
            }

            let is_run = |tag: &String| required.contains(tag) || tag == "always";
            if let Some(task) = play.tasks.iter().find(|task| !task.tags.iter().any(is_run)) {
                let required: Vec<_> = required.iter().map(String::as_str).collect();
                let required = required.join(", ");
                return Err(OperationError::new(format!(
                    "{}: the task '{}' would never run",
                    task.place, task.name
                ))
                .hint(format!("give it one of the tags of {file}: {required}")));
            }
        }
    }
    Ok(())
}

/// Builds variables for a playbook. Their text is treated as data, and is never templated.
pub fn vars<'a>(pairs: impl IntoIterator<Item = (&'a str, Json)>) -> IndexMap<String, Value> {
    pairs
        .into_iter()
        .map(|(name, value)| (name.to_owned(), Value::from_json(&value)))
        .collect()
}

/// Builds the request that runs `playbook` on one host, with the operator's usual options.
pub fn request(
    site: &ClusterSite,
    playbook: PathBuf,
    host: &str,
    vars: IndexMap<String, Value>,
) -> PlaybookRequest {
    let mut request = site.request.clone();
    if let (Some(ansible), Some(dir)) = (&request.ansible, playbook.parent()) {
        ansible.plugins.add_playbook_dir(dir);
    }
    request.source = PlaySource::Playbooks(vec![playbook]);
    request.select_release();

    request.limit = Some(host.to_owned());
    // The operator's `-e` variables stay, unless kopsrun sets the same name.
    request.extra_vars.extend(vars);
    // Not cancellable: a part is short and must run to its end. An undo also runs parts, after the
    // operator has stopped the run.
    request.cancel = CancellationToken::new();
    request
}

/// The handling of a task that can't reach the host to which it is delegated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UnreachedDelegate {
    AsThePlaySays,
    /// The step fails. This is for a play that ignores unreachable hosts only because its own host
    /// is powered off.
    Fails,
}

/// Runs the playbook of `request`, and records its events in `run`. `what` names the playbook in a
/// failure that has no message of its own.
pub async fn play(
    site: &ClusterSite,
    run: &Arc<RecordedRun>,
    request: &PlaybookRequest,
    host: &str,
    what: &str,
    unreached: UnreachedDelegate,
) -> Result<(), OperationError> {
    let watch = Arc::new(FailureWatch::new(run, host, what));
    let played = watch.play(site, request, host, what).await;
    match watch.unreached_delegate.get() {
        Some(why) if unreached == UnreachedDelegate::Fails => {
            Err(OperationError::new(format!("{what}: {why}")))
        }
        _ => played,
    }
}

/// Works like [`play`], for an installer's playbook. Its `debug` messages and the warnings about
/// its files are meant for its authors, so they are shown only with `-v`.
pub async fn play_installer(
    cx: &RunContext,
    request: &PlaybookRequest,
    host: &str,
    what: &str,
) -> Result<(), OperationError> {
    let watch = Arc::new(FailureWatch {
        is_terse: true,
        ..FailureWatch::new(&cx.run, host, what)
    });
    watch.play(&cx.site, request, host, what).await
}

/// Finds what would stop a playbook, such as a missing module or vault secret. No host is contacted.
pub fn check(mut request: PlaybookRequest) -> Result<(), OperationError> {
    // A plan checks with one host, and its steps may run on any.
    request.limit = None;
    kopsrun_runner::check(&request).map_err(|error| describe_faults(&error))
}

pub fn describe_faults(error: &PlayError) -> OperationError {
    let mut failure = OperationError::new(error.to_string());
    for fault in error.faults() {
        if let Some(place) = &fault.place {
            failure = failure.hint(format!("{place}: {}", fault.message));
        }
        failure = failure.hints(&fault.hints);
    }
    failure
}

/// The reason that is given for a failed task with `no_log`.
pub const HIDDEN_REASON: &str = "no_log hides the reason";

/// An event sink that passes events on to the run, and remembers the failures among them.
struct FailureWatch {
    run: Arc<RecordedRun>,
    failed: Mutex<BTreeSet<(String, String, String)>>,
    unreached_delegate: OnceLock<String>,
    span: tracing::Span,
    /// True if `debug` messages and warnings are passed on as details.
    is_terse: bool,
}

impl FailureWatch {
    fn new(run: &Arc<RecordedRun>, host: &str, what: &str) -> Self {
        Self {
            run: Arc::clone(run),
            failed: Mutex::default(),
            unreached_delegate: OnceLock::new(),
            span: tracing::debug_span!("play", host, what),
            is_terse: false,
        }
    }

    async fn play(
        self: &Arc<Self>,
        site: &ClusterSite,
        request: &PlaybookRequest,
        host: &str,
        what: &str,
    ) -> Result<(), OperationError> {
        let sink = Arc::clone(self) as Arc<dyn EventSink>;
        let summary = kopsrun_runner::run(request, Arc::clone(&site.connect), sink)
            .await
            .map_err(|error| describe_faults(&error))?;
        match summary.exit_code {
            0 => Ok(()),
            _ => Err(self.failure(host, what)),
        }
    }

    /// Returns a failure that names the failed tasks, and the hosts of `limit` that failed.
    fn failure(&self, limit: &str, what: &str) -> OperationError {
        let failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let reasons: BTreeSet<_> = failed
            .iter()
            .map(|(_, task, why)| format!("'{task}': {why}"))
            .collect();
        let reasons: Vec<_> = reasons.into_iter().collect();

        let has_failed = |name: &&str| failed.iter().any(|(host, ..)| host == name);
        let failed_hosts: Vec<_> = limit.split(',').filter(has_failed).collect();
        // A task may also fail on a host outside of the limit, such as localhost.
        let host = match failed_hosts.as_slice() {
            [] => limit.to_owned(),
            hosts => hosts.join(", "),
        };

        OperationError::new(match reasons.as_slice() {
            [] => format!("{host}: {what} failed"),
            reasons => format!("{host}: {}", reasons.join("; ")),
        })
    }

    fn notice(&self, event: &RunEvent) {
        if let RunEvent::TaskStarted { name, .. } = event {
            tracing::debug!(parent: &self.span, "task: {name}");
        }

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
            host,
            task,
            status: TaskStatus::Failed | TaskStatus::Unreachable,
            result,
            message,
            ..
        } = event
        {
            let is_hidden = result.get("censored").is_some();
            let hidden = is_hidden.then(|| HIDDEN_REASON.to_owned());
            let why = message.clone().or(hidden).unwrap_or_default();
            self.failed
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert((host.to_string(), task.clone(), why));
        }
    }
}

impl EventSink for FailureWatch {
    fn emit(&self, mut event: RunEvent) {
        self.notice(&event);
        match &mut event {
            _ if !self.is_terse => {}
            RunEvent::HostResult { detail, .. } if *detail == ResultDetail::Always => {
                *detail = ResultDetail::Normal;
            }
            RunEvent::Note { level, .. } if *level == MessageLevel::Warning => {
                *level = MessageLevel::Debug;
            }
            _ => {}
        }

        // The end of a play is not the end of the run, so its recap would only confuse.
        if !matches!(event, RunEvent::Stats { .. }) {
            self.run.emit(event);
        }
    }

    fn emit_synced(&self, event: RunEvent) -> io::Result<()> {
        self.notice(&event);
        self.run.emit_synced(event)
    }
}
