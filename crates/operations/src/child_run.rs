//! Runs an operation inside another, as `apply` and `recover` do; there is no other way to do that.
//!
//! The child has a run of its own, as if its command had been typed, so its locks, cordons and
//! earlier attempts work as usual. The parent's run shows the child's progress, and is the one to
//! resume.

use crate::OperationRequest;
use kopsrun_journal::{
    EventObserver, EventRecord, EventSink, RecordedRun, RunEnd, RunEvent, RunMeta, StepOutcome,
};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::OperationReport;
use kopsrun_step_engine::wording::format_duration;
use kopsrun_step_engine::{RunContext, RunMode};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// An operation that runs inside another. It observes and plans only when it is started.
pub(super) struct ChildRun<'a> {
    pub(super) request: &'a OperationRequest,
    /// True if the operator has confirmed it as part of another plan. Otherwise the child asks for
    /// confirmation, unless the parent has `--yes`.
    pub(super) is_confirmed: bool,
    /// True if the child is a step of the parent's plan, and is shown as a few lines below that
    /// step. Otherwise its plan and its steps are shown in full.
    pub(super) is_step: bool,
    /// The name and content of a file to store in the child's run record.
    pub(super) intent: Option<(&'a str, Vec<u8>)>,
}

impl ChildRun<'_> {
    /// Runs the child, and returns its report and the id of its run.
    ///
    /// # Errors
    /// The child's run record can't be written.
    pub(super) async fn run(self, parent: &RunContext) -> io::Result<(OperationReport, String)> {
        let mut mode = parent.mode;
        mode.yes |= self.is_confirmed;
        let meta = self.describe_run(parent.run.meta(), mode);
        let observer = if self.is_step {
            forward_as_lines(Arc::clone(&parent.run))
        } else {
            forward_whole(Arc::clone(&parent.run))
        };
        let run = RecordedRun::create(&parent.site.runs, meta, Some(observer))
            .map_err(io::Error::other)?;
        if let Some((name, content)) = &self.intent {
            run.write_file(name, content)?;
        }

        let id = run.id().to_owned();
        let cx = RunContext::new(
            parent.site.clone(),
            Arc::new(run),
            mode,
            parent.stop.clone(),
        );
        let mut report = Box::pin(self.request.run(&cx)).await?;

        for hint in &mut report.next {
            *hint = hint.redirect_resume(&id, parent.run.id());
        }
        if self.is_step && report.end != RunEnd::Done {
            report = report
                .hint(suggest_command("the record of this step", "kopsrun runs show").value(&id));
        }
        Ok((report, id))
    }

    fn describe_run(&self, parent: &RunMeta, mode: RunMode) -> RunMeta {
        let mut arguments = match self.request {
            OperationRequest::AddNode(options) => options.nodes.clone(),
            OperationRequest::Rebuild(options) => vec![options.set.clone()],
            OperationRequest::RemoveNode(options) => vec![options.node.clone()],
            OperationRequest::ReplaceNode(options) => vec![options.node.clone()],
            OperationRequest::RestoreEtcd(options) => vec![options.set.clone()],
            OperationRequest::Upgrade(options) => vec![format!("--to={}", options.to)],
            _ => Vec::new(),
        };
        if mode.plan_only {
            arguments.push("--plan".to_owned());
        }

        RunMeta {
            parent: Some(parent.id.clone()),
            user: parent.user.clone(),
            steps: parent.steps.clone(),
            // The confirmation was for the parent's whole plan. If another controller resumes only
            // the child, it must ask again.
            options: self.request.to_record(RunMode { yes: false, ..mode }),
            ..RunMeta::new(self.request.command(), &arguments, parent.inventory.clone())
        }
    }
}

/// Turns the report of a failed child into the parent's report. "Refused" and "rolled back" imply
/// that nothing has changed, so they become a failure if an earlier child `has_changed` something.
pub(super) fn report_failure(
    parent: &RunContext,
    mut report: OperationReport,
    has_changed: bool,
) -> OperationReport {
    if report.end == RunEnd::Refused && parent.stop.is_cancelled() {
        report.end = RunEnd::Interrupted;
        report.exit_code = 99;
    }
    if has_changed && matches!(report.end, RunEnd::Refused | RunEnd::Unwound) {
        report.end = RunEnd::Failed;
        report.exit_code = 2;
        report.message = report
            .message
            .map(|text| text.replace("; nothing was changed", ""));
        let hint = "the steps before it stay done; to continue, run the same command again";
        report.next.push(hint.into());
    }
    report
}

/// Returns an observer that forwards all events of the child, except for its start and its end.
fn forward_whole(parent: Arc<RecordedRun>) -> EventObserver {
    Box::new(move |record: &EventRecord| match &record.event {
        RunEvent::RunStarted { .. } | RunEvent::RunFinished { .. } => {}
        event => parent.emit(event.clone()),
    })
}

/// Returns an observer that shows each step of the child that did something as one line below the
/// parent's step, with its number in the child's plan.
fn forward_as_lines(parent: Arc<RecordedRun>) -> EventObserver {
    let steps = Mutex::new((String::new(), 0, 0));
    Box::new(move |record: &EventRecord| {
        let (current, started, planned) =
            &mut *steps.lock().unwrap_or_else(PoisonError::into_inner);
        match &record.event {
            RunEvent::Plan { steps, .. } => {
                *started = 0;
                *planned = steps.len();
            }
            RunEvent::StepStarted { title, .. } => {
                *started += 1;
                *current = format!("({started}/{}) {title}", usize::max(*planned, *started));
                parent.progress(current.clone());
            }
            RunEvent::UndoStarted { title, .. } => {
                current.clone_from(title);
                parent.progress(title.clone());
            }
            RunEvent::Progress { text, .. } if text.is_empty() => parent.progress(current.clone()),
            RunEvent::Progress { text, .. } => parent.progress(format!("{current}: {text}")),
            RunEvent::StepSucceeded {
                outcome: StepOutcome::Done,
                duration,
                ..
            } => {
                parent.inform(
                    None,
                    format!("{current}: done in {}", format_duration(*duration)),
                );
            }
            RunEvent::UndoFinished { .. } => parent.inform(None, format!("{current}: undone")),
            event @ RunEvent::Note { .. } => parent.emit(event.clone()),
            _ => {}
        }
    })
}
