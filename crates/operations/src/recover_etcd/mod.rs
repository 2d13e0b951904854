//! The first half of a recovery from a surviving etcd member: its data becomes a backup set.
//!
//! The member with the most advanced log is stopped, and its data is copied. A temporary etcd
//! starts a cluster of its own from the copy. A snapshot of that cluster becomes a backup set,
//! which is verified like any other. `recover` then restores that set. So no data on the hosts
//! changes before a set holds everything that survived.

mod back_up_survivor;
pub(crate) mod select_survivor;

use crate::Operation;
use crate::restore_etcd::{self, RestoreEtcdOptions, RestoreOverrides};
use kopsrun_journal::{RecordedRun, RunEnd, RunState};
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::ETCD;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::intents::read_intent;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{
    OperationError, OperationPlan, PlanPart, RunContext, SharedStep, StepCheck, StepsEnd,
};
use select_survivor::list_log_ends;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// The name of this command in run records.
pub const COMMAND: &str = "rescue etcd";
/// The file in the run record that names the created backup set.
const RESCUED: &str = "rescued.json";
/// The estimated duration without the restore.
const RESCUE_MINUTES: usize = 2;

/// Options of `rescue etcd`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoverEtcdOptions {
    /// The hosts and members that are confirmed to be powered off.
    pub fenced: Vec<String>,
    /// The host whose data to use, instead of the one with the most advanced log.
    pub from: Option<String>,
    /// A directory on the controller with etcd and etcdutl or etcdctl.
    pub programs: Option<PathBuf>,
    /// Further directories in which to search for etcd.
    pub path: Vec<PathBuf>,
}

impl RecoverEtcdOptions {
    pub(super) fn restore_options(&self, set: String) -> RestoreEtcdOptions {
        RestoreEtcdOptions {
            set,
            overrides: RestoreOverrides {
                fenced: self.fenced.clone(),
                ..RestoreOverrides::default()
            },
            programs: self.programs.clone(),
            path: self.path.clone(),
        }
    }
}

pub(crate) struct RecoverEtcdFindings {
    rescue: Arc<RecoverEtcdStep>,
    /// Notes for the plan, on the rescue and on the restore that follows it.
    notes: Vec<String>,
}

impl Operation for RecoverEtcdOptions {
    /// The only step, and the notes for the plan.
    type Facts = RecoverEtcdFindings;

    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        COMMAND
    }

    /// Takes no cluster lock, because etcd has no quorum.
    async fn prepare(&self, _: &RunContext) -> Result<(), OperationStop> {
        Ok(())
    }

    async fn check_again(&self, cx: &RunContext, facts: &Self::Facts) -> Result<(), OperationStop> {
        crate::recovery_lock::refuse_returned_quorum(cx, &facts.rescue.survivor.hosts).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let (survivor, mut notes) = select_survivor::select_survivor(&cx.site, self, state)?;

        // Check the restore now, so that nothing is stopped for a set that could not be restored.
        // The notes are needed too, because one confirmation covers both the rescue and the
        // restore.
        let restore = self.restore_options(String::new());
        notes.push("the restore follows without another question, and cannot be undone".to_owned());
        notes.extend(restore_etcd::preview_restore(
            &cx.site,
            &restore,
            survivor.host.version,
            survivor.size,
            state,
        )?);

        let rescue = RecoverEtcdStep {
            cx: cx.clone(),
            options: self.clone(),
            survivor,
        };
        Ok(RecoverEtcdFindings {
            rescue: Arc::new(rescue),
            notes,
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let RecoverEtcdFindings { rescue, notes } = facts;
        let host = &rescue.survivor.host.name;
        Ok(OperationPlan::new(
            format!("Recover etcd from the data on {host}"),
            PlanPart::new(notes.clone(), vec![rescue.step()])
                .with_time(RESCUE_MINUTES + restore_etcd::MINUTES),
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let host = &facts.rescue.survivor.host.name;
        let done = OperationReport::done(format!("the data on {host} is in a verified backup set"));
        Ok(ended.into_report(cx, done, "no data was changed"))
    }
}

/// Returns the name of the backup set that the finished run `run_id` created.
pub(super) fn read_set_name(cx: &RunContext, run_id: &str) -> Result<String, OperationError> {
    let rescued = read_intent::<RescuedSet>(&cx.site, run_id, RESCUED)?;
    rescued.map(|rescued| rescued.set).ok_or_else(|| {
        OperationError::new("the run record doesn't have the name of the new backup set")
    })
}

/// Returns the name of the backup set that an earlier attempt created. Returns `None` if there is
/// no such set, or if it no longer holds all surviving data.
pub(super) fn find_earlier_set(
    site: &ClusterSite,
    options: &RecoverEtcdOptions,
    state: &ClusterState,
) -> PlanResult<Option<String>> {
    let earlier = state.read_input(&["earlier_rescue"], |reader| {
        find_earlier_rescue(reader.require_run()?)
    })?;
    let wanted = |rescued_set: &&RescuedSet| {
        options
            .from
            .as_ref()
            .is_none_or(|from| *from == rescued_set.host)
    };
    let Some(rescued) = earlier.as_ref().filter(wanted) else {
        return Ok(None);
    };

    // Without `--from`, the set is outdated if the log of any member has advanced beyond it.
    if options.from.is_none() {
        for (host, end) in list_log_ends(site, state)? {
            let end = end.map_err(|why| {
                OperationError::new(format!("{host} may have newer etcd data than the backup set {}, and they can't be read: {why}", rescued.set))
                    .hint(suggest_command("try again, or restore the data of that set", "kopsrun recover --from").value(&rescued.host))
            })?;
            if end.cluster == rescued.cluster && end.index > rescued.index {
                return Ok(None);
            }
        }
    }

    let has_all_data = select_survivor::has_all_data(site, rescued, state)?;
    Ok(has_all_data.then(|| rescued.set.clone()))
}

/// The record of a rescue. It is written once the backup set is on disk and verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RescuedSet {
    set: String,
    /// The host whose data was used. `cluster` is its etcd cluster ID, `index` its last log index.
    host: String,
    #[serde(with = "kopsrun_cluster::etcd::hex_id")]
    cluster: u64,
    index: u64,
}

fn note_rescued_set(run: &RecordedRun, rescued: &RescuedSet) -> Result<(), OperationError> {
    let text = serde_json::to_vec(rescued).unwrap_or_default();
    run.write_file(RESCUED, &text)
        .map_err(|error| OperationError::new(error.to_string()))
}

/// Returns the newest rescue. Returns `None` if there is none, or if a restore has completed since:
/// a failure after that restore is a new incident.
fn find_earlier_rescue(cx: &RunContext) -> Result<Option<RescuedSet>, OperationError> {
    let tries = cx.list_tries(
        &[COMMAND, restore_etcd::COMMAND],
        jiff::Timestamp::UNIX_EPOCH,
    )?;
    tries
        .iter()
        .filter(|run| !run.meta.only_plans())
        .take_while(|run| run.meta.command == COMMAND || run.state != RunState::Ended(RunEnd::Done))
        .find_map(|run| read_intent(&cx.site, &run.meta.id, RESCUED).transpose())
        .transpose()
}

pub(crate) struct RecoverEtcdStep {
    cx: RunContext,
    options: RecoverEtcdOptions,
    survivor: select_survivor::SurvivingData,
}

impl RecoverEtcdStep {
    fn to_rescued_set(&self, set: String) -> RescuedSet {
        RescuedSet {
            set,
            host: self.survivor.host.name.clone(),
            cluster: self.survivor.identity.cluster,
            index: self.survivor.position.index,
        }
    }

    fn step(self: &Arc<Self>) -> SharedStep {
        let host = &self.survivor.host.name;
        StepDefinition::new("rescue", Self::check, Self::run)
            .title(format!("Back up the data on {host} for the restore"))
            .sentence(format!(
                "stop etcd on {host} and create a verified backup set from its data; then restore that set on all hosts of the group '{ETCD}'"
            ))
            .undo(Self::undo)
            .bind_context(self)
    }

    fn check(&self) -> std::future::Ready<Result<StepCheck, OperationError>> {
        // A resumed run may have created a set from other data before.
        let rescued_set = read_intent::<RescuedSet>(&self.cx.site, self.cx.run.id(), RESCUED);
        std::future::ready(rescued_set.map(|rescued_set| match rescued_set {
            Some(rescued_set) if rescued_set == self.to_rescued_set(rescued_set.set.clone()) => {
                StepCheck::Done(format!("{} is VERIFIED", rescued_set.set))
            }
            _ => StepCheck::Needed,
        }))
    }

    async fn run(&self) -> Result<(), OperationError> {
        let set = back_up_survivor::rescue(&self.cx, &self.options, &self.survivor).await?;
        note_rescued_set(&self.cx.run, &self.to_rescued_set(set))
    }

    async fn undo(&self) -> Result<String, OperationError> {
        back_up_survivor::start_again(&self.cx, &self.survivor).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn a_record_without_its_rescued_set_names_no_set() {
        let cluster = TestCluster::new();
        let why = read_set_name(&cluster.cx, cluster.cx.run.id()).expect_err("no set");
        assert!(
            why.message
                .contains("doesn't have the name of the new backup set"),
            "{why}"
        );
    }
}
