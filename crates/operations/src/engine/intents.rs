//! What an earlier try set out to do, where the cluster can no longer tell: the labels of a deleted node, the id of a removed member.
//!
//! A plan names its intents (`PlanPart::with_intent_file`), and the driver writes them into the run record before the first change.

use crate::engine::{RunContext, run_identity};
use kopsrun_journal::{RunEnd, RunState, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use serde::de::DeserializeOwned;

/// The commands whose runs finish each other's work, so steps below them look for their records.
pub(crate) const ADD_NODE: &str = "add-node";
pub(crate) const REPLACE_NODE: &str = "replace-node";
pub(crate) const NODE_JOINS: [&str; 2] = [ADD_NODE, REPLACE_NODE];
pub(crate) const RECOVER_ETCD: &str = "etcd recover";

impl RunContext {
    /// The runs of these commands on this cluster, the newest first. This run is among them.
    pub(crate) fn list_tries<'a>(
        &'a self,
        commands: &'a [&str],
    ) -> impl Iterator<Item = RunSummary> + 'a {
        let runs = kopsrun_journal::list(&self.site.runs).unwrap_or_default();
        let runs = runs.into_iter().rev();
        runs.filter(|other| run_identity::is_try(&other.meta, commands, &self.run))
    }

    /// The file of that run. None: it has none that can be read.
    pub(crate) fn read_intent<T: DeserializeOwned>(
        &self,
        run: &RunSummary,
        file: &str,
    ) -> Option<T> {
        let path = self.site.runs.entry(&run.meta.id).entry(file);
        serde_json::from_slice(&std::fs::read(path).ok()?).ok()
    }

    /// The newest intent that `is_meant`, unless its run is done: what a finished run intended is no longer anybody's plan.
    pub(crate) fn find_intent<T: DeserializeOwned>(
        &self,
        commands: &[&str],
        file: &str,
        is_meant: impl Fn(&T) -> bool,
    ) -> Option<T> {
        let (run, intent) = self.list_tries(commands).find_map(|run| {
            let intent = self.read_intent(&run, file).filter(&is_meant)?;
            Some((run, intent))
        })?;
        (run.meta.id == self.run.id() || run.state != RunState::Ended(RunEnd::Done))
            .then_some(intent)
    }
}
