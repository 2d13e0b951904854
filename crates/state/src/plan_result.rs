//! The result of a pure function of the cluster's state, and the ways to join such results.

use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::report::{OperationReport, OperationStop};

/// The number of refusals that are shown. Thousands of hosts may each have one.
const MAX_REFUSALS: usize = 10;

/// The result of a pure function of the cluster's state.
pub type PlanResult<T> = Result<T, PlanStop>;

/// The reason why a plan has no result.
#[derive(Debug, Clone)]
pub enum PlanStop {
    /// A fact has not been read yet. The reader reads it, and calls the plan again.
    Waiting,
    /// The reasons to refuse. There is at least one.
    Refused(Vec<OperationError>),
    /// There is nothing to do.
    Ended(OperationReport),
}

impl From<OperationError> for PlanStop {
    fn from(refusal: OperationError) -> Self {
        Self::Refused(vec![refusal])
    }
}

impl From<OperationReport> for PlanStop {
    fn from(report: OperationReport) -> Self {
        Self::Ended(report)
    }
}

/// Joins all refusals. The first is the message, and the others follow in the hints, each with its
/// own advice.
impl From<PlanStop> for OperationError {
    fn from(stop: PlanStop) -> Self {
        let refusals = match stop {
            PlanStop::Waiting => return Self::new("a fact was used before it was read"),
            PlanStop::Ended(report) => return report.to_failure(),
            PlanStop::Refused(refusals) => refusals,
        };

        let join = |mut failure: Self, refusal: Self| {
            let message = format!("also refused: {}", refusal.message);
            failure.hints.push(message.into());

            // Several hosts often need the same advice.
            for hint in refusal.hints {
                if !failure.hints.contains(&hint) {
                    failure.hints.push(hint);
                }
            }
            failure
        };
        let left_out = refusals.len().saturating_sub(MAX_REFUSALS);
        let joined = refusals.into_iter().take(MAX_REFUSALS).reduce(join);
        let mut failure = joined.expect("a refusal has a reason");
        if left_out > 0 {
            failure = failure.hint(format!("further refusals, which are not shown: {left_out}"));
        }
        failure
    }
}

impl From<PlanStop> for OperationStop {
    fn from(stop: PlanStop) -> Self {
        match stop {
            PlanStop::Ended(report) => Self::Ended(report),
            stop => Self::Refused(stop.into()),
        }
    }
}

/// The methods of a [`PlanResult`]. Never use `ok` or `is_ok` on one: they take "not read yet" for
/// an answer.
pub trait PlanOutcome<T> {
    /// Returns the value or the failure, for a rule that can go on without the value.
    fn attempt(self) -> PlanResult<Result<T, OperationError>>;

    /// Changes each refusal, for example to add a hint.
    fn map_refusals(self, change: impl Fn(OperationError) -> OperationError) -> Self;
}

impl<T> PlanOutcome<T> for PlanResult<T> {
    fn attempt(self) -> PlanResult<Result<T, OperationError>> {
        match self {
            Ok(value) => Ok(Ok(value)),
            Err(stop @ PlanStop::Refused(_)) => Ok(Err(stop.into())),
            Err(stop) => Err(stop),
        }
    }

    fn map_refusals(self, change: impl Fn(OperationError) -> OperationError) -> Self {
        self.map_err(|stop| match stop {
            PlanStop::Refused(refusals) => {
                PlanStop::Refused(refusals.into_iter().map(change).collect())
            }
            stop => stop,
        })
    }
}

/// Joins checks that don't depend on each other, so that the operator sees all their refusals at
/// once.
#[derive(Default)]
#[must_use]
pub struct PlanChecks {
    is_waiting: bool,
    refusals: Vec<OperationError>,
    end: Option<OperationReport>,
}

impl PlanChecks {
    pub fn and<T, E: Clone + Into<PlanStop>>(mut self, check: &Result<T, E>) -> Self {
        let Err(stop) = check else {
            return self;
        };

        match stop.clone().into() {
            PlanStop::Waiting => self.is_waiting = true,
            PlanStop::Ended(report) => self.end = self.end.or(Some(report)),
            PlanStop::Refused(refusals) => {
                for refusal in refusals {
                    // Several checks may fail on the same unreadable fact.
                    if !self.refusals.contains(&refusal) {
                        self.refusals.push(refusal);
                    }
                }
            }
        }
        self
    }

    /// Returns `Ok` if every check has passed.
    pub fn finish(self) -> PlanResult<()> {
        if self.is_waiting {
            Err(PlanStop::Waiting)
        } else if self.refusals.is_empty() {
            self.end.map_or(Ok(()), |report| Err(report.into()))
        } else {
            Err(PlanStop::Refused(self.refusals))
        }
    }
}

/// Collects independent results of one type, as [`PlanChecks`] joins them.
pub fn collect_all<T>(results: impl IntoIterator<Item = PlanResult<T>>) -> PlanResult<Vec<T>> {
    let results: Vec<_> = results.into_iter().collect();
    let checks = results.iter().fold(PlanChecks::default(), PlanChecks::and);
    checks.finish()?;
    results.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_refusals_are_given_at_once_and_each_only_once() {
        let refuse = |message: &str| -> PlanResult<()> {
            Err(OperationError::new(message)
                .hint(format!("mend {message}"))
                .into())
        };

        let stop = collect_all([refuse("a"), Ok(()), refuse("b"), refuse("a")]);
        let failure = OperationError::from(stop.expect_err("refusals"));

        assert_eq!(failure.to_line(), "a; mend a; also refused: b; mend b");
    }
}
