//! Verifies a plan that one run has shown and another carries out, as on the page of
//! `kopsrun serve`. The cluster may change in between.

use crate::OperationError;
use kopsrun_journal::{PlannedStep, RunEvent};
use std::path::Path;

/// The ids of two steps that change nothing, and that leave the plan by themselves within minutes.
pub const WAIT_FOR_LEASE: &str = "wait-lease";
pub const WAIT_FOR_UNREACHABLE: &str = "wait-unreachable";

/// Refuses unless these steps are those that the run `shown` has planned.
pub fn require_same_steps(
    runs: &Path,
    shown: &str,
    steps: &[PlannedStep],
) -> Result<(), OperationError> {
    let (meta, records) = kopsrun_journal::open(runs, shown).map_err(|error| {
        OperationError::new(format!("the plan that was shown can't be read: {error}"))
    })?;

    // Compare the id, because the alias `last` would resolve to the current run.
    let is_same = meta.id == shown && records.iter().any(|record| {
        matches!(&record.event, RunEvent::Plan { steps: then, .. } if open_steps(then) == open_steps(steps))
    });
    if is_same {
        Ok(())
    } else {
        Err(refuse_changed_plan())
    }
}

/// Builds the refusal of a run that has changed nothing yet, and whose plan is not the shown one.
pub fn refuse_changed_plan() -> OperationError {
    OperationError::new("the plan has changed since it was shown; nothing was changed")
        .hint("show the plan again, and run that one")
}

/// Returns the id and title of each step that is not done, other than the two waits above.
/// Sentences are left out, because they contain numbers that change all the time.
fn open_steps(steps: &[PlannedStep]) -> Vec<(&str, &str)> {
    let open = steps
        .iter()
        .filter(|step| !step.done && ![WAIT_FOR_LEASE, WAIT_FOR_UNREACHABLE].contains(&&*step.id));
    open.map(|step| (step.id.as_str(), step.title.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_journal::{EventSink, RecordedRun, RunMeta};

    fn step(title: &str, sentence: &str) -> PlannedStep {
        PlannedStep {
            id: "step".to_owned(),
            title: title.to_owned(),
            sentence: sentence.to_owned(),
            done: false,
            point_of_no_return: false,
            tolerance: None,
            hosts: Vec::new(),
        }
    }

    #[test]
    fn only_the_steps_that_were_shown_are_run() {
        let runs = tempfile::tempdir().expect("a directory");
        let meta = RunMeta::new("remove-node", &[], Vec::new());
        let run = RecordedRun::create(runs.path(), meta, None).expect("a run");
        let plan = RunEvent::Plan {
            title: "Remove node4".to_owned(),
            notes: Vec::new(),
            details: Vec::new(),
            steps: vec![step("Drain node4", "3 pods")],
        };
        run.emit_synced(plan).expect("written");

        let allows = |steps: &[_]| require_same_steps(runs.path(), run.id(), steps).is_ok();
        let drain = step("Drain node4", "4 pods");
        assert!(allows(std::slice::from_ref(&drain)));
        assert!(!allows(&[drain, step("Remove etcd member node4", "")]));
        assert!(!allows(&[]));

        let refuse = |id: &str| {
            require_same_steps(runs.path(), id, &[])
                .expect_err(id)
                .message
        };
        assert!(refuse(run.id()).starts_with("the plan has changed since it was shown"));
        assert!(refuse("gone").starts_with("the plan that was shown can't be read"));
        assert!(require_same_steps(runs.path(), "last", &[step("Drain node4", "")]).is_err());
    }
}
