//! Facts that may be unknown, and the result of a plan that depends on them.

use super::StateNeed;
use crate::engine::StepFailure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One fact about the cluster. There is no conversion to `Option`: a rule must say what it does if
/// the fact can't be read.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Known<T> {
    #[default]
    NotAsked,
    /// The reason is not recorded, because it may quote a login or the options of SSH.
    Failed(#[serde(skip, default = "describe_recorded_failure")] StepFailure),
    Read(T),
}

fn describe_recorded_failure() -> StepFailure {
    StepFailure::new("it could not be read when the report was written")
}

impl<T> From<Result<T, StepFailure>> for Known<T> {
    fn from(result: Result<T, StepFailure>) -> Self {
        result.map_or_else(Self::Failed, Self::Read)
    }
}

impl<T> Known<T> {
    pub(super) fn is_not_asked(&self) -> bool {
        matches!(self, Self::NotAsked)
    }

    /// Returns the fact. If it can't be read, the plan refuses.
    pub(super) fn require(&self, need: StateNeed) -> PlanResult<&T> {
        self.attempt(need)?.map_err(|why| why.clone().into())
    }

    /// Returns the fact, or the reason why it can't be read.
    pub(super) fn attempt(&self, need: StateNeed) -> PlanResult<Result<&T, &StepFailure>> {
        match self {
            Self::Read(value) => Ok(Ok(value)),
            Self::Failed(why) => Ok(Err(why)),
            Self::NotAsked => Err(need.into()),
        }
    }
}

/// The result of a pure function of the cluster's state.
pub(crate) type PlanResult<T> = Result<T, PlanStop>;

/// The reasons why a plan has no result yet. If it needs facts, they are read and the plan is made
/// again. Otherwise its refusals are final.
#[derive(Debug, Clone, Default)]
pub(crate) struct PlanStop {
    pub(super) needs: BTreeSet<StateNeed>,
    refusals: Vec<StepFailure>,
}

impl From<StepFailure> for PlanStop {
    fn from(refusal: StepFailure) -> Self {
        Self {
            needs: BTreeSet::new(),
            refusals: vec![refusal],
        }
    }
}

impl From<StateNeed> for PlanStop {
    fn from(need: StateNeed) -> Self {
        Self {
            needs: BTreeSet::from([need]),
            refusals: Vec::new(),
        }
    }
}

impl PlanStop {
    /// Changes each refusal, for example to add a hint.
    pub(crate) fn map_refusals(self, change: impl Fn(StepFailure) -> StepFailure) -> Self {
        Self {
            needs: self.needs,
            refusals: self.refusals.into_iter().map(change).collect(),
        }
    }

    /// Returns all refusals as one failure. The first is its message, and the others follow in its
    /// hints, each with its own advice.
    pub(crate) fn into_failure(self) -> StepFailure {
        let mut refusals = self.refusals.into_iter();
        let mut failure = match self.needs.first() {
            // Only a recorded state can lack a fact for good.
            Some(need) => StepFailure::new(format!(
                "the plan needs a fact that was not read: {need:?}"
            ))
            .hint("a report has the facts for at most 20 workers, and none for --pod-selector"),
            None => refusals.next().expect("a plan stops only with a reason"),
        };

        for refusal in refusals {
            failure
                .hints
                .push(format!("also refused: {}", refusal.message));
            failure.hints.extend(refusal.hints);
        }
        failure
    }
}

/// Joins checks that don't depend on each other. Their facts are then read in parallel, and the
/// operator sees all their refusals at once.
#[derive(Default)]
#[must_use]
pub(crate) struct PlanChecks(PlanStop);

impl PlanChecks {
    pub(crate) fn and<T, E: Clone + Into<PlanStop>>(mut self, check: &Result<T, E>) -> Self {
        let Err(stop) = check else {
            return self;
        };

        let stop: PlanStop = stop.clone().into();
        self.0.needs.extend(stop.needs);
        for refusal in stop.refusals {
            // Several checks may fail on the same unreadable fact.
            if !self.0.refusals.contains(&refusal) {
                self.0.refusals.push(refusal);
            }
        }
        self
    }

    /// Returns `Ok` if every check has passed.
    pub(crate) fn finish(self) -> PlanResult<()> {
        if self.0.needs.is_empty() && self.0.refusals.is_empty() {
            Ok(())
        } else {
            Err(self.0)
        }
    }
}

/// Collects independent results of one type, as [`PlanChecks`] joins them.
pub(crate) fn collect_all<T>(
    results: impl IntoIterator<Item = PlanResult<T>>,
) -> PlanResult<Vec<T>> {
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
            Err(StepFailure::new(message)
                .hint(format!("mend {message}"))
                .into())
        };

        let stop = collect_all([refuse("a"), Ok(()), refuse("b"), refuse("a")]);
        let failure = stop.expect_err("refusals").into_failure();

        assert_eq!(failure.to_line(), "a; mend a; also refused: b; mend b");
    }

    #[test]
    fn the_reason_of_a_failure_is_not_recorded() {
        let failed = Known::<bool>::Failed(StepFailure::new("login of hunter2 refused"));

        let text = serde_json::to_string(&failed).expect("JSON");
        let read: Known<bool> = serde_json::from_str(&text).expect("a fact");

        assert!(!text.contains("hunter2"), "{text}");
        assert!(matches!(read, Known::Failed(_)));
    }
}
