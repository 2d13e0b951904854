//! An operation as one step of `apply`. It has a run of its own, as if it had been typed, so its locks, cordons and earlier tries work
//! as always. The run of `apply` shows its steps.

use super::leaving_hosts;
use crate::certs::renew::{self, RenewOptions};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::report::OperationReport;
use crate::node::add::{self, AddOptions};
use crate::node::remove::{self, RemoveOptions};
use crate::node::upgrade::{self, UpgradeOptions};
use crate::wording::format_duration;
use kopsrun_journal::{
    EventObserver, EventRecord, EventSink, MessageLevel, RecordedRun, RunEnd, RunEvent, RunMeta,
    RunState, RunSummary, StepOutcome,
};
use serde_json::json;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use tokio_util::sync::CancellationToken;

pub(super) enum ChildOperation {
    Add(AddOptions),
    /// With the content of [`leaving_hosts::INTENT`].
    Remove(RemoveOptions, Vec<u8>),
    Renew(RenewOptions),
    Upgrade(Box<UpgradeOptions>),
}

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

impl ChildOperation {
    fn create_run(
        &self,
        parent: &RecordedRun,
        root: &Path,
        observer: EventObserver,
    ) -> io::Result<Arc<RecordedRun>> {
        let (command, arguments, options) = match self {
            Self::Add(options) => (add::COMMAND, options.nodes.clone(), json!(options)),
            Self::Remove(options, _) => {
                (remove::REMOVE, vec![options.node.clone()], json!(options))
            }
            Self::Renew(options) => (renew::COMMAND, Vec::new(), json!(options)),
            Self::Upgrade(options) => {
                let to = format!("--to={}", options.to);
                (upgrade::COMMAND, vec![to], json!(options))
            }
        };
        let mut meta = RunMeta::new(command, &arguments, parent.meta().inventory.clone());
        meta.user.clone_from(&parent.meta().user);
        meta.steps.clone_from(&parent.meta().steps);
        // So `resume` knows it as a step of that run, also after that was resumed by another process.
        meta.pid = parent.meta().pid;
        meta.options = options;
        // The consent was given to the plan of `apply`: resumed alone, it asks.
        meta.options["yes"] = json!(false);
        let run = RecordedRun::create(root, meta, Some(observer)).map_err(io::Error::other)?;
        if let Self::Remove(_, intent) = self {
            run.write_file(leaving_hosts::INTENT, intent)?;
        }
        Ok(Arc::new(run))
    }

    async fn run_operation(
        &self,
        site: &ClusterSite,
        run: &Arc<RecordedRun>,
        stop: &CancellationToken,
    ) -> io::Result<OperationReport> {
        match self {
            Self::Add(options) => Box::pin(crate::run(add::run, site, options, run, stop)).await,
            Self::Remove(options, _) => {
                Box::pin(crate::run(remove::run, site, options, run, stop)).await
            }
            Self::Renew(options) => {
                Box::pin(crate::run(renew::run_as_step, site, options, run, stop)).await
            }
            Self::Upgrade(options) => {
                Box::pin(crate::run(upgrade::run, site, &**options, run, stop)).await
            }
        }
    }

    /// The notes of its plan, or its refusal. Its options ask only for the plan.
    pub(super) async fn preview(
        &self,
        site: &ClusterSite,
        parent: &RecordedRun,
        stop: &CancellationToken,
    ) -> io::Result<Result<Vec<String>, StepFailure>> {
        let found = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&found);
        let observer = Box::new(move |record: &EventRecord| {
            if let RunEvent::Plan { notes, .. } = &record.event {
                kept.lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .clone_from(notes);
            }
        });
        // Below the parent's record, where it is no run of the controller.
        let root = parent.dir().join("previews");
        let run = self.create_run(parent, &root, observer)?;
        let report = self.run_operation(site, &run, stop).await?;
        std::fs::remove_dir_all(root)?;
        let notes = std::mem::take(&mut *found.lock().unwrap_or_else(PoisonError::into_inner));
        Ok(match report.end {
            RunEnd::Done => Ok(notes),
            _ => Err(StepFailure {
                message: report.message.unwrap_or_default(),
                hints: report.next,
            }),
        })
    }

    pub(super) async fn carry_out(
        &self,
        site: &ClusterSite,
        parent: &Arc<RecordedRun>,
        stop: &CancellationToken,
    ) -> io::Result<OperationReport> {
        let run = self.create_run(parent, &site.runs, forward_events(Arc::clone(parent)))?;
        let mut report = self.run_operation(site, &run, stop).await?;
        // It is `apply` that is resumed: only that knows the way to a host that the inventory no longer has.
        let own = format!("kopsrun resume {}", run.id());
        for hint in &mut report.next {
            *hint = hint.replace(&own, &format!("kopsrun resume {}", parent.id()));
        }
        if report.end != RunEnd::Done {
            let hint = format!("the record of this step: kopsrun runs show {}", run.id());
            report.next.push(hint);
        }
        Ok(report)
    }
}

/// Each step that has done something becomes a line below the parent's step.
fn forward_events(parent: Arc<RecordedRun>) -> EventObserver {
    let current = Mutex::new(String::new());
    Box::new(move |record: &EventRecord| {
        let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
        let note = |level, text| RunEvent::Note {
            level,
            text,
            host: None,
        };
        let progress = |text| RunEvent::Progress {
            step: None,
            text,
            done: None,
            total: None,
        };
        parent.emit(match &record.event {
            RunEvent::StepStarted { title, .. } | RunEvent::UndoStarted { title, .. } => {
                current.clone_from(title);
                progress(title.clone())
            }
            RunEvent::Progress { text, .. } => progress(format!("{current}: {text}")),
            RunEvent::StepSucceeded {
                outcome: StepOutcome::Done,
                duration,
                ..
            } => {
                let took = format_duration(*duration);
                note(MessageLevel::Info, format!("{current}: done in {took}"))
            }
            RunEvent::UndoFinished { .. } => note(MessageLevel::Info, format!("{current}: undone")),
            event @ RunEvent::Note { .. } => event.clone(),
            _ => return,
        });
    })
}
