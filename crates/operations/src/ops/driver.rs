//! The sequence of every operation: lock, observe, plan, show, confirm, run, report, compare.

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{
    self, Operation, OperationPlan, RunContext, StepFailure, StepsEnd, overtaken, shown_plan,
};
use crate::facts::addresses;
use crate::facts::api_route;
use crate::facts::etcd::status;
use crate::steps::outcome::{self, ClusterWatch, NOT_WATCHED};
use kopsrun_journal::{EventSink, RunEnd, RunEvent};
use tracing::Instrument;

/// Carries out the operation as far as `cx.mode` and the operator allow. All locks are released when it returns.
pub(crate) async fn execute<O: Operation>(
    operation: &O,
    cx: &RunContext,
) -> Result<OperationReport, OperationStop> {
    let _locks = operation.lock_controller(cx)?;
    let result = Box::pin(execute_locked(operation, cx)).await;
    cx.unlock_cluster().await;
    result
}

async fn execute_locked<O: Operation>(
    operation: &O,
    cx: &RunContext,
) -> Result<OperationReport, OperationStop> {
    let make_plan = async {
        addresses::observe(&cx.site, None).await;
        let observe = Box::pin(operation.observe(cx));
        let facts = observe.instrument(tracing::debug_span!("observe")).await?;
        let mut plan = operation.plan(cx, &facts)?;
        let watch = Box::pin(begin_watch(operation, cx, &mut plan)).await?;
        show_plan(cx, &plan, O::CHANGES_HOSTS).await?;
        Ok((facts, plan, watch))
    };
    let (facts, plan, watch) = cx.read_before_steps(Box::pin(make_plan)).await?;

    if !plan.part.planned.is_empty() {
        if cx.mode.plan_only {
            return Ok(operation.report_plan());
        }
        confirm_plan(cx, &plan).await?;
    }

    let mut baseline = None;
    if let Some(watch) = &watch {
        baseline =
            Some(Box::pin(watch.record_baseline(operation.command(), &plan.part.effects)).await?);
    }
    if !plan.part.planned.is_empty() {
        cx.write_intents(&plan.part.intents).await?;
    }

    let ended = engine::run(&plan.part.steps, cx, &cx.stop).await?;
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

/// Connects to Kubernetes to watch the cluster during the operation. Returns `None` if the
/// operation doesn't watch, nothing will be changed, or Kubernetes is absent or unreachable.
async fn begin_watch<'a, O: Operation>(
    operation: &O,
    cx: &'a RunContext,
    plan: &mut OperationPlan,
) -> Result<Option<ClusterWatch<'a>>, StepFailure> {
    // A run that was killed after its last step must still do the comparison.
    let is_idle = plan.part.planned.is_empty() && (cx.mode.plan_only || !outcome::has_baseline(cx));
    if !O::WATCHES_KUBERNETES || is_idle {
        return Ok(None);
    }

    // An unreachable API is no error here. An operation that needs Kubernetes has already refused,
    // and any other may be the repair.
    let watch = ClusterWatch::connect(cx).await.unwrap_or_else(|_| {
        plan.part.notes.push(NOT_WATCHED.to_owned());
        plan.part.effects.is_unwatched = true;
        None
    });
    if let Some(watch) = &watch {
        watch
            .check_machines(operation.list_hosts(), operation.refuses_new_machines(cx))
            .await?;
    }
    Ok(watch)
}

/// Returns the notes of the plan that the operation would have now, or its refusal. Takes no lock,
/// shows nothing and changes nothing.
pub(crate) async fn preview<O: Operation>(
    operation: &O,
    cx: &RunContext,
) -> Result<Vec<String>, OperationStop> {
    let cx = cx.for_preview();
    let facts = Box::pin(operation.observe(&cx)).await?;
    let mut plan = operation.plan(&cx, &facts)?;
    Box::pin(begin_watch(operation, &cx, &mut plan)).await?;
    if plan.part.planned.is_empty() {
        let report = Box::pin(operation.report(&cx, &facts, StepsEnd::DONE)).await?;
        if report.end != RunEnd::Done {
            return Err(report.into());
        }
    }
    Ok(plan.part.notes)
}

async fn show_plan(
    cx: &RunContext,
    plan: &OperationPlan,
    changes_hosts: bool,
) -> Result<(), OperationStop> {
    if plan.title.is_empty() {
        return Ok(());
    }
    let mut notes = plan.part.notes.clone();
    if changes_hosts && !plan.part.planned.is_empty() {
        notes.extend(engine::playbook_path::plan_notes(&cx.site, &cx.run)?);
        notes.extend(api_route::plan_notes(&cx.site).await);
    }
    Ok(cx.emit_synced(RunEvent::Plan {
        title: plan.title.clone(),
        notes,
        steps: plan.part.planned.clone(),
    })?)
}

async fn confirm_plan(cx: &RunContext, plan: &OperationPlan) -> Result<(), StepFailure> {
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
    Err(StepFailure::new(
        "not confirmed; nothing was changed (--yes skips the confirmation)",
    ))
}
