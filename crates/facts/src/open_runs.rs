//! The runs of this controller that are running, or wait for `resume` after a kill or a failure.

use kopsrun_journal::{RunEnd, RunState, RunSummary};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct OpenRun {
    pub id: String,
    /// The name of the command.
    pub command: String,
    /// The command with its options. It is not recorded, because options may have secrets.
    #[serde(skip)]
    pub command_line: Option<String>,
    /// The operator's login and the controller. They are not recorded.
    #[serde(skip)]
    pub by: Option<String>,
    /// True if the run was killed or got stuck, and waits to be resumed.
    pub waits: bool,
}

/// Returns the open ones among `runs`, which are ordered from oldest to newest.
pub fn list_open_runs(runs: &[RunSummary]) -> Vec<OpenRun> {
    keep_latest(runs).filter_map(summarize_open).collect()
}

/// Keeps only the last of the runs with the same command and options. That run shows the state of
/// the work: if it finished, the earlier runs need no `resume`.
fn keep_latest(runs: &[RunSummary]) -> impl Iterator<Item = &RunSummary> {
    let request = |run: &RunSummary| {
        let mut options = run.meta.options.as_object().cloned().unwrap_or_default();
        options.remove("yes");
        (run.meta.command.clone(), options)
    };
    // A run that was refused has finished nothing.
    let same = move |run: &RunSummary, later: &RunSummary| {
        later.state != RunState::Ended(RunEnd::Refused) && request(run) == request(later)
    };
    // An older run that was resumed can finish after a newer one has stopped.
    let has_finished_after = |run: &RunSummary, older: &RunSummary| {
        older.state == RunState::Ended(RunEnd::Done)
            && run.state != RunState::Running
            && older.last > run.last
    };
    let later = move |index: usize, run| {
        let resumed = runs[..index]
            .iter()
            .filter(|older| has_finished_after(run, older));
        runs[index + 1..]
            .iter()
            .chain(resumed)
            .any(|other| same(run, other))
    };
    let all = runs.iter().enumerate();
    all.filter(move |(index, run)| !later(*index, run))
        .map(|(_, run)| run)
}

/// Returns `None` if the run needs no attention.
fn summarize_open(run: &RunSummary) -> Option<OpenRun> {
    let waits = match run.state {
        RunState::Running => false,
        RunState::Killed | RunState::Ended(RunEnd::Stuck) => true,
        RunState::Ended(_) => return None,
    };
    // A killed play or a run that only plans needs no action.
    // A child run is shown and resumed as its parent.
    if waits && (run.meta.is_repeated() || run.meta.only_plans()) || run.meta.parent.is_some() {
        return None;
    }
    Some(OpenRun {
        id: run.meta.id.clone(),
        command: run.meta.command.clone(),
        command_line: Some(run.meta.short_line()),
        by: Some(format!("{}@{}", run.meta.user, run.meta.host)),
        waits,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;
    use kopsrun_journal::RunMeta;

    /// Returns true if a run that was killed with `--yes` is still listed after a run without it.
    fn is_listed_after(end: RunEnd) -> bool {
        let run = |yes: bool, state| RunSummary {
            meta: RunMeta {
                options: serde_json::json!({ "yes": yes }),
                ..RunMeta::new("patch", &[], Vec::new())
            },
            state,
            last: Timestamp::UNIX_EPOCH,
        };
        let runs = [
            run(true, RunState::Killed),
            run(false, RunState::Ended(end)),
        ];
        keep_latest(&runs).any(|run| run.state == RunState::Killed)
    }

    #[test]
    fn a_killed_run_is_listed_until_another_does_its_work() {
        assert!(!is_listed_after(RunEnd::Done));
        assert!(is_listed_after(RunEnd::Refused));
    }

    #[test]
    fn a_stuck_run_is_over_when_an_older_one_finishes_after_it() {
        let run = |end, second| RunSummary {
            meta: RunMeta::new("patch", &[], Vec::new()),
            state: RunState::Ended(end),
            last: Timestamp::constant(second, 0),
        };
        let count_open =
            |done| list_open_runs(&[run(RunEnd::Done, done), run(RunEnd::Stuck, 2)]).len();
        assert_eq!(count_open(1), 1);
        assert_eq!(count_open(3), 0);
    }
}
