//! What an earlier try set out to do, where the cluster can no longer tell: the labels of a deleted node, the id of a removed member.
//!
//! A plan names its intents (`PlanPart::with_intent_file`), and the driver writes them into the run record before the first change.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::{RunContext, StepFailure, run_identity};
use jiff::Timestamp;
use kopsrun_journal::{RunEnd, RunState, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use serde::de::DeserializeOwned;
use std::io::ErrorKind;

/// The commands whose runs finish each other's work, so steps below them look for their records.
pub(crate) const ADD_NODE: &str = "add-node";
pub(crate) const REPLACE_NODE: &str = "replace-node";
pub(crate) const NODE_JOINS: [&str; 2] = [ADD_NODE, REPLACE_NODE];
pub(crate) const RECOVER_ETCD: &str = "etcd recover";

/// The file of that run, if it has one.
///
/// # Errors
/// The file is there and can't be read. To go on without it would be to do something else than was agreed to.
pub(crate) fn read_intent<T: DeserializeOwned>(
    site: &ClusterSite,
    run_id: &str,
    file: &str,
) -> Result<Option<T>, StepFailure> {
    let path = site.runs.entry(run_id).entry(file);
    let intent = std::fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
    match intent {
        Ok(intent) => Ok(Some(intent)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StepFailure::new(format!(
            "what run {run_id} set out to do can't be read: {}: {error}",
            path.display()
        ))
        .hint("to plan from the cluster as it is now, delete that file")),
    }
}

impl RunContext {
    /// The runs of these commands on this cluster that began at `since` or later, the newest first. This run is among them.
    ///
    /// # Errors
    /// The run records can't be listed.
    pub(crate) fn list_tries(
        &self,
        commands: &[&str],
        since: Timestamp,
    ) -> Result<Vec<RunSummary>, StepFailure> {
        let mut runs = kopsrun_journal::list_since(&self.site.runs, since)
            .map_err(|error| StepFailure::new(format!("earlier runs can't be read: {error}")))?;
        runs.retain(|other| run_identity::is_try(&other.meta, commands, &self.run));
        runs.reverse();
        Ok(runs)
    }

    /// The newest intent that `is_meant`, unless its run is done: what a finished run intended is no longer anybody's plan.
    ///
    /// # Errors
    /// The records can't be listed, or the intent of a newer run that isn't done can't be read.
    pub(crate) fn find_intent<T: DeserializeOwned>(
        &self,
        commands: &[&str],
        file: &str,
        is_meant: impl Fn(&T) -> bool,
    ) -> Result<Option<T>, StepFailure> {
        for run in self.list_tries(commands, Timestamp::UNIX_EPOCH)? {
            let is_over = run.meta.id != self.run.id() && run.state == RunState::Ended(RunEnd::Done);
            match read_intent(&self.site, &run.meta.id, file) {
                Ok(Some(intent)) if is_meant(&intent) => return Ok((!is_over).then_some(intent)),
                Ok(_) => {}
                // It may have finished the work of all runs before it.
                Err(_) if is_over => break,
                Err(unread) => return Err(unread),
            }
        }
        Ok(None)
    }
}
