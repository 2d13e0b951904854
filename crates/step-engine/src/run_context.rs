//! The context that all parts of a running operation share.

use super::OperationError;
use super::cluster_site::ClusterSite;
use super::intents::IntentStore;
use super::report::{OperationReport, OperationStop};
use super::tagged_playbook::StepFileRun;
use super::wait::WaitControl;
use super::wording::list_some;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::{ClusterLock, EtcdCluster};
use kopsrun_journal::{EventSink, FileLock, RecordedRun, RunEvent, TaskStatus};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};
use tokio::sync::{Mutex, OnceCell};
use tokio_util::sync::CancellationToken;

/// `--plan` and `--yes`. They belong to the driver, and mean the same for every operation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunMode {
    /// Show the plan and change nothing.
    pub plan_only: bool,
    /// Don't ask before the first change.
    pub yes: bool,
}

/// One run of one operation. Clones share the record and the cluster lock.
#[derive(Clone)]
pub struct RunContext {
    pub site: ClusterSite,
    pub run: Arc<RecordedRun>,
    pub mode: RunMode,
    /// Cancelled by Ctrl-C.
    pub stop: CancellationToken,
    pub(super) lease: Arc<Mutex<Option<ClusterLock>>>,
    /// The locks of [`Self::hold_controller_locks`].
    pub(super) held_locks: Arc<Mutex<Vec<FileLock>>>,
    pub(super) intents: Arc<Mutex<IntentStore>>,
    pub clients: Arc<RunClients>,
    /// The hosts of [`Self::note_unverified`].
    unverified: Arc<std::sync::Mutex<BTreeSet<String>>>,
    /// True if the context was made by [`Self::for_preview`]. Its events are then dropped.
    is_preview: bool,
}

/// The clients that a run has opened. `facts::connections` opens them.
#[derive(Default)]
pub struct RunClients {
    pub kube: OnceCell<KubeClient>,
    pub etcd: OnceCell<Arc<EtcdCluster>>,
    /// Holds `None` if the cluster has no etcd for events.
    pub events_etcd: OnceCell<Option<Arc<EtcdCluster>>>,
    /// Hosts through which etcd is reached too, even if they are not in the group `etcd`.
    pub more_etcd_hosts: std::sync::OnceLock<Vec<String>>,
}

impl RunContext {
    pub fn new(
        mut site: ClusterSite,
        run: Arc<RecordedRun>,
        mode: RunMode,
        stop: CancellationToken,
    ) -> Self {
        // Weak: a connection attempt may outlive the run, and must not keep its record open.
        let record = Arc::downgrade(&run);
        site.on_change = Some(Arc::new(move |host, task| {
            if let Some(record) = record.upgrade() {
                record.emit(change_event(host, task));
            }
        }));

        // A daemon uses one site for several runs, which must not share the hosts that were down.
        site.down = Default::default();

        Self {
            site,
            run,
            mode,
            stop,
            lease: Arc::default(),
            held_locks: Arc::default(),
            unverified: Arc::default(),
            intents: Arc::default(),
            clients: Arc::default(),
            is_preview: false,
        }
    }

    /// Notes that no test pod has worked on the host, so that the last lines say so.
    pub fn note_unverified(&self, host: &str) {
        let mut hosts = self
            .unverified
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        hosts.insert(host.to_owned());
    }

    /// Returns the line for the hosts of [`Self::note_unverified`], or `None` if there is none.
    pub(super) fn describe_unverified(&self) -> Option<String> {
        let hosts = self
            .unverified
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        (!hosts.is_empty()).then(|| {
            format!(
                "NOT verified: that pods work on {}, because the test pod fails on other nodes too",
                list_some(&*hosts)
            )
        })
    }

    /// Returns the same run with another view of the cluster, such as its etcd for events.
    pub fn with_site(&self, site: ClusterSite) -> Self {
        Self {
            site,
            ..self.with_new_clients()
        }
    }

    /// Returns the same run for an operation that it starts. A plan that was shown names that
    /// operation but has no steps for it, so there is nothing to compare them with.
    pub fn without_shown_plan(&self) -> Self {
        let mut cx = self.clone();
        cx.site.shown_plan = None;
        cx
    }

    /// Returns the same run without its open clients, so that hosts which have come back are used.
    pub fn with_new_clients(&self) -> Self {
        self.with_clients(RunClients::default())
    }

    /// Returns the same run with a Kubernetes client that the caller has opened.
    pub fn with_kube(&self, kube: &KubeClient) -> Self {
        self.with_clients(RunClients {
            kube: kube.clone().into(),
            ..RunClients::default()
        })
    }

    fn with_clients(&self, clients: RunClients) -> Self {
        Self {
            clients: Arc::new(clients),
            ..self.clone()
        }
    }

    /// Returns a context for computing the plan of another operation, without running or recording
    /// it.
    pub fn for_preview(&self) -> Self {
        let mut cx = self.with_new_clients();
        cx.mode.plan_only = true;
        cx.is_preview = true;
        cx.intents = Arc::default();
        cx
    }

    pub fn is_preview(&self) -> bool {
        self.is_preview
    }

    pub fn wait(&self) -> WaitControl<'_> {
        WaitControl {
            sink: self,
            stop: Some(&self.stop),
        }
    }

    /// Checks for a stop request. Call it only where nothing is half changed.
    ///
    /// # Errors
    /// Fails if the operator has stopped the run.
    pub fn check_cancelled(&self) -> Result<(), OperationError> {
        self.wait().check_cancelled()
    }

    /// Awaits `work` with [`ClusterSite::read_until_stopped`].
    ///
    /// # Errors
    /// Fails if `work` does, or if the operator stops the run.
    pub async fn read_before_steps<T>(
        &self,
        work: impl Future<Output = Result<T, OperationStop>>,
    ) -> Result<T, OperationStop> {
        let ended = self.site.read_until_stopped(self, &self.stop, work).await;
        match ended {
            Some(result) if !self.stop.is_cancelled() => result,
            _ => Err(
                OperationReport::from_interruption(OperationError::stopped_by_operator()).into(),
            ),
        }
    }

    /// Prepares a run of a step file. `file` is a name in `playbooks/`, or the path of the
    /// operator's own playbook.
    pub fn step_file<'a>(&'a self, file: &'a str) -> StepFileRun<'a> {
        StepFileRun { cx: self, file }
    }
}

fn change_event(host: &str, task: String) -> RunEvent {
    RunEvent::HostResult {
        host: host.to_owned(),
        task,
        item: None,
        status: TaskStatus::Changed,
        message: None,
        result: serde_json::Value::Null,
        diff: None,
        delegate: Default::default(),
        detail: Default::default(),
        place: None,
        hints: Vec::new(),
        duration: 0.0,
    }
}

impl EventSink for RunContext {
    fn emit(&self, event: RunEvent) {
        if !self.is_preview {
            self.run.emit(event);
        }
    }

    fn emit_synced(&self, event: RunEvent) -> std::io::Result<()> {
        if self.is_preview {
            return Ok(());
        }
        self.run.emit_synced(event)
    }
}
