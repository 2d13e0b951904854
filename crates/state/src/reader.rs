//! The one reader of a [`ClusterState`]. It changes nothing, and it refuses nothing: a fact that
//! can't be read is stored as failed, and the plan decides what follows from that.

use super::known::{FactKey, FactKind, ObservedFact, WantedFact};
use super::report_reader::ReportAttempts;
use super::{ClusterState, PlanResult};
use futures::future::{join, join_all};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::{ClusterView, EtcdCluster};
use kopsrun_facts::connections;
use kopsrun_facts::etcd::status::{self, EarlyView};
use kopsrun_facts::node::{self, KubeOpenFailure};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::cluster_site::{ClusterSite, RecordedFacts};
use kopsrun_step_engine::fan_out::join_hosts;
use kopsrun_step_engine::run_context::RunClients;
use kopsrun_step_engine::{OperationError, RunContext};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Reads the facts that plans ask for: from the cluster or, if the site has one, from a recording.
/// Each fact is read once, so a later check that must see the live cluster takes a new reader.
pub struct StateReader {
    pub site: ClusterSite,
    /// The facts that were read in earlier rounds.
    pub(super) state: ClusterState,
    pub(super) clients: Arc<RunClients>,
    /// The results of opening the clients. Without them, each fact would wait for a dead server anew.
    kube_attempt: OnceCell<Result<KubeClient, KubeOpenFailure>>,
    etcd_attempt: OnceCell<Result<(), OperationError>>,
    /// `None` for a report, which has no run.
    run: Option<RunContext>,
    pub(super) report: ReportAttempts,
    /// The last text of [`Self::show_progress`].
    progress: RefCell<String>,
}

impl StateReader {
    pub fn new(cx: &RunContext) -> Self {
        Self {
            clients: Arc::clone(&cx.clients),
            run: Some(cx.clone()),
            ..Self::without_run(&cx.site)
        }
    }

    /// Returns a reader for a command that only reports, such as `status`.
    pub fn without_run(site: &ClusterSite) -> Self {
        Self {
            site: site.clone(),
            state: ClusterState::new(site),
            clients: Arc::default(),
            kube_attempt: OnceCell::new(),
            etcd_attempt: OnceCell::new(),
            run: None,
            report: ReportAttempts::default(),
            progress: RefCell::default(),
        }
    }

    /// Keeps the facts, and reads further ones through this client. The run doesn't get the client.
    pub fn use_kube(&mut self, kube: &KubeClient) {
        self.kube_attempt = OnceCell::new_with(Some(Ok(kube.clone())));
    }

    /// Calls `plan` until every fact that it asks for has been read. Facts that it asks for in the
    /// same call are read in parallel.
    ///
    /// # Errors
    /// The plan refuses or has nothing to do, or the recording lacks a fact.
    pub async fn decide<T>(
        &mut self,
        plan: impl Fn(&ClusterState) -> PlanResult<T>,
    ) -> PlanResult<T> {
        // An earlier plan may have computed the same things with other options.
        self.state.computed.get_mut().clear();
        let result = loop {
            let wanted = match self.run_round(&plan) {
                ControlFlow::Break(result) => break result,
                ControlFlow::Continue(wanted) => wanted,
            };
            self.read_facts(wanted).await?;
        };

        if let Some(cx) = &self.run {
            for message in self.state.messages.take() {
                message.emit(cx);
            }
        }
        result
    }

    /// Calls `plan` once, and returns the facts that it lacks. Its result counts only if it has seen
    /// all that it asked for.
    pub(super) fn run_round<T>(
        &mut self,
        plan: &impl Fn(&ClusterState) -> PlanResult<T>,
    ) -> ControlFlow<PlanResult<T>, BTreeMap<FactKey, WantedFact>> {
        self.state.wanted.get_mut().clear();
        self.state.messages.get_mut().clear();
        let result = plan(&self.state);

        let wanted = self.state.wanted.take();
        if wanted.is_empty() {
            ControlFlow::Break(result)
        } else {
            ControlFlow::Continue(wanted)
        }
    }

    async fn read_facts(
        &mut self,
        mut wanted: BTreeMap<FactKey, WantedFact>,
    ) -> Result<(), OperationError> {
        // The operator gets one question at a time, and only when all else is known.
        let is_question = |fact: &WantedFact| matches!(fact.kind, FactKind::Question);
        if wanted.values().all(is_question) {
            wanted = wanted.into_iter().take(1).collect();
        } else {
            wanted.retain(|_, fact| !is_question(fact));
        }

        let mut at_once = Vec::new();
        let mut queued = Vec::new();
        for (key, fact) in wanted {
            // A report asks all hosts at once, so that thousands of silent ones cost one timeout.
            if self.state.is_for_report() || fact.skips_queue {
                at_once.push(self.read_fact(key, fact));
            } else {
                queued.push(self.read_fact(key, fact));
            }
        }

        // The limit counts facts, so fewer hosts are read at once if each has several. That is
        // slower in a big cluster, but it also bounds the reads on one host and on the API server.
        let (first, others) = join(join_all(at_once), join_hosts(queued)).await;
        for result in first.into_iter().chain(others) {
            let (key, fact) = result?;
            self.state.facts.insert(key, fact);
        }
        Ok(())
    }

    pub(super) async fn read_fact(
        &self,
        key: FactKey,
        wanted: WantedFact,
    ) -> Result<(FactKey, ObservedFact), OperationError> {
        let fact = match &self.site.recording {
            Some(recording) if !wanted.kind.is_on_controller() => {
                find_recorded(recording, &key, wanted.kind)?
            }
            _ => (wanted.read)(self).await,
        };
        Ok((key, fact))
    }
}

/// The sources from which facts are read.
impl StateReader {
    async fn open_kube_once(&self) -> &Result<KubeClient, KubeOpenFailure> {
        let open = || async {
            connections::open_kube(&self.clients, &self.site)
                .await
                .cloned()
        };
        self.kube_attempt.get_or_init(open).await
    }

    pub(super) async fn kube(&self) -> Result<&KubeClient, OperationError> {
        let opened = self.open_kube_once().await;
        opened.as_ref().map_err(|failure| failure.why.clone())
    }

    /// Returns `None` if the hosts don't seem to run Kubernetes.
    pub(super) async fn kube_if_there(&self) -> Result<Option<&KubeClient>, OperationError> {
        let opened = self.open_kube_once().await;
        node::allow_absence(opened.as_ref().map_err(KubeOpenFailure::clone))
    }

    pub(super) async fn etcd(&self) -> Result<&Arc<EtcdCluster>, OperationError> {
        let open = || connections::open_etcd(&self.clients, &self.site);
        let attempt = || async { open().await.map(drop) };
        self.etcd_attempt.get_or_init(attempt).await.clone()?;
        open().await
    }

    pub(super) async fn read_etcd_view(&self) -> Result<ClusterView, OperationError> {
        if self.state.is_for_report() {
            return Box::pin(self.view_etcd_once()).await.cloned();
        }
        Box::pin(self.view_etcd()).await
    }

    /// Reads the members of etcd, and opens its client if that was not tried yet.
    pub(super) async fn view_etcd(&self) -> Result<ClusterView, OperationError> {
        if self.clients.etcd.initialized() || self.etcd_attempt.initialized() {
            return status::after_election(self.etcd().await?).await;
        }
        let (early, etcd) = tokio::join!(EarlyView::read(&self.site), self.etcd());
        status::read_view(etcd?, early).await
    }

    /// Returns `None` if the cluster has no etcd for events.
    pub(super) async fn events_etcd(&self) -> Result<Option<&Arc<EtcdCluster>>, OperationError> {
        connections::open_events_etcd(&self.clients, &self.site).await
    }

    /// Shows what a slow read is doing, if there is a run. An empty text ends that.
    pub(super) fn show_progress(&self, text: &str) {
        // The same fact may be read on thousands of hosts.
        if let Some(run) = &self.run
            && self.progress.replace(text.to_owned()) != text
        {
            run.progress(text.to_owned());
        }
    }

    /// Returns the run, for a fact that is in run records or that must be waited for.
    pub fn require_run(&self) -> Result<&RunContext, OperationError> {
        let run = self.run.as_ref();
        run.ok_or_else(|| OperationError::new("only an operation can read this"))
    }
}

fn find_recorded(
    recording: &RecordedFacts,
    key: &FactKey,
    kind: FactKind,
) -> Result<ObservedFact, OperationError> {
    let name = key.join(" ");
    let FactKind::Recorded { decode, .. } = kind else {
        return Err(OperationError::new(format!(
            "the plan needs a secret, which no report has: {name}"
        )));
    };

    let mut parts = key.iter();
    let Some(record) = parts.try_fold(&recording.facts, |facts, part| facts.get(part)) else {
        return Err(OperationError::new(format!(
            "the plan needs a fact that the report does not have: {name}"
        ))
        .hint(
            "a report has the facts for only some commands, their usual options and 20 workers",
        ));
    };
    decode(record).map_err(|error| {
        OperationError::new(format!("the report's fact '{name}' is invalid: {error}"))
            .hint("use the kopsrun version that the report names")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn a_plan_that_ignores_an_unread_fact_is_made_again() {
        let cluster = TestCluster::new();
        let careless = |state: &ClusterState| {
            let answer = state.observe(&["answer"], async |_| Ok(42));
            Ok(answer.ok().copied())
        };

        let answer = block_on(StateReader::new(&cluster.cx).decide(careless));

        assert_eq!(answer.expect("a result"), Some(42));
    }

    #[test]
    fn a_result_is_kept_only_when_complete_and_only_for_one_plan() {
        let cluster = TestCluster::new();
        let mut reader = StateReader::new(&cluster.cx);
        let calls = std::cell::Cell::new(0);
        let plan = |state: &ClusterState| -> PlanResult<i32> {
            let first = state.compute_once(&["result"], || {
                calls.set(calls.get() + 1);
                state.observe(&["first"], async |_| Ok(1)).copied()
            })?;
            let second: &i32 = state.observe(&["second"], async |_| Ok(2))?;
            Ok(first + second)
        };

        assert_eq!(block_on(reader.decide(plan)).expect("a sum"), 3);
        assert_eq!(calls.get(), 2, "the third round takes the copy");

        assert_eq!(block_on(reader.decide(plan)).expect("a sum"), 3);
        assert_eq!(calls.get(), 3);
    }

    #[tokio::test]
    async fn a_failed_view_counts_as_the_attempt_to_open_etcd() {
        let cluster = TestCluster::with_unreachable_hosts();
        let reader = StateReader::new(&cluster.cx);

        let why = reader.read_etcd_view().await.expect_err("no host answers");

        assert_eq!(reader.etcd_attempt.get(), Some(&Err(why)));
    }

    #[test]
    fn a_secret_is_not_recorded() {
        let cluster = TestCluster::new();
        let mut reader = StateReader::new(&cluster.cx);

        let read = block_on(reader.decide(|state| {
            state.observe(&["names", "a"], async |_| Ok(1))?;
            state.observe_secret(&["key"], async |_| Ok("hunter2"))?;
            Ok(())
        }));

        read.expect("both facts");
        assert_eq!(
            reader.state.to_record().to_string(),
            r#"{"names":{"a":{"read":1}}}"#
        );
    }
}
