//! The sequence of every operation: lock, read and decide, plan, show, confirm, run, report, compare.

use crate::Operation;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::addresses;
use kopsrun_facts::api_route;
use kopsrun_facts::etcd::status;
use kopsrun_journal::{EventSink, RunEnd, RunEvent};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, StateReader};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::shared_host_keys::share_host_keys;
use kopsrun_step_engine::{
    OperationError, OperationPlan, RunContext, StepsEnd, overtaken, playbook_path, shared_history,
    shown_plan,
};
use kopsrun_steps::data_gate;
use kopsrun_steps::drain::settle_detached_pods;
use kopsrun_steps::outcome::{self, ClusterWatch, NOT_WATCHED};
use kopsrun_steps::waiting_taint::{self, WAITING_TAINT};
use tracing::Instrument;

/// The note in each plan that is made from the file of `doctor --report`.
pub(super) const FROM_REPORT: &str =
    "planned from a report: checks that need the live cluster or secrets were not made";

/// Carries out the operation as far as `cx.mode` and the operator allow. All locks are released when it returns.
pub(crate) async fn execute<O: Operation>(
    operation: &O,
    cx: &RunContext,
) -> Result<OperationReport, OperationStop> {
    let _locks = operation.lock_controller(cx)?;
    if cx.site.recording.is_some() {
        return Box::pin(show_recorded_plan(operation, cx)).await;
    }

    let result = Box::pin(execute_locked(operation, cx)).await;
    cx.unlock_cluster().await;
    result
}

/// Shows the plan for the cluster of a report. No step runs, whatever `cx.mode` is.
async fn show_recorded_plan<O: Operation>(
    operation: &O,
    cx: &RunContext,
) -> Result<OperationReport, OperationStop> {
    let planning = Box::pin(make_plan(operation, cx));
    let (facts, plan, _) = cx.read_before_steps(planning).await?;
    show_plan::<O>(cx, &plan, vec![FROM_REPORT.to_owned()])?;

    if plan.part.planned.is_empty() {
        return Box::pin(operation.report(cx, &facts, StepsEnd::DONE)).await;
    }
    Ok(operation.report_plan())
}

async fn execute_locked<O: Operation>(
    operation: &O,
    cx: &RunContext,
) -> Result<OperationReport, OperationStop> {
    let plan_and_show = async {
        addresses::observe(&cx.site, None).await;
        let planning = Box::pin(make_plan(operation, cx));
        let (facts, plan, watch) = planning.instrument(tracing::debug_span!("observe")).await?;

        let mut routes = Vec::new();
        if changes_hosts::<O>(&plan) {
            routes = api_route::plan_notes(&cx.site).await;
        }
        show_plan::<O>(cx, &plan, routes)?;
        Ok((facts, plan, watch))
    };
    let (facts, plan, watch) = cx.read_before_steps(Box::pin(plan_and_show)).await?;

    if !plan.part.planned.is_empty() {
        if cx.mode.plan_only {
            return Ok(operation.report_plan());
        }
        // A copy that fails while the question waits must not count as missing from the start.
        if !cx.mode.yes
            && let Some(watch) = &watch
        {
            let record = data_gate::record_baseline(cx, watch.kube(), operation.command(), &[]);
            Box::pin(record).await?;
        }
        confirm_plan(cx, &plan).await?;
        if !cx.mode.yes {
            Box::pin(operation.check_again(cx, &facts)).await?;
        }
    }

    Box::pin(run_first_waits(cx, &plan)).await?;
    if !plan.part.planned.is_empty() {
        let keys = Box::pin(share_host_keys(cx, operation.list_new_machines(cx)));
        tokio::join!(keys, Box::pin(shared_history::share_begin(cx)));
    }
    let run_steps = |steps| kopsrun_step_engine::run(steps, cx, &cx.site.hint_completer, &cx.stop);
    let prepared = run_steps(&plan.part.preparation).await?;
    if !prepared.is_done() {
        return Box::pin(operation.report(cx, &facts, prepared)).await;
    }

    let drains = O::DRAINS_NODES && !cx.mode.plan_only && !plan.part.effects.is_unwatched;
    let kube = if drains { cx.clients.kube.get() } else { None };
    if let Some(kube) = kube {
        Box::pin(remove_leftovers(cx, kube)).await;
    }

    let mut baseline = None;
    if let Some(watch) = &watch {
        baseline =
            Some(Box::pin(watch.record_baseline(operation.command(), &plan.part.effects)).await?);
    }
    if !plan.part.planned.is_empty() {
        cx.write_intents(&plan.part.intents).await?;
    }

    let ended = run_steps(&plan.part.steps).await?;
    if let Some(kube) = kube
        && !plan.part.steps.is_empty()
        && let Err(why) = Box::pin(waiting_taint::remove_all(kube)).await
        // After a success, the client may only be out of date: each node has lost its taint.
        && !ended.is_done()
    {
        cx.warn(
            None,
            format!("nodes may keep the taint {WAITING_TAINT} until the next run: {why}"),
        );
    }
    let is_done = ended.is_done() && !cx.mode.plan_only;

    let mut report = Box::pin(operation.report(cx, &facts, ended)).await?;
    if let Some((watch, baseline)) = watch.zip(baseline) {
        report = Box::pin(watch.compare(&baseline, &plan.part.effects, report)).await;
    }

    if is_done {
        report = report.hints(plan.part.effects.left_to_do.clone());
        if plan.part.effects.is_unwatched {
            report = report.hint(Box::pin(outcome::describe_unwatched(cx)).await);
        }
        let reconnect = async || Ok(status::open(&cx.site).await?.0);
        Box::pin(cx.delete_intents(reconnect)).await;
        overtaken::close_earlier_runs(cx, report.end)?;
    }
    Ok(report)
}

/// Removes the taints and the extra pods of a run that was killed. Neither is in the way of this run.
async fn remove_leftovers(cx: &RunContext, kube: &KubeClient) {
    let pods = async { Ok(settle_detached_pods(kube, None).await?) };
    if let Err(why) = tokio::try_join!(waiting_taint::remove_all(kube), pods) {
        cx.warn(
            None,
            format!("the taints and extra pods of earlier runs may stay: {why}"),
        );
    }
}

/// Runs the waits that the plan begins with.
///
/// Their failure is a refusal. So they must precede the intents, or later runs would take those for
/// unfinished work.
async fn run_first_waits(cx: &RunContext, plan: &OperationPlan) -> Result<(), OperationStop> {
    let waits = &plan.part.first_waits;
    let ended = kopsrun_step_engine::run(waits, cx, &cx.site.hint_completer, &cx.stop).await?;
    match ended.failure {
        None => Ok(()),
        Some((_, why)) if ended.end == RunEnd::Interrupted => {
            Err(OperationReport::from_interruption(why).into())
        }
        Some((_, why)) => Err(why.into()),
    }
}

/// Reads the facts that the operation asks for, and makes its plan. With a report, it reaches no host.
///
/// The watch is `None` with a report, and if the operation doesn't watch, nothing will be changed,
/// or Kubernetes is absent or unreachable.
async fn make_plan<'a, O: Operation>(
    operation: &O,
    cx: &'a RunContext,
) -> Result<(O::Facts, OperationPlan, Option<ClusterWatch<'a>>), OperationStop> {
    let is_live = cx.site.recording.is_none();
    if is_live {
        Box::pin(operation.prepare(cx)).await?;
    }

    let mut reader = StateReader::new(cx);
    let facts = Box::pin(reader.decide(|state| operation.decide(cx, state))).await?;
    let facts = Box::pin(operation.preview_children(cx, facts)).await?;
    let mut plan = operation.plan(cx, &facts)?;
    if !needs_watch(operation, cx, &plan) {
        return Ok((facts, plan, None));
    }

    let mut watch = None;
    let has_kubernetes = if is_live {
        watch = Box::pin(begin_watch(cx, &mut plan)).await;
        watch.is_some()
    } else {
        let answer = reader.decide(|state| state.has_kubernetes().attempt());
        answer.await? == Ok(true)
    };
    if let Some(watch) = &watch {
        reader.use_kube(watch.kube());
    }

    if has_kubernetes {
        let dead_nodes = &plan.part.effects.dead_nodes;
        reader
            .decide(|state| check_machines(operation, cx, dead_nodes, state))
            .await?;
    }
    Ok((facts, plan, watch))
}

fn needs_watch<O: Operation>(operation: &O, cx: &RunContext, plan: &OperationPlan) -> bool {
    // A run that stopped after its last step must still wait for rebuilds, and do the comparison.
    let is_unchecked = || {
        !cx.mode.plan_only
            && (outcome::has_baseline(cx)
                || data_gate::has_awaited_rebuilds(cx, operation.command()))
    };
    O::WATCHES_KUBERNETES && (!plan.part.planned.is_empty() || is_unchecked())
}

fn changes_hosts<O: Operation>(plan: &OperationPlan) -> bool {
    O::CHANGES_HOSTS && !plan.part.planned.is_empty()
}

/// Refuses if a host that the operation may change is not the machine of its node.
pub(super) fn check_machines<O: Operation>(
    operation: &O,
    cx: &RunContext,
    dead_nodes: &[String],
    state: &ClusterState,
) -> PlanResult<()> {
    let refuses_new = operation.refuses_new_machines(cx);
    outcome::check_machines(
        &cx.site,
        operation.list_hosts(),
        refuses_new,
        dead_nodes,
        state,
    )
}

/// Connects to Kubernetes to watch the cluster during the operation. An unreachable API is no error
/// here: an operation that needs Kubernetes has already refused, and any other may be the repair.
async fn begin_watch<'a>(cx: &'a RunContext, plan: &mut OperationPlan) -> Option<ClusterWatch<'a>> {
    ClusterWatch::connect(cx).await.unwrap_or_else(|_| {
        plan.part.notes.push(NOT_WATCHED.to_owned());
        plan.part.effects.is_unwatched = true;
        None
    })
}

/// Returns the notes of the plan that the operation would have now, or its refusal. Takes no lock,
/// shows nothing and changes nothing.
pub(crate) async fn preview<O: Operation>(
    operation: &O,
    cx: &RunContext,
) -> Result<Vec<String>, OperationStop> {
    let cx = cx.for_preview();
    let (facts, plan, _) = Box::pin(make_plan(operation, &cx)).await?;

    if plan.part.planned.is_empty() {
        let report = Box::pin(operation.report(&cx, &facts, StepsEnd::DONE)).await?;
        if report.end != RunEnd::Done {
            return Err(report.into());
        }
    }
    Ok(plan.part.notes)
}

fn show_plan<O: Operation>(
    cx: &RunContext,
    plan: &OperationPlan,
    routes: Vec<String>,
) -> Result<(), OperationStop> {
    if plan.title.is_empty() {
        return Ok(());
    }
    let mut notes = plan.part.notes.clone();
    if changes_hosts::<O>(plan) {
        notes.extend(playbook_path::plan_notes(&cx.site, &cx.run)?);
    }

    Ok(cx.emit_synced(RunEvent::Plan {
        title: plan.title.clone(),
        notes,
        details: [plan.part.details.clone(), routes].concat(),
        steps: plan.part.planned.clone(),
    })?)
}

async fn confirm_plan(cx: &RunContext, plan: &OperationPlan) -> Result<(), OperationError> {
    let site = &cx.site;
    let part = &plan.part;
    if let Some(shown) = &site.shown_plan {
        shown_plan::require_same_steps(&site.runs, shown, &part.planned)?;
    }

    // The notes are repeated above the question, so that possible losses are seen after a long
    // plan.
    let question = format!("{}?", plan.title);
    if cx.mode.yes || site.confirm(question, part.notes.clone()).await {
        return Ok(());
    }
    Err(OperationError::new(
        "not confirmed; nothing was changed (--yes skips the confirmation)",
    ))
}
