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

/// Returns the open ones among `runs`, which are the runs of one cluster.
pub fn list_open_runs(runs: &[RunSummary]) -> Vec<OpenRun> {
    let open = runs.iter().filter_map(|run| {
        let open = summarize_open(run)?;
        let is_replaced = runs.iter().any(|other| run.is_replaced_by(other));
        (!is_replaced).then_some(open)
    });
    open.collect()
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
