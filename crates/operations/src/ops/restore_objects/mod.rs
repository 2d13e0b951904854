//! `kopsrun restore objects`: objects of a backup set go into the live cluster, through its API. A write into etcd would keep their
//! UIDs, but bypass admission and the allocation of addresses.

mod collect_facts;
mod decide;
mod notes;
mod owners;
mod services;
mod steps;
#[cfg(test)]
mod tests;
mod volumes;

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::tools::backup::stored_objects::ObjectSelection;
use crate::wording::count_of;
use decide::{ObjectAction, ObjectDecisions};
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::kube::KubeClient;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// The field manager of an object between its creation and its last patch. By it, a later run knows what is half done.
const UNFINISHED: &str = "kopsrun-restore";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreObjectsOptions {
    pub set: String,
    pub selection: ObjectSelection,
    /// Each is `TYPE/NAME` or `TYPE`, in any namespace.
    pub skip: Vec<String>,
    pub overwrite: bool,
    /// A claim whose volume is lost gets a new one.
    pub empty_volumes: bool,
    /// Write into a namespace that was made again, whoever has access to it now.
    #[serde(default)]
    pub trusts_namespace: bool,
    /// Directory of the controller with etcd, etcdutl and kube-apiserver.
    pub programs: Option<PathBuf>,
    /// Where they are looked for beside that.
    pub path: Vec<PathBuf>,
}

pub(crate) struct ObjectRestore {
    cx: RunContext,
    kube: KubeClient,
    decisions: ObjectDecisions,
    owners: owners::OwnerResolver,
    notes: Vec<String>,
}

impl RestoreObjectsOptions {
    /// The command as it was typed may take a new set, in which the last deletion is that of a replacement.
    fn advise_repetition(&self) -> String {
        let selection = &self.selection;
        let flags = [
            ("--deleted", selection.is_deleted),
            ("--all", selection.names.is_empty()),
            ("--overwrite", self.overwrite),
            ("--empty-volumes", self.empty_volumes),
            ("--trust-namespace", self.trusts_namespace),
        ];
        let mut words = selection.names.clone();
        words.extend(
            flags
                .iter()
                .filter(|(_, is_set)| *is_set)
                .map(|(flag, _)| (*flag).to_owned()),
        );
        words.extend(selection.namespace.iter().map(|name| format!("-n {name}")));
        words.extend(self.skip.iter().map(|pattern| format!("--skip {pattern}")));
        format!(
            "repeat the restore only with this set: kopsrun restore objects {} {}",
            self.set,
            words.join(" ")
        )
    }
}

impl Operation for RestoreObjectsOptions {
    type Facts = Arc<ObjectRestore>;

    const CHANGES_HOSTS: bool = false;
    /// The restored workloads are short of pods at first.
    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        "restore objects"
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        crate::steps::lock_cluster(cx).await?;
        Ok(Arc::new(collect_facts::observe(cx, self).await?))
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
            .filter(|one| matches!(one.action, ObjectAction::Differs(_)))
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
            OperationReport::failed(StepFailure {
                message,
                hints: shorten_list(decisions.losses.clone()).collect(),
            })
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
