//! `kopsrun restore objects`: restores objects of a backup set into the live cluster, through its
//! API. Writing them into etcd would keep their UIDs, but bypass admission and the allocation of
//! addresses.

mod checks;
mod decide;
mod notes;
mod owners;
mod services;
mod steps;
#[cfg(test)]
mod tests;
mod volumes;

use crate::Operation;
use decide::{ObjectAction, ObjectDecisions};
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_tools::backup::stored_objects::ObjectSelection;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// The field manager of an object between its creation and its last patch. A later run recognizes
/// half-restored objects by this name.
const UNFINISHED: &str = "kopsrun-restore";

/// Options of `restore objects`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreObjectsOptions {
    pub set: String,
    pub selection: ObjectSelection,
    /// The objects to leave out, each as `TYPE/NAME` or `TYPE`. They match in any namespace.
    pub skip: Vec<String>,
    pub overwrite: bool,
    /// Give a new, empty volume to a claim whose volume is lost.
    pub empty_volumes: bool,
    /// Write into a namespace that was created again, regardless of who has access to it now.
    #[serde(default)]
    pub trusts_namespace: bool,
    /// A directory on the controller that contains etcd, etcdutl and kube-apiserver.
    pub programs: Option<PathBuf>,
    /// More directories to search for these programs.
    pub path: Vec<PathBuf>,
}

pub(crate) struct ObjectRestore {
    cx: RunContext,
    decisions: ObjectDecisions,
    owners: owners::OwnerResolver,
    notes: Vec<String>,
}

impl RestoreObjectsOptions {
    /// Returns a hint with the command that repeats this restore from the same backup set. The
    /// original command may take a new set, in which the last deletion is that of a replacement.
    fn advise_repetition(&self) -> OperatorHint {
        let selection = &self.selection;
        let flags = [
            ("--deleted", selection.is_deleted),
            ("--all", selection.names.is_empty()),
            ("--overwrite", self.overwrite),
            ("--empty-volumes", self.empty_volumes),
            ("--trust-namespace", self.trusts_namespace),
        ];

        let purpose = "repeat the restore only with this set";
        let mut hint = suggest_command(purpose, "kopsrun restore objects").value(&self.set);
        for name in &selection.names {
            hint = hint.value(name);
        }
        for (flag, is_set) in flags {
            if is_set {
                hint = hint.words(flag);
            }
        }
        if let Some(namespace) = &selection.namespace {
            hint = hint.words("-n").value(namespace);
        }
        for pattern in &self.skip {
            hint = hint.words("--skip").value(pattern);
        }
        hint
    }
}

impl Operation for RestoreObjectsOptions {
    type Facts = Arc<ObjectRestore>;

    const CHANGES_HOSTS: bool = false;
    /// The check is off because the restored workloads lack pods at first.
    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        "restore objects"
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        kopsrun_steps::lock_cluster(cx).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        checks::decide(cx, self, state).map(Arc::new)
    }

    fn plan(&self, _: &RunContext, restore: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let title = format!(
            "Restore {} from {}",
            count_of(restore.decisions.list_changes().count(), "object"),
            self.set
        );
        Ok(OperationPlan::new(
            title,
            PlanPart::new(restore.notes.clone(), steps::list_steps(restore)),
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        restore: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let decisions = &restore.decisions;
        let mut message = match decisions.list_changes().count() {
            0 => "nothing was restored".to_owned(),
            count => format!("restored {}", count_of(count, "object")),
        };
        let differing = decisions
            .objects
            .iter()
            .filter(|object| matches!(object.action, ObjectAction::Differs(_)))
            .count();
        if differing > 0 {
            message = format!(
                "{message}; kept {} with other content than in the backup set",
                count_of(differing, "object")
            );
        }

        let done = if decisions.losses.is_empty() {
            OperationReport::done(message)
        } else {
            let message = format!(
                "{message}; the data of {} is NOT restored",
                count_of(decisions.losses.len(), "volume")
            );
            OperationReport::failed(
                OperationError::new(message).hints(shorten_list(decisions.losses.clone())),
            )
        };

        let is_whole = ended.is_done() && decisions.losses.is_empty();
        Ok(ended
            .into_report(
                cx,
                done.hints(notes::advise_pods(decisions)),
                "the objects that were created stay",
            )
            .hints((!is_whole).then(|| self.advise_repetition())))
    }
}
