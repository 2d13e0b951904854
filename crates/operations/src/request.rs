//! A request is an operation with its options. The command line, `resume` and child runs all build
//! one. The daemons do not: they start a kopsrun command instead.

use crate::Operation;
use crate::move_control_plane::ControlPlaneMove;
use crate::recovery::{self, RecoverOptions};
use crate::recovery_lock::with_host_lock;
use crate::replace_node::ReplaceOptions;
use crate::{OperationRequest, driver};
use kopsrun_facts::copy_binary;
use kopsrun_journal::{EventSink, RunEnd, RunMeta};
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{
    OperationError, RunContext, RunMode, overtaken, run_identity, shared_history,
};
use kopsrun_tools::backup::store_copies;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tracing::Instrument;

/// The options of a request: an [`Operation`], or `recover`, which only starts child runs.
pub(super) trait RequestOptions {
    const IS_RESUMABLE: bool;

    fn name(&self) -> &'static str;

    async fn execute(&self, cx: &RunContext) -> Result<OperationReport, OperationStop>;

    async fn preview(&self, cx: &RunContext) -> Result<Vec<String>, OperationStop>;

    /// Asks `state` for every fact that the plan needs.
    fn try_plan(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<()>;
}

impl<O: Operation> RequestOptions for O {
    const IS_RESUMABLE: bool = O::CAN_RESUME;

    fn name(&self) -> &'static str {
        self.command()
    }

    async fn execute(&self, cx: &RunContext) -> Result<OperationReport, OperationStop> {
        driver::execute(self, cx).await
    }

    async fn preview(&self, cx: &RunContext) -> Result<Vec<String>, OperationStop> {
        driver::preview(self, cx).await
    }

    fn try_plan(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<()> {
        let decision = self.decide(cx, state).map(drop);
        // The machines are checked even after a refusal, which other options may override.
        if O::WATCHES_KUBERNETES && state.has_kubernetes()? {
            driver::check_machines(self, cx, &[], state)?;
        }
        decision
    }
}

impl RequestOptions for RecoverOptions {
    const IS_RESUMABLE: bool = true;

    fn name(&self) -> &'static str {
        recovery::COMMAND
    }

    async fn execute(&self, cx: &RunContext) -> Result<OperationReport, OperationStop> {
        with_host_lock(cx, Box::pin(self.run_actions(cx))).await
    }

    async fn preview(&self, cx: &RunContext) -> Result<Vec<String>, OperationStop> {
        Ok(Box::pin(self.assess_cluster(cx)).await?.notes)
    }

    fn try_plan(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<()> {
        self.plan_start(cx, state).map(drop)
    }
}

/// Runs the operation that `replace-node` stands for. The only control-plane node is recovered if
/// its machine is empty, and is moved by two runs if another machine takes its place.
async fn execute_replacement(
    options: &ReplaceOptions,
    cx: &RunContext,
) -> Result<OperationReport, OperationStop> {
    let is_lost = Box::pin(recovery::takes_over(options, cx));
    if cx.read_before_steps(is_lost).await? {
        let recover = RecoverOptions {
            ready_timeout: options.ready_timeout,
            ..RecoverOptions::default()
        };
        return recover.execute(cx).await;
    }

    match ControlPlaneMove::find(options, &cx.site) {
        Some(found) => Box::pin(found.execute_move(cx)).await,
        None => Box::pin(driver::execute(options, cx)).await,
    }
}

/// Parses the options in a run record. Returns `None` if the record belongs to another operation,
/// its options are invalid, or the operation cannot be resumed.
pub(super) fn parse_options<O: RequestOptions + DeserializeOwned>(meta: &RunMeta) -> Option<O> {
    let fields = meta.options.as_object().cloned().unwrap_or_default();
    let options: O = serde_json::from_value(fields.into()).ok()?;
    (O::IS_RESUMABLE && options.name() == meta.command).then_some(options)
}

/// Records the end of the run, and returns its report.
pub(super) async fn finish_run(
    cx: &RunContext,
    ended: Result<OperationReport, OperationStop>,
) -> std::io::Result<OperationReport> {
    let report = ended.or_else(OperationStop::into_report)?;
    let finished = cx.site.hint_completer.build_end_event(
        report.end,
        report.exit_code,
        report.message.clone(),
        &report.next,
    );
    shared_history::share_end(&cx.site, &cx.run, Some(&finished), cx).await;
    cx.emit_synced(finished)?;
    Ok(report)
}

impl OperationRequest {
    /// Returns the options and the mode as one JSON object, for `RunMeta::options`.
    pub fn to_record(&self, mode: RunMode) -> Value {
        let parts = [self.options_to_json(), json!(mode)];
        let fields = parts.iter().filter_map(Value::as_object).flatten();
        Value::Object(
            fields
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
        )
    }

    /// Reads the request and the mode from a run record, in order to resume the run.
    ///
    /// # Errors
    /// The operation of the run cannot be resumed, or its options can't be read.
    pub fn from_record(meta: &RunMeta) -> Result<(Self, RunMode), OperationError> {
        let request = Self::parse_record(meta).ok_or_else(|| {
            OperationError::new(format!(
                "this '{}' run can't be resumed: run the command again, it skips completed steps",
                meta.command
            ))
        })?;
        let mode = serde_json::from_value(meta.options.clone());
        Ok((request, mode.unwrap_or_default()))
    }

    /// Runs or resumes the operation, and records its end. A refusal or a failure is also returned
    /// as a report.
    ///
    /// # Errors
    /// The run record can't be written.
    pub async fn run(&self, cx: &RunContext) -> std::io::Result<OperationReport> {
        let execute = async {
            overtaken::refuse_closed(&cx.run)?;
            let identify = async {
                // Connect to all hosts at once, so that unknown host keys cause a single question.
                // This is the first connection, and `apply` is the first command on new machines.
                if let Self::Apply(options) = self {
                    options.connect_hosts(&cx.site).await;
                }
                if cx.run.meta().parent.is_none() {
                    Box::pin(shared_history::close_finished_runs(&cx.site, cx)).await;
                }
                Ok(run_identity::record(&cx.site, &cx.run).await?)
            };
            cx.read_before_steps(identify).await?;

            match self {
                Self::ReplaceNode(options) => Box::pin(execute_replacement(options, cx)).await,
                Self::RestoreEtcd(_) | Self::Rebuild(_) => {
                    with_host_lock(cx, Box::pin(self.execute(cx))).await
                }
                _ => self.execute(cx).await,
            }
        };

        let span = tracing::debug_span!("operation", command = self.command());
        let ended = Box::pin(execute).instrument(span).await;
        // No step waits for a store: the sets are copied when the outermost operation has ended.
        if cx.run.meta().parent.is_none() && !cx.mode.plan_only {
            Box::pin(store_copies::catch_up(cx)).await;
        }
        let report = Box::pin(finish_run(cx, ended)).await?;
        match report.end {
            RunEnd::Done => copy_binary::clear(cx),
            // A refused run has begun nothing to resume, so its cached binaries are not needed.
            RunEnd::Refused => drop(std::fs::remove_dir_all(copy_binary::binary_cache_dir(
                &cx.run,
            ))),
            _ => {}
        }
        Ok(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patch::PatchOptions;
    use crate::start_etcd::StartEtcdOptions;
    use kopsrun_steps::members::MemberChange;
    use kopsrun_steps::remove::{RemoveGoal, RemoveOptions};

    fn record_of(request: &OperationRequest, mode: RunMode) -> RunMeta {
        let mut meta = RunMeta::new(request.command(), &[], Vec::new());
        meta.options = request.to_record(mode);
        meta
    }

    #[test]
    fn record_gives_back_the_request_and_its_mode() {
        let drain = RemoveOptions {
            node: "node4".to_owned(),
            goal: RemoveGoal::Drain,
            ..RemoveOptions::default()
        };
        let requests: [OperationRequest; 5] = [
            drain.into(),
            RemoveOptions::default().into(),
            StartEtcdOptions {}.into(),
            PatchOptions::default().into(),
            RecoverOptions::default().into(),
        ];
        for request in requests {
            for (plan_only, yes) in [(false, true), (true, false)] {
                let mode = RunMode { plan_only, yes };
                let meta = record_of(&request, mode);
                assert_eq!(meta.only_plans(), plan_only);
                assert_eq!(
                    OperationRequest::from_record(&meta),
                    Ok((request.clone(), mode))
                );
            }
        }
    }

    #[test]
    fn change_of_members_is_never_resumed() {
        let request = MemberChange::Remove("etcd3".to_owned()).into();
        let meta = record_of(&request, RunMode::default());
        let why = OperationRequest::from_record(&meta)
            .expect_err("a refusal")
            .message;
        assert!(
            why.contains("run the command again, it skips completed steps"),
            "{why}"
        );
    }
}
