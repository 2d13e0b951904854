//! Runs the steps of an operation so that it can be killed at any moment and repeated.
//!
//! The state of the live cluster decides, never the run record: a step whose goal is reached is
//! skipped, and a half-finished step is run again. The record serves people, and the undoing of
//! what an earlier process did.

#![warn(clippy::too_many_lines)]

pub mod cluster_facts;
pub mod cluster_site;
pub mod fan_out;
pub mod first_answers;
pub mod groups;
pub mod hint;
pub mod hooks;
pub mod host_addresses;
pub mod host_attempts;
pub mod host_files;
pub mod host_variables;
mod impact;
pub mod intents;
pub mod locks;
mod no_access;
pub mod overtaken;
pub mod own_thread;
mod plan;
pub mod playbook_path;
pub mod report;
pub mod run_context;
pub mod run_identity;
pub mod shared_history;
pub mod shared_host_keys;
pub mod shown_plan;
pub mod step;
pub mod step_directory;
pub mod tagged_playbook;
#[cfg(any(test, feature = "test-support"))]
pub mod test_cluster;
pub mod variables;
mod wait;
pub mod wording;

pub use impact::PlanImpact;
pub use intents::list_shared_intents;
pub use plan::{OperationPlan, PlanEffects, PlanPart};
pub use run_context::{RunContext, RunMode};
pub use wait::pause;
pub use wait::{WaitControl, until_stopped};

use crate::hint::{HintCompleter, OperatorHint, list_texts, suggest_command};
use futures::future::LocalBoxFuture;
use kopsrun_backup::BackupError;
use kopsrun_journal::{EventSink, PlannedStep, RunEnd, RunEvent, StepOutcome};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// The number of times that a step's check is repeated until it confirms the goal.
pub const MAX_CHECKS: u32 = 30;
/// The pause between those checks.
pub const PAUSE: Duration = Duration::from_secs(1);

/// The reason why a step can't continue, with advice for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct OperationError {
    pub message: String,
    pub hints: Vec<OperatorHint>,
}

impl OperationError {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hints: Vec::new(),
        }
    }

    pub fn stopped_by_operator() -> Self {
        Self::new(Self::STOPPED)
    }

    /// The message of a step that Ctrl-C has ended.
    pub const STOPPED: &str = "stopped by the operator";

    #[must_use]
    pub fn hint(mut self, hint: impl Into<OperatorHint>) -> Self {
        self.hints.push(hint.into());
        self
    }

    #[must_use]
    pub fn hints(self, hints: impl IntoIterator<Item = impl Into<OperatorHint>>) -> Self {
        hints.into_iter().fold(self, Self::hint)
    }

    /// Returns the failure with commands in its hints that can be pasted.
    #[must_use]
    pub fn complete_hints(&self, completer: &HintCompleter) -> Self {
        Self::new(&self.message).hints(completer.complete_hints(&self.hints))
    }

    /// Returns the message and its hints as a single line.
    pub fn to_line(&self) -> String {
        let hints = self.hints.iter().map(|hint| format!("; {hint}"));
        self.message.clone() + &hints.collect::<String>()
    }

    /// Adds "did you mean" where a known name resembles the wrong one.
    #[must_use]
    pub fn suggest<S: AsRef<str>>(self, wrong: &str, known: &[S]) -> Self {
        let near = host::suggestions::nearest(wrong, known.iter().map(AsRef::as_ref), 3);
        if near.is_empty() {
            self
        } else {
            self.hint(format!("did you mean {}?", near.join(" or ")))
        }
    }
}

impl From<kopsrun_cluster::EtcdError> for OperationError {
    fn from(error: kopsrun_cluster::EtcdError) -> Self {
        let failure = Self::new(error.to_string());
        match error {
            kopsrun_cluster::EtcdError::NoWayIn { closed } => Self::no_access("etcd", &[], closed),
            kopsrun_cluster::EtcdError::Unreachable(_) => failure
                .hint(suggest_command("if etcd is down, recover it with the least data loss", "kopsrun recover")),
            kopsrun_cluster::EtcdError::Denied(_) => failure.hint(
                "as etcd's root, for each member's client certificate: etcdctl user add CN --no-password && etcdctl user grant-role CN root",
            ),
            // Under the NOSPACE alarm, even taking the cluster lock fails.
            _ if error.is_database_full() => {
                failure.hint(suggest_command("clear the NOSPACE alarm first", "kopsrun recover"))
            }
            _ => failure,
        }
    }
}

impl From<BackupError> for OperationError {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Refused { message, hints } => Self::new(message).hints(hints),
            BackupError::OtherSigner { .. } => Self::new(error.to_string())
                .hint("if it is your team's, add its fingerprint to kopsrun_signers in the inventory; take it from the key's owner, never from this message")
                .hint(suggest_command("without that variable, add --identity with the backup key of your old controller, or trust the fingerprint from your own notes", "kopsrun backup trust KEY")),
            BackupError::RemoteHost(error) => error.into(),
            BackupError::NoSet { ref sets, .. } => {
                let hint = if sets.is_empty() { suggest_command("take one while the nodes are healthy", "kopsrun backup create --only certs") } else { format!("available sets: {}", sets.join(", ")).into() };
                Self::new(error.to_string()).hint(hint)
            }
            BackupError::Damaged { .. } => Self::new(error.to_string())
                .hint(suggest_command("choose another set", "kopsrun backup list")),
            BackupError::Store { denied: true, .. } => Self::new(error.to_string()).hint(
                "S3 credentials are read from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or ~/.aws/credentials (?profile=NAME)",
            ),
            other => Self::new(other.to_string()),
        }
    }
}

/// The result of a step's check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepCheck {
    /// The goal is reached. The text describes the evidence.
    Done(String),
    Needed,
    /// The step must not run.
    Blocked(OperationError),
}

impl StepCheck {
    pub fn done_if(is_done: bool, how: impl Into<String>) -> Self {
        if is_done {
            Self::Done(how.into())
        } else {
            Self::Needed
        }
    }
}

/// One step of an operation. `check`, `run` and `undo` may be called any number of times, by several processes.
pub trait OperationStep: Send + Sync {
    /// Returns a short, stable id for the run record, such as `remove-member`.
    fn id(&self) -> &str;

    fn title(&self) -> String;

    /// Returns the description of the step that the plan shows.
    fn sentence(&self) -> String;

    /// Returns true if the step cannot be undone once it has run.
    fn point_of_no_return(&self) -> bool {
        false
    }

    /// Returns the hosts that the step takes out of service, if it is a step of a rollout.
    fn hosts(&self) -> Vec<String> {
        Vec::new()
    }

    fn check(&self) -> LocalBoxFuture<'_, Result<StepCheck, OperationError>>;

    /// Makes the change. A success counts only when `check` confirms it. A failure always counts,
    /// because `run` may test more than `check` does.
    fn run(&self) -> LocalBoxFuture<'_, Result<(), OperationError>>;

    /// Undoes what `run` did, if it did anything. Returns `None` if the step leaves nothing behind
    /// that needs undoing.
    fn undo(&self) -> Option<LocalBoxFuture<'_, Result<String, OperationError>>> {
        None
    }
}

/// A step that a plan holds.
pub type SharedStep = Arc<dyn OperationStep>;

/// Returns the entry with which the plan shows `step`.
pub fn planned_step(step: &dyn OperationStep) -> PlannedStep {
    PlannedStep {
        id: step.id().to_owned(),
        title: step.title(),
        sentence: step.sentence(),
        done: false,
        point_of_no_return: step.point_of_no_return(),
        tolerance: None,
        hosts: step.hosts(),
    }
}

/// The outcome of a sequence of steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepsEnd {
    pub end: RunEnd,
    /// The id of the step that failed, and the reason.
    pub failure: Option<(String, OperationError)>,
}

impl StepsEnd {
    pub const DONE: Self = Self {
        end: RunEnd::Done,
        failure: None,
    };

    pub fn is_done(&self) -> bool {
        self.end == RunEnd::Done
    }
}

/// Runs the steps in order. On failure, or when `stop` is cancelled, what was done since the last point of no return is
/// undone in reverse.
///
/// Returns an error only if the run record can't be written. What can't be recorded is not done.
pub async fn run(
    steps: &[SharedStep],
    sink: &dyn EventSink,
    completer: &HintCompleter,
    stop: &CancellationToken,
) -> io::Result<StepsEnd> {
    for (index, step) in steps.iter().enumerate() {
        let (begun, failure) = if stop.is_cancelled() {
            (index, OperationError::stopped_by_operator())
        } else {
            match run_recorded(step.as_ref(), sink, completer).await? {
                Ok(()) => continue,
                Err(failure) => (index + 1, failure),
            }
        };
        let unwound = if stop.is_cancelled() {
            RunEnd::Interrupted
        } else {
            RunEnd::Unwound
        };
        let started = &steps[..begun];
        return unwind(started, step.as_ref(), failure, unwound, sink, completer).await;
    }
    Ok(StepsEnd::DONE)
}

async fn run_recorded(
    step: &dyn OperationStep,
    sink: &dyn EventSink,
    completer: &HintCompleter,
) -> io::Result<Result<(), OperationError>> {
    let id = step.id().to_owned();
    let begin = Instant::now();
    sink.emit_synced(RunEvent::StepStarted {
        step: id.clone(),
        title: step.title(),
    })?;

    let span = tracing::debug_span!("step", id);
    let result = run_step(step, sink).instrument(span).await;
    let duration = begin.elapsed().as_secs_f64();

    match result {
        Ok((outcome, message)) => sink
            .emit_synced(RunEvent::StepSucceeded {
                step: id,
                outcome,
                message: Some(message).filter(|m| !m.is_empty()),
                duration,
            })
            .map(Ok),
        Err(failure) => {
            sink.emit_synced(RunEvent::StepFailed {
                step: id,
                message: failure.message.clone(),
                hints: list_texts(&completer.complete_hints(&failure.hints)),
                duration,
            })?;
            Ok(Err(failure))
        }
    }
}

async fn run_step(
    step: &dyn OperationStep,
    sink: &dyn EventSink,
) -> Result<(StepOutcome, String), OperationError> {
    match step.check().await? {
        StepCheck::Done(how) => return Ok((StepOutcome::AlreadyTrue, how)),
        StepCheck::Blocked(why) => return Err(why),
        StepCheck::Needed => {}
    }

    step.run().await?;
    let mut now = step.check().await;

    // The result may appear a moment later: the check may reach another server that lags behind, or
    // one that is still starting.
    let mut wait = WaitControl { sink, stop: None }.begin("the result to show");
    for _ in 0..MAX_CHECKS {
        if !matches!(now, Ok(StepCheck::Needed) | Err(_)) {
            break;
        }
        wait.pause(PAUSE, "").await?;
        now = step.check().await;
    }

    match now? {
        StepCheck::Done(how) => Ok((StepOutcome::Done, how)),
        StepCheck::Blocked(failure) => Err(failure),
        StepCheck::Needed => Err(OperationError::new(format!(
            "'{}' ran without an error, but the check afterwards shows that it is not done",
            step.title()
        ))),
    }
}

/// Undoes `started` in reverse order, down to the last point of no return that was really passed.
/// The first failure stays the reason for the end. A failed undo is added to its hints.
async fn unwind(
    started: &[SharedStep],
    failed: &dyn OperationStep,
    mut failure: OperationError,
    unwound: RunEnd,
    sink: &dyn EventSink,
    completer: &HintCompleter,
) -> io::Result<StepsEnd> {
    let mut end = unwound;
    for step in started.iter().rev() {
        if step.point_of_no_return() && !matches!(step.check().await, Ok(StepCheck::Needed)) {
            end = RunEnd::Stuck;
            break;
        }
        if let Err(why) = undo(step.as_ref(), sink, completer).await? {
            let hint = format!("'{}' can't be undone: {}", step.title(), why.message);
            failure.hints.push(hint.into());
            failure.hints.extend(why.hints);
            end = RunEnd::Stuck;
            break;
        }
    }

    Ok(StepsEnd {
        end,
        failure: Some((failed.id().to_owned(), failure)),
    })
}

async fn undo(
    step: &dyn OperationStep,
    sink: &dyn EventSink,
    completer: &HintCompleter,
) -> io::Result<Result<(), OperationError>> {
    let Some(undoing) = step.undo() else {
        return Ok(Ok(()));
    };

    let id = step.id().to_owned();
    sink.emit_synced(RunEvent::UndoStarted {
        step: id.clone(),
        title: step.title(),
    })?;

    match undoing.instrument(tracing::debug_span!("undo", id)).await {
        Ok(message) => sink
            .emit_synced(RunEvent::UndoFinished {
                step: id,
                message: Some(message).filter(|m| !m.is_empty()),
            })
            .map(Ok),
        Err(why) => {
            sink.emit_synced(RunEvent::UndoFailed {
                step: id,
                message: why.message.clone(),
                hints: list_texts(&completer.complete_hints(&why.hints)),
            })?;
            Ok(Err(why))
        }
    }
}

#[cfg(test)]
#[path = "engine_tests.rs"]
mod tests;
