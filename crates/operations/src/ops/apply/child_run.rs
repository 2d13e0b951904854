//! An operation as one step of `apply`. It has a run of its own, as if it had been typed, so its locks, cordons and earlier tries work
//! as always. The run of `apply` shows its steps.

use crate::OperationRequest;
use crate::engine::report::OperationReport;
use crate::engine::{RunContext, RunMode};
use crate::steps::remove;
use crate::wording::format_duration;
use kopsrun_journal::{
    EventObserver, EventRecord, EventSink, RecordedRun, RunEnd, RunEvent, RunMeta, RunState,
    RunSummary, StepOutcome,
};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// The last run that added or removed the host, if it is one of `command` and did not end.
pub(super) fn find_open_run<'a>(
    runs: &'a [RunSummary],
    command: &str,
    host: &str,
) -> Option<&'a RunSummary> {
    let is_about_host = |run: &&RunSummary| {
        let options = &run.meta.options;
        let nodes = options["nodes"].as_array();
        (options["node"] == host || nodes.is_some_and(|nodes| nodes.iter().any(|one| one == host)))
            && run.meta.command != remove::DRAIN
            && !run.meta.only_plans()
            && run.state != RunState::Ended(RunEnd::Refused)
    };
    let latest = runs.iter().rev().find(is_about_host)?;
    (latest.meta.command == command && latest.is_unfinished()).then_some(latest)
}

/// `intent`: a file for its record, with name and content.
pub(super) async fn run_child(
    parent: &RunContext,
    request: &OperationRequest,
    intent: Option<(&str, Vec<u8>)>,
) -> io::Result<OperationReport> {
    let arguments = match request {
        OperationRequest::AddNode(options) => options.nodes.clone(),
        OperationRequest::RemoveNode(options) => vec![options.node.clone()],
        OperationRequest::Upgrade(options) => vec![format!("--to={}", options.to)],
        _ => Vec::new(),
    };
    let parent_meta = parent.run.meta();
    let mut meta = RunMeta::new(request.command(), &arguments, parent_meta.inventory.clone());
    meta.user.clone_from(&parent_meta.user);
    meta.steps.clone_from(&parent_meta.steps);
    // So `resume` knows it as a step of that run, also after that was resumed by another process.
    meta.pid = parent_meta.pid;
    // The consent was given to the plan of `apply`: resumed alone, it asks.
    meta.options = request.to_record(RunMode::default());
    let observer = forward_events(Arc::clone(&parent.run));
    let run =
        RecordedRun::create(&parent.site.runs, meta, Some(observer)).map_err(io::Error::other)?;
    if let Some((name, content)) = intent {
        run.write_file(name, &content)?;
    }
    let mode = RunMode {
        plan_only: false,
        yes: true,
    };
    let cx = RunContext::new(
        parent.site.clone(),
        Arc::new(run),
        mode,
        parent.stop.clone(),
    );
    let mut report = Box::pin(request.run(&cx)).await?;
    // It is `apply` that is resumed: only that knows the way to a host that the inventory no longer has.
    let [own, outer] = [&cx, parent].map(|cx| format!("kopsrun resume {}", cx.run.id()));
    for hint in &mut report.next {
        *hint = hint.replace(&own, &outer);
    }
    if report.end != RunEnd::Done {
        report = report.hint(format!(
            "the record of this step: kopsrun runs show {}",
            cx.run.id()
        ));
    }
    Ok(report)
}

/// Each step that has done something becomes a line below the parent's step.
fn forward_events(parent: Arc<RecordedRun>) -> EventObserver {
    let current = Mutex::new(String::new());
    Box::new(move |record: &EventRecord| {
        let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
        match &record.event {
            RunEvent::StepStarted { title, .. } | RunEvent::UndoStarted { title, .. } => {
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
