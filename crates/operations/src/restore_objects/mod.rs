//! `kopsrun restore objects`: restores objects of a backup set into the live cluster, through its
//! API. Writing them into etcd would keep their UIDs, but bypass admission and the allocation of
//! addresses.

mod checks;
mod decide;
mod namespaces;
mod notes;
mod owners;
mod pods;
mod services;
mod skip;
mod steps;
#[cfg(test)]
mod tests;
mod volumes;
mod webhooks;

use crate::Operation;
use decide::{ObjectAction, ObjectDecisions};
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::hint::{OperatorHint, quote_value, suggest_command};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_tools::backup::stored_objects::ObjectSelection;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

const COMMAND: &str = "restore objects";
/// The field manager of an object between its creation and its last patch. A later run recognizes
/// half-restored objects by this name.
const UNFINISHED: &str = "kopsrun-restore";

/// Options of `restore objects`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreObjectsOptions {
    pub set: String,
    pub selection: ObjectSelection,
    /// The objects to leave out, each as `TYPE`, `TYPE/NAME` or `TYPE/NAMESPACE/NAME`.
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
    /// The lines about webhooks that block their own pods.
    deadlocks: Vec<String>,
    /// The result of the wait for the pods.
    lacking: OnceLock<Vec<pods::LackingWorkload>>,
}

impl ObjectRestore {
    /// Says what was written and what was kept.
    fn describe_writes(&self) -> String {
        let restored = match self.decisions.list_changes().count() {
            0 => "nothing was restored".to_owned(),
            count => format!("restored {}", count_of(count, "object")),
        };
        let all = self.decisions.objects.iter();
        let differing = all.filter(|object| matches!(object.action, ObjectAction::Differs(_)));
        match differing.count() {
            0 => restored,
            count => format!(
                "{restored}; kept {} with other content than in the backup set",
                count_of(count, "object")
            ),
        }
    }

    /// Returns the report of a run whose steps have succeeded. `lacking` is `None` if no pods were
    /// checked.
    fn report_outcome(&self, lacking: Option<&[pods::LackingWorkload]>) -> OperationReport {
        let mut parts = vec![self.describe_writes()];
        let mut faults = Vec::new();
        let losses = &self.decisions.losses;
        if !losses.is_empty() {
            let volumes = count_of(losses.len(), "volume");
            parts.push(format!("the data of {volumes} is NOT restored"));
            faults.extend(shorten_list(losses.clone()));
        }

        match lacking {
            None => {}
            Some([]) => {
                let workloads = count_of(pods::list_awaited(&self.decisions).len(), "workload");
                parts.push(format!("the pods of {workloads} are Ready"));
            }
            Some(lacking) => {
                let names = list_some(lacking.iter().map(|workload| workload.key.to_string()));
                parts.push(format!("pods are MISSING for {names}"));
                let reasons = lacking.iter();
                let reasons = reasons.map(|one| format!("{}: {}", one.key, one.reason));
                faults.extend(shorten_list(reasons.collect()));
                faults.extend(self.deadlocks.iter().cloned());
            }
        }

        let message = parts.join("; ");
        if faults.is_empty() {
            OperationReport::done(message)
        } else {
            OperationReport::failed(OperationError::new(message).hints(faults))
        }
    }
}

impl RestoreObjectsOptions {
    /// Returns a hint with the command that repeats this restore from the same backup set. The
    /// original command may take a new set, in which the last deletion is that of a replacement.
    fn advise_repetition(&self, purpose: &str) -> OperatorHint {
        let selection = &self.selection;
        let flags = [
            ("--deleted", selection.is_deleted),
            ("--all", selection.names.is_empty()),
            ("--overwrite", self.overwrite),
            ("--empty-volumes", self.empty_volumes),
            ("--trust-namespace", self.trusts_namespace),
        ];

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

    /// Returns the commands that give empty volumes to the claims that this run has left Pending.
    fn advise_empty_volumes(&self, claims: &[ObjectKey]) -> Vec<OperatorHint> {
        if claims.is_empty() {
            return Vec::new();
        }

        let deletions = claims.iter().map(|claim| {
            format!(
                "for an empty volume, delete the claim: kubectl delete pvc {} -n {}",
                quote_value(&claim.name),
                quote_value(claim.namespace.as_deref().unwrap_or_default())
            )
        });
        let options = Self {
            empty_volumes: true,
            ..self.clone()
        };
        shorten_list(deletions.collect())
            .map(OperatorHint::from)
            .chain([options.advise_repetition("then create it with an empty volume")])
            .collect()
    }
}

impl Operation for RestoreObjectsOptions {
    type Facts = Arc<ObjectRestore>;

    const CHANGES_HOSTS: bool = false;
    /// The restore waits for the pods of its own workloads, and others are not its concern.
    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        COMMAND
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
            PlanPart::new(restore.notes.clone(), steps::list_steps(restore)).with_time(2),
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        restore: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let decisions = &restore.decisions;
        let is_done = ended.is_done();
        let mut lacking = None;
        // A repeated run may have no step left, and must check the pods all the same.
        if is_done && !cx.mode.plan_only && !pods::list_awaited(decisions).is_empty() {
            match pods::wait_for_pods(restore).await {
                Ok(workloads) => lacking = Some(workloads),
                Err(why) if cx.stop.is_cancelled() => {
                    return Ok(OperationReport::from_interruption(why));
                }
                Err(why) => return Ok(OperationReport::failed(why)),
            }
        }

        let outcome = restore
            .report_outcome(lacking)
            .hints(self.advise_empty_volumes(&decisions.pending_claims));
        let is_whole = is_done && decisions.losses.is_empty();
        let purpose = "repeat the restore only with this set";
        Ok(ended
            .into_report(cx, outcome, "the objects that were created stay")
            .hints((!is_whole).then(|| self.advise_repetition(purpose))))
    }
}
