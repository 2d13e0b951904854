//! What people and programs can know and have done here. The API and the pages put it into words.

use super::backup_cache::{BackupCache, BackupList};
use super::cluster_cache::ClusterCache;
use super::drift_cache::DriftCache;
use super::history::HistoryRecorder;
use super::http::users::{AuthenticatedUser, UserRole};
use super::loss_cache::LossCache;
use super::operation_catalog::OperationForm;
use super::run_details::{self, RunDetails, RunRow};
use super::run_processes::{ChildExit, RunProcess, RunProcesses};
use super::run_registry;
use super::schedule::{JobSchedule, ScheduleState};
use super::scheduler::{JobResult, history, memory};
use super::store::{self, ScheduleStore};
use super::viewer;
use axum::http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use kopsrun_facts::node;
use kopsrun_healing::leader_election::LeaderStatus;
use kopsrun_healing::policy::{Evaluation, HealingPause, PauseScope};
use kopsrun_healing::settings::HealSettings;
use kopsrun_healing::state_store::HealingStateStore;
use kopsrun_journal::{RunEvent, RunState, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::cluster_site::ClusterSite;
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};

/// How long a new run is waited for: until it has a record, or has refused.
const FIRST_WORD: Duration = Duration::from_secs(15);
/// Pages are needed most when etcd hangs.
const STORE_PATIENCE: Duration = Duration::from_secs(3);
/// The runs of other daemons are an addition to a page, which must show within two seconds.
const OTHER_RUNS_PATIENCE: Duration = Duration::from_secs(1);
const LOOK: Duration = Duration::from_millis(100);
/// Pages show the latest runs. Mostly these are enough, and the others aren't read.
const RECENT: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Healing that runs in this daemon.
pub struct LocalHealing {
    pub settings: HealSettings,
    pub evaluations: watch::Receiver<Option<(Timestamp, Evaluation)>>,
}

pub struct ClusterService {
    pub cluster_name: String,
    pub local_healing: Option<LocalHealing>,
    pub cluster_cache: Arc<ClusterCache>,
    pub loss_cache: Arc<LossCache>,
    pub history: Arc<HistoryRecorder>,
    pub drift_cache: Arc<DriftCache>,
    pub site: ClusterSite,
    pub store: Arc<dyn ScheduleStore>,
    pub is_store_in_etcd: bool,
    pub children: Arc<RunProcesses>,
    pub backup_cache: BackupCache,
    pub schedules: Vec<JobSchedule>,
    pub offers: Vec<OperationForm>,
    /// Long records take memory while they are read: few are at the same time.
    pub reading: Semaphore,
    /// Comparing backup sets unpacks two snapshots: one pair at a time.
    pub comparing: Arc<Semaphore>,
    /// Wakes who keeps the schedules, where that is this process.
    pub wake: Arc<Notify>,
    /// Whether this process keeps the schedules.
    pub leader_status: LeaderStatus,
    /// Where healing writes down what it does.
    pub namespace: String,
}

/// Why something can't be had: a status of HTTP and a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError(pub StatusCode, pub String);

impl ApiError {
    pub(crate) fn not_found(what: impl Into<String>) -> Self {
        Self(StatusCode::NOT_FOUND, what.into())
    }

    pub(crate) fn invalid_request(what: impl Into<String>) -> Self {
        Self(StatusCode::UNPROCESSABLE_ENTITY, what.into())
    }

    fn conflict(what: impl Into<String>) -> Self {
        Self(StatusCode::CONFLICT, what.into())
    }

    /// Something that is needed doesn't answer.
    pub(crate) fn upstream(what: impl Into<String>) -> Self {
        Self(StatusCode::BAD_GATEWAY, what.into())
    }
}

/// What became of something that was started.
#[derive(Debug, Clone, Serialize)]
pub struct StartedRun {
    /// The run, once it has a record.
    pub run: Option<String>,
    /// Where it ended without one: the exit code and what it said.
    pub exit_code: Option<i32>,
    pub said: Option<String>,
}

/// A schedule as it stands.
#[derive(Debug, Serialize)]
pub struct ScheduleStatus {
    pub name: String,
    pub run: String,
    pub at: String,
    pub tz: String,
    pub next: Option<Timestamp>,
    /// Since when it runs.
    pub running: Option<Timestamp>,
    /// Who has paused it.
    pub paused: Option<String>,
    /// The latest last.
    pub history: Vec<JobResult>,
}

impl ClusterService {
    /// Records are read from the disk, which may be slow.
    async fn records<T: Send + 'static>(
        &self,
        read: impl FnOnce(&std::path::Path) -> Result<T, kopsrun_journal::RunError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let root = self.site.runs.clone();
        let read = tokio::task::spawn_blocking(move || read(&root)).await;
        let read =
            read.map_err(|error| ApiError(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
        read.map_err(|error| match error {
            kopsrun_journal::RunError::Load(
                kopsrun_journal::LoadError::NoSuchRun { .. }
                | kopsrun_journal::LoadError::AmbiguousRun { .. },
            ) => ApiError::not_found(error.to_string()),
            _ => ApiError(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        })
    }

    /// Doesn't wait for an etcd that was down at the latest look.
    async fn read_store<T>(
        &self,
        read: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        if !self.is_store_in_etcd {
            return read.await;
        }
        if self
            .cluster_cache
            .latest()
            .is_some_and(|seen| !seen.has_quorum())
        {
            return Err("etcd is unreachable or has no quorum".to_owned());
        }
        let answer = tokio::time::timeout(STORE_PATIENCE, read).await;
        answer.unwrap_or_else(|_| Err("etcd does not answer".to_owned()))
    }

    pub async fn backups(&self) -> Result<Arc<BackupList>, ApiError> {
        self.backup_cache
            .list(&self.site)
            .await
            .map_err(ApiError::upstream)
    }

    /// Runs of this controller, and operations of the others, the latest first.
    pub async fn list_runs(
        &self,
        most: usize,
        with_plans: bool,
        user: &AuthenticatedUser,
    ) -> Result<Vec<RunRow>, ApiError> {
        let latest = move |root: &std::path::Path| {
            let recent = kopsrun_journal::list_since(root, Timestamp::now() - RECENT)?;
            let is_listed = |run: &&RunSummary| with_plans || !run.meta.only_plans();
            if recent.iter().filter(is_listed).count() < most {
                kopsrun_journal::list(root)
            } else {
                Ok(recent)
            }
        };
        let here = self.records(latest).await?;
        let mut lines: Vec<RunRow> = here.iter().map(RunRow::from_local_run).collect();
        // Without etcd those of the others can't be known, and ours still count.
        let others = self.read_store(run_registry::list_remote(self.store.as_ref(), &here));
        let others = tokio::time::timeout(OTHER_RUNS_PATIENCE, others).await;
        let others = others.ok().and_then(Result::ok).unwrap_or_default();
        let now = Timestamp::now();
        lines.extend(
            others
                .iter()
                .map(|shared_run| RunRow::from_shared_run(shared_run, now)),
        );
        lines.retain(|run| with_plans || !run.plan_only);
        lines.sort_by(|a, b| (b.started, &b.id).cmp(&(a.started, &a.id)));
        lines.truncate(most);
        Ok(match user.role {
            UserRole::Operator => lines,
            UserRole::Viewer => lines.into_iter().map(viewer::run_row).collect(),
        })
    }

    async fn summary(&self, id: &str) -> Result<RunSummary, ApiError> {
        let wanted = id.to_owned();
        let run = self.records(move |root| Ok(kopsrun_journal::summary(root, &wanted)));
        run.await?
            .ok_or_else(|| ApiError::not_found(format!("run {id} not found on this controller")))
    }

    pub async fn run(&self, id: &str, user: &AuthenticatedUser) -> Result<RunDetails, ApiError> {
        let run = self.summary(id).await?;
        let wanted = run.meta.id.clone();
        let reading = self.reading.acquire().await;
        let (_, records) = self
            .records(move |root| kopsrun_journal::open(root, &wanted))
            .await?;
        drop(reading);
        if user.role == UserRole::Operator {
            return Ok(run_details::from_events(&run, &records));
        }
        let mut details = run_details::from_events(&run, &viewer::records(&records));
        details.run = viewer::run_row(details.run);
        Ok(details)
    }

    /// The file to which events of a run are written.
    pub async fn events(&self, id: &str) -> Result<std::path::PathBuf, ApiError> {
        let run = self.summary(id).await?;
        Ok(self.site.runs.entry(run.meta.id).join("events.jsonl"))
    }

    /// Start what is offered; returns when it has a record, or has ended.
    pub async fn start(
        &self,
        offer: &str,
        values: &BTreeMap<String, String>,
        plan_only: bool,
        shown_plan: Option<&str>,
        by: &AuthenticatedUser,
    ) -> Result<StartedRun, ApiError> {
        if shown_plan.is_some_and(|id| !kopsrun_journal::is_name(id)) {
            return Err(ApiError::not_found("invalid run ID"));
        }
        let offer = self.offers.iter().find(|one| one.name == offer);
        let offer = offer.ok_or_else(|| ApiError::not_found("unknown operation"))?;
        let line = offer.command_line(values, plan_only, |host| self.site.inventory.has_host(host));
        let mut line = line.map_err(ApiError::invalid_request)?;
        line.extend(shown_plan.map(|id| format!("--shown-plan={id}")));
        self.begin(&line, by).await
    }

    async fn begin(&self, line: &[String], by: &AuthenticatedUser) -> Result<StartedRun, ApiError> {
        let child = self.children.begin(line, Some(&by.name));
        let child = child.map_err(|why| ApiError(StatusCode::INTERNAL_SERVER_ERROR, why))?;
        let begin = std::time::Instant::now();
        loop {
            let ended = child.has_ended();
            let run = self.record_of(&child).await;
            if run.is_some() || ended.is_some() || begin.elapsed() > FIRST_WORD {
                let (code, said) = match (&run, ended) {
                    (None, Some(ChildExit { code, said })) => (code, Some(said)),
                    _ => (None, None),
                };
                self.cluster_cache.refresh();
                return Ok(StartedRun {
                    run,
                    exit_code: code,
                    said,
                });
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    async fn record_of(&self, child: &RunProcess) -> Option<String> {
        let (child, root) = (child.clone(), self.site.runs.clone());
        let found = tokio::task::spawn_blocking(move || child.record(&root)).await;
        Some(found.ok()??.meta.id)
    }

    /// Have a run of this machine end after the step that it is in, whoever started it.
    pub async fn cancel(&self, id: &str) -> Result<(), ApiError> {
        let run = self.summary(id).await?;
        if run.state != RunState::Running {
            return Err(ApiError::conflict(format!("run {id} has already ended")));
        }
        let wanted = run.meta.id.clone();
        let find_pid = move |root: &std::path::Path| {
            let mut last = None;
            let meta = kopsrun_journal::visit_events(root, &wanted, |record| {
                if let RunEvent::RunStarted { pid, .. } | RunEvent::RunResumed { pid, .. } =
                    record.event
                {
                    last = Some(pid);
                }
            });
            meta.map(|meta| last.unwrap_or(meta.pid))
        };
        let pid = i32::try_from(self.records(find_pid).await?)
            .ok()
            .and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| ApiError::conflict("the process ID of the run is unknown"))?;
        kill_process(pid, Signal::TERM).map_err(|error| {
            ApiError::conflict(format!("cannot stop the process of the run: {error}"))
        })
    }

    /// Go on with a run that was killed, got stuck, or lost its controller.
    pub async fn resume(&self, id: &str, by: &AuthenticatedUser) -> Result<StartedRun, ApiError> {
        if !kopsrun_journal::is_name(id) {
            return Err(ApiError::not_found("invalid run ID"));
        }
        let line = ["resume", id, "--yes"].map(str::to_owned);
        match self.summary(id).await {
            Ok(run) if run.state == RunState::Running => {
                return Err(ApiError::conflict(format!("run {id} is already running")));
            }
            Ok(run) if !run.is_unfinished() => {
                return Err(ApiError::conflict(format!(
                    "run {id} has ended and cannot be resumed: start the operation again"
                )));
            }
            // It is run again, with a record of its own.
            Ok(run) if run.meta.is_repeated() => return self.begin(&line, by).await,
            Ok(_) => {}
            Err(_) => run_registry::take_over(self.store.as_ref(), &self.site.runs, id)
                .await
                .map_err(ApiError::conflict)?,
        }
        let child = self.children.begin(&line, Some(&by.name));
        let child = child.map_err(|why| ApiError(StatusCode::INTERNAL_SERVER_ERROR, why))?;
        let begin = std::time::Instant::now();
        while begin.elapsed() < FIRST_WORD {
            if let Some(ChildExit { code, said }) = child.has_ended() {
                return Ok(StartedRun {
                    run: Some(id.to_owned()),
                    exit_code: code,
                    said: Some(said),
                });
            }
            if self
                .summary(id)
                .await
                .is_ok_and(|run| run.state == RunState::Running)
            {
                break;
            }
            tokio::time::sleep(LOOK).await;
        }
        Ok(StartedRun {
            run: Some(id.to_owned()),
            exit_code: None,
            said: None,
        })
    }

    pub async fn schedules(&self) -> Result<Vec<ScheduleStatus>, ApiError> {
        let each = Vec::from_iter(self.schedules.iter().map(|one| self.schedule_status(one)));
        self.read_store(futures::future::try_join_all(each))
            .await
            .map_err(ApiError::upstream)
    }

    /// What the settings alone say of the schedules.
    pub fn plans(&self) -> Vec<ScheduleStatus> {
        let schedules = self.schedules.iter();
        let unknown =
            |schedule| build_schedule_status(schedule, ScheduleState::default(), Vec::new());
        schedules.map(unknown).collect()
    }

    async fn schedule_status(&self, schedule: &JobSchedule) -> Result<ScheduleStatus, String> {
        let (name, store) = (&schedule.name, self.store.as_ref());
        let (kept, _): (ScheduleState, _) = store::read(store, &memory(name)).await?;
        let (history, _): (Vec<JobResult>, _) = store::read(store, &history(name)).await?;
        Ok(build_schedule_status(schedule, kept, history))
    }

    /// Change what is remembered of a schedule.
    pub async fn update_schedule(
        &self,
        name: &str,
        change: impl Fn(&mut ScheduleState) + Send,
    ) -> Result<(), ApiError> {
        if !self.schedules.iter().any(|schedule| schedule.name == name) {
            return Err(ApiError::not_found(format!("schedule {name} not found")));
        }
        let changed = store::update_value(self.store.as_ref(), &memory(name), change).await;
        changed.map_err(ApiError::upstream)?;
        self.wake.notify_one();
        Ok(())
    }

    async fn healing(&self) -> Result<HealingStateStore, ApiError> {
        let kube = node::open(&self.site).await;
        Ok(HealingStateStore {
            kube: kube.map_err(|why| ApiError::upstream(why.message))?,
            namespace: self.namespace.clone(),
            agent_of: None,
        })
    }

    pub async fn pause_healing(&self, pause: &HealingPause) -> Result<(), ApiError> {
        if let PauseScope::Node(node) = &pause.of {
            let seen = self.cluster_cache.latest();
            let nodes = seen
                .as_ref()
                .and_then(|seen| seen.overview.kubernetes.as_ref());
            if nodes.is_some_and(|k| !k.nodes.iter().any(|one| one.name == *node)) {
                return Err(ApiError::not_found(format!("node {node} not found")));
            }
        }
        let healing_store = self.healing().await?;
        let paused = healing_store
            .update(|fleet_state| fleet_state.pause(pause))
            .await;
        self.cluster_cache.refresh();
        paused.map_err(ApiError::upstream)
    }

    pub async fn resume_healing(&self, scope: Option<&PauseScope>) -> Result<(), ApiError> {
        let healing_store = self.healing().await?;
        let resumed = healing_store
            .update(|fleet_state| fleet_state.resume(scope))
            .await;
        self.cluster_cache.refresh();
        resumed.map_err(ApiError::upstream)
    }
}

fn build_schedule_status(
    schedule: &JobSchedule,
    kept: ScheduleState,
    history: Vec<JobResult>,
) -> ScheduleStatus {
    ScheduleStatus {
        name: schedule.name.clone(),
        run: kopsrun_journal::scrub(&schedule.run).join(" "),
        at: schedule.cron.clone(),
        tz: schedule.tz.clone(),
        next: schedule.next_time_after(Timestamp::now()).ok(),
        running: kept.turn.map(|turn| turn.began),
        paused: kept.paused,
        history,
    }
}
