//! The runs that are running, or that wait to be finished after a kill or a failure.

use kopsrun_journal::{RunEnd, RunState, RunSummary};
use kopsrun_step_engine::shared_history::{SharedHistory, list_unfinished};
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
    /// True if the run is another controller's. Whether its process is alive is then unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_remote: bool,
}

/// Returns the open ones among `runs`, which are this controller's runs on one cluster, and those of
/// other controllers in the cluster's `history`.
pub fn list_open_runs(runs: &[RunSummary], history: &SharedHistory) -> Vec<OpenRun> {
    let open = runs.iter().filter_map(|run| {
        let open = summarize_open(run)?;
        let is_replaced = runs.iter().any(|other| run.is_replaced_by(other));
        (!is_replaced && history.find_finisher(run).is_none()).then_some(open)
    });

    let remote = list_unfinished(history, runs).into_iter();
    let remote = remote.filter_map(|entry| {
        Some(OpenRun {
            is_remote: true,
            command_line: Some(entry.meta.line()),
            ..summarize_open(&entry.to_summary())?
        })
    });
    open.chain(remote).collect()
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
        is_remote: false,
    })
}
