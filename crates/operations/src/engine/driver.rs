//! The course that operations take: one plan of all parts, one question, one run of steps, one end.

use crate::checks::shown_plan;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop, from_end};
use crate::engine::{self, OperationStep, StepFailure, StepsEnd, step};
use crate::etcd::status;
use crate::node::api_route;
use kopsrun_cluster::ClusterLock;
use kopsrun_journal::{EventSink, MessageLevel, PlannedStep, RecordedRun, RunEnd, RunEvent};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Steps that belong together, ready to be run.
#[derive(Default)]
pub(crate) struct PlanPart {
    /// Sentences for the person who decides.
    pub(crate) notes: Vec<String>,
    pub(crate) planned: Vec<PlannedStep>,
    pub(crate) steps: Vec<Box<dyn OperationStep>>,
    /// Files of the run that are written before the first change: name and content.
    pub(crate) keeps: Vec<(&'static str, Vec<u8>)>,
}

impl PlanPart {
    pub(crate) fn new(notes: Vec<String>, steps: Vec<Box<dyn OperationStep>>) -> Self {
        let planned = steps
            .iter()
            .map(|s| engine::planned_step(s.as_ref(), false));
        Self {
            planned: planned.collect(),
            notes,
            steps,
            keeps: Vec::new(),
        }
    }

    /// With a file of the run, from which a later one learns what this one set out to do.
    pub(crate) fn with_intent_file(
        mut self,
        name: &'static str,
        intent: &impl serde::Serialize,
    ) -> Self {
        self.keeps
            .push((name, serde_json::to_vec_pretty(intent).unwrap_or_default()));
        self
    }

    /// One more step at its end, if there is one.
    pub(crate) fn ends_with(self, step: Option<Box<dyn OperationStep>>) -> Self {
        self.followed_by(Self::new(Vec::new(), step.into_iter().collect()))
    }

    /// For steps on which a point of no return rests that an earlier run has passed: when one fails now, none is undone.
    pub(crate) fn without_undo(mut self) -> Self {
        self.steps = self.steps.into_iter().map(step::make_final).collect();
        self
    }

    /// This part, and then the other.
    pub(crate) fn followed_by(mut self, other: Self) -> Self {
        self.notes.extend(other.notes);
        self.planned.extend(other.planned);
        self.steps.extend(other.steps);
        self.keeps.extend(other.keeps);
        self
    }
}

/// How the person wants it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RunManner {
    pub(crate) plan_only: bool,
    pub(crate) yes: bool,
}

/// Returns only where more than the plan is wanted, and the person agrees to it.
pub(crate) async fn show_and_confirm(
    site: &ClusterSite,
    run: &RecordedRun,
    title: String,
    part: &PlanPart,
    manner: RunManner,
) -> Result<(), OperationStop> {
    let question = format!("{title}?");
    let step_files = engine::playbook_path::plan_notes(site, run)?;
    run.emit_synced(RunEvent::Plan {
        title,
        notes: [
            part.notes.clone(),
            step_files,
            api_route::plan_notes(site).await,
        ]
        .concat(),
        steps: part.planned.clone(),
    })?;
    if manner.plan_only {
        let text = "plan only; nothing was changed";
        return Err(OperationStop::Nothing(text, RunEnd::Done, 0));
    }
    if let Some(shown) = &site.shown_plan {
        shown_plan::require_same_steps(&site.runs, shown, &part.planned)?;
    }
    // What would be lost stands right above the question, however long the plan is.
    if !manner.yes && !site.confirm(question, part.notes.clone()).await {
        let text = "not confirmed; nothing was changed (--yes skips the confirmation)";
        return Err(OperationStop::Nothing(text, RunEnd::Refused, 5));
    }
    Ok(())
}

/// Show the plan, ask, do it.
pub(crate) async fn plan_confirm_run(
    site: &ClusterSite,
    run: &RecordedRun,
    title: String,
    part: PlanPart,
    manner: RunManner,
    stop: &CancellationToken,
) -> Result<StepsEnd, OperationStop> {
    show_and_confirm(site, run, title, &part, manner).await?;
    for (name, content) in &part.keeps {
        run.write_file(name, content)?;
    }
    Ok(engine::run(&part.steps, run, stop).await?)
}

/// Do `work` with the cluster's lock in etcd, where the inventory says how that is reached. A plan changes nothing, and needs none.
pub(crate) async fn with_cluster_lock<T>(
    site: &ClusterSite,
    run: &Arc<RecordedRun>,
    plan_only: bool,
    work: impl Future<Output = Result<T, OperationStop>>,
) -> Result<T, OperationStop> {
    let lease = match plan_only {
        true => None,
        false => lock(site, run).await?,
    };
    let result = work.await;
    locks::release(lease).await;
    result
}

async fn lock(
    site: &ClusterSite,
    run: &Arc<RecordedRun>,
) -> Result<Option<ClusterLock>, OperationStop> {
    match status::open(site).await {
        Ok((etcd, _)) => locks::lock_cluster(site, run, &Arc::new(etcd), &locks::lock_value(run))
            .await
            .map(Some),
        Err(why) => {
            run.emit(RunEvent::Note {
                level: MessageLevel::Warning,
                text: format!("the cluster lock can't be taken, so don't run kopsrun from another controller until this run ends: {}", why.message),
                host: None,
            });
            Ok(None)
        }
    }
}

/// What is true now, for the person who goes on. `done`: what is said when all is, and what can follow; `undone`: what is true when
/// everything was taken back.
pub(crate) fn report(
    run: &RecordedRun,
    ended_as: StepsEnd,
    (done, after): (String, Vec<String>),
    undone: &str,
) -> OperationReport {
    let why = |(step, failure): &(String, StepFailure)| format!("{step}: {}", failure.message);
    let why = ended_as.failure.as_ref().map(why);
    let mut next = ended_as.failure.map(|(_, f)| f.hints).unwrap_or_default();
    let resume = format!("kopsrun resume {}", run.id());
    match ended_as.end {
        RunEnd::Done => {
            next.extend(after);
            from_end(RunEnd::Done, 0, Some(done), next)
        }
        RunEnd::Interrupted => {
            next.push(format!("to resume: {resume}"));
            from_end(RunEnd::Interrupted, 99, why, next)
        }
        RunEnd::Unwound => {
            next.push(format!("{undone}; fix the cause, then: {resume}"));
            from_end(RunEnd::Unwound, 2, why, next)
        }
        end => {
            next.push(format!("fix the cause, then: {resume}"));
            next.push("check the cluster: kopsrun status".to_owned());
            from_end(end, 3, why, next)
        }
    }
}
