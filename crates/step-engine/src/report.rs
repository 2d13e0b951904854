//! The outcome of an operation, for the run record and for the operator.

use crate::hint::{OperatorHint, suggest_command};
use crate::{OperationError, RunContext, StepsEnd};
use kopsrun_journal::RunEnd;

/// The outcome of an operation. All of it is also in the run record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationReport {
    pub end: RunEnd,
    /// 0 done, 2 undone or failed, 3 stuck, 5 refused, 6 locked, 99 interrupted.
    pub exit_code: u8,
    pub message: Option<String>,
    /// Suggested next actions.
    pub next: Vec<OperatorHint>,
}

impl OperationReport {
    pub fn done(message: impl Into<String>) -> Self {
        Self::with_end(RunEnd::Done, 0, OperationError::new(message))
    }

    /// Reports that the goal is not reached, and that there is nothing to undo or to resume.
    pub fn failed(why: OperationError) -> Self {
        Self::with_end(RunEnd::Failed, 2, why)
    }

    pub fn from_refusal(why: OperationError) -> Self {
        Self::with_end(RunEnd::Refused, 5, why)
    }

    pub fn from_interruption(why: OperationError) -> Self {
        Self::with_end(RunEnd::Interrupted, 99, why)
    }

    fn with_end(end: RunEnd, exit_code: u8, text: OperationError) -> Self {
        Self {
            end,
            exit_code,
            message: Some(text.message),
            next: text.hints,
        }
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<OperatorHint>) -> Self {
        self.next.push(hint.into());
        self
    }

    #[must_use]
    pub fn hints(self, hints: impl IntoIterator<Item = impl Into<OperatorHint>>) -> Self {
        hints.into_iter().fold(self, Self::hint)
    }

    /// Converts the report to a failure, for an operation that ran as a step of another one.
    pub fn to_failure(&self) -> OperationError {
        OperationError {
            message: self.message.clone().unwrap_or_default(),
            hints: self.next.clone(),
        }
    }
}

/// The reason why an operation ends early.
pub enum OperationStop {
    Refused(OperationError),
    Locked(OperationError),
    /// There is nothing to do.
    Ended(OperationReport),
    /// The record can't be written.
    Record(std::io::Error),
}

impl OperationStop {
    /// Converts the stop to the report of the run.
    ///
    /// # Errors
    /// Fails for [`Self::Record`]: if the record can't be written, the report can't be either.
    pub fn into_report(self) -> std::io::Result<OperationReport> {
        match self {
            Self::Refused(why) => Ok(OperationReport::from_refusal(why)),
            Self::Locked(why) => Ok(OperationReport::with_end(RunEnd::Refused, 6, why)),
            Self::Ended(report) => Ok(report),
            Self::Record(error) => Err(error),
        }
    }

    /// Adds the hint to a refusal.
    #[must_use]
    pub fn hint_refusal(self, hint: impl FnOnce() -> Option<OperatorHint>) -> Self {
        match self {
            Self::Refused(mut why) => {
                why.hints.extend(hint());
                Self::Refused(why)
            }
            other => other,
        }
    }
}

impl From<OperationError> for OperationStop {
    fn from(failure: OperationError) -> Self {
        Self::Refused(failure)
    }
}

impl From<kopsrun_cluster::kube::KubeError> for OperationStop {
    fn from(error: kopsrun_cluster::kube::KubeError) -> Self {
        Self::Refused(error.into())
    }
}

impl From<OperationReport> for OperationStop {
    fn from(report: OperationReport) -> Self {
        Self::Ended(report)
    }
}

impl From<std::io::Error> for OperationStop {
    fn from(error: std::io::Error) -> Self {
        Self::Record(error)
    }
}

impl StepsEnd {
    /// Like [`Self::into_report`], but for an operation that undoes nothing, and that is run again
    /// instead of resumed.
    pub fn into_report_without_resume(self, done: OperationReport) -> OperationReport {
        match self.failure {
            None => done,
            Some((_, why)) if self.end == RunEnd::Interrupted => {
                OperationReport::from_interruption(why)
            }
            Some((_, why)) => {
                OperationReport::failed(why).hint("fix the cause, then run the command again")
            }
        }
    }

    /// Returns `done` if all steps succeeded. Otherwise returns the failure, with hints on how to
    /// continue. `undone` describes the state after everything was rolled back.
    pub fn into_report(
        self,
        cx: &RunContext,
        done: OperationReport,
        undone: &str,
    ) -> OperationReport {
        let Some((step, mut why)) = self.failure else {
            return done.hints(cx.describe_unverified());
        };

        why.message = format!("{step}: {}", why.message);
        let resume = |purpose: &str| suggest_command(purpose, "kopsrun resume").value(cx.run.id());
        let (exit_code, why) = match self.end {
            RunEnd::Interrupted => (99, why.hint(resume("to resume"))),
            RunEnd::Unwound => (
                2,
                why.hint(resume(&format!("{undone}; fix the cause, then"))),
            ),
            _ => (
                3,
                why.hint(resume("fix the cause, then"))
                    .hint(suggest_command("check the cluster", "kopsrun status")),
            ),
        };
        OperationReport::with_end(self.end, exit_code, why)
    }
}
