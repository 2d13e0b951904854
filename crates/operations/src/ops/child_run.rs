//! The one way to run an operation inside another, as `apply` and `recover` do. The child has a run of its own, as if it had been typed, so
//! its locks, cordons and earlier tries work as always. The parent's run shows it, and is the one that is resumed.

use crate::OperationRequest;
use crate::engine::report::OperationReport;
use crate::engine::{RunContext, RunMode};
use crate::wording::format_duration;
use kopsrun_journal::{
    EventObserver, EventRecord, EventSink, RecordedRun, RunEnd, RunEvent, RunMeta, StepOutcome,
};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// An operation that observes and plans only when its turn has come.
pub(super) struct ChildRun<'a> {
    pub(super) request: &'a OperationRequest,
    /// The operator has agreed to it with another plan. Otherwise it asks, unless the parent has `--yes`.
    pub(super) is_confirmed: bool,
    /// It is a step of the parent's plan, and gets a few lines below that. Otherwise its plan and its steps are shown whole.
    pub(super) is_step: bool,
    /// A file for its record, with name and content.
    pub(super) intent: Option<(&'a str, Vec<u8>)>,
}

impl ChildRun<'_> {
    /// Returns how it ended, and the id of its run.
    ///
    /// # Errors
    /// Its record can't be written.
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
        let [own, outer] = [&id, parent.run.id()].map(|id| format!("kopsrun resume {id}"));
        for hint in &mut report.next {
            *hint = hint.replace(&own, &outer);
        }
        if self.is_step && report.end != RunEnd::Done {
            report = report.hint(format!("the record of this step: kopsrun runs show {id}"));
        }
        Ok((report, id))
    }

    fn describe_run(&self, parent: &RunMeta, mode: RunMode) -> RunMeta {
        let mut arguments = match self.request {
            OperationRequest::AddNode(options) => options.nodes.clone(),
            OperationRequest::RemoveNode(options) => vec![options.node.clone()],
            OperationRequest::ReplaceNode(options) => vec![options.node.clone()],
            OperationRequest::RestoreEtcd(options) => vec![options.set.clone()],
            OperationRequest::Upgrade(options) => vec![format!("--to={}", options.to)],
            _ => Vec::new(),
        };
        arguments.extend(mode.plan_only.then(|| "--plan".to_owned()));
        RunMeta {
            parent: Some(parent.id.clone()),
            user: parent.user.clone(),
            steps: parent.steps.clone(),
            // The consent was for the whole: where another controller resumes it alone, it asks.
            options: self.request.to_record(RunMode { yes: false, ..mode }),
            ..RunMeta::new(self.request.command(), &arguments, parent.inventory.clone())
        }
    }
}

/// The end of a child as that of its parent. "Refused" and "rolled back" say that nothing has changed, which is false after another child.
pub(super) fn report_failure(
    parent: &RunContext,
    mut report: OperationReport,
    has_changed: bool,
) -> OperationReport {
    if report.end == RunEnd::Refused && parent.stop.is_cancelled() {
        (report.end, report.exit_code) = (RunEnd::Interrupted, 99);
    }
    if has_changed && matches!(report.end, RunEnd::Refused | RunEnd::Unwound) {
        (report.end, report.exit_code) = (RunEnd::Failed, 2);
        report.message = report
            .message
            .map(|text| text.replace("; nothing was changed", ""));
        let hint = "the steps before it stay done; to continue, run the same command again";
        report.next.push(hint.to_owned());
    }
    report
}

fn forward_whole(parent: Arc<RecordedRun>) -> EventObserver {
    Box::new(move |record: &EventRecord| match &record.event {
        RunEvent::RunStarted { .. } | RunEvent::RunFinished { .. } => {}
        event => parent.emit(event.clone()),
    })
}

/// Each step that has done something becomes a line below the parent's step, with its number in the child's plan.
fn forward_as_lines(parent: Arc<RecordedRun>) -> EventObserver {
    let steps = Mutex::new((String::new(), 0, 0));
    Box::new(move |record: &EventRecord| {
        let (current, started, planned) =
            &mut *steps.lock().unwrap_or_else(PoisonError::into_inner);
        match &record.event {
            RunEvent::Plan { steps, .. } => (*started, *planned) = (0, steps.len()),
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
