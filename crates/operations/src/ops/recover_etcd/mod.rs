//! The first half of a recovery from a member that survived: its data become a backup set.
//!
//! The member whose log goes furthest is stopped, its data are copied here, and a throwaway etcd makes a cluster of its own
//! of the copy. What it serves becomes a backup set, proven like any other; `recover` then restores that set. So
//! nothing on the hosts has changed before there is a set that holds everything that was left.

mod back_up_survivor;
pub(crate) mod select_survivor;

use crate::engine::groups::GROUP;
use crate::engine::intents::read_intent;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::step::StepDefinition;
use crate::engine::{
    Operation, OperationPlan, PlanPart, RunContext, SharedStep, StepCheck, StepFailure, StepsEnd,
};
use crate::ops::restore_etcd::{self, RestoreEtcdOptions, RestoreOverrides};
use kopsrun_journal::{RecordedRun, RunEnd, RunState};
use select_survivor::read_log_ends;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// The verb, as runs record it.
pub const COMMAND: &str = "rescue etcd";
/// The file of a run that names the set that was made.
const RESCUED: &str = "rescued.json";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RescueOptions {
    /// Hosts and members that are off for certain.
    pub fenced: Vec<String>,
    /// Take the data of this host instead of those that go furthest.
    pub from: Option<String>,
    /// Directory of the controller with etcd and etcdutl or etcdctl.
    pub programs: Option<PathBuf>,
    /// Where etcd is looked for beside that.
    pub path: Vec<PathBuf>,
}

impl RescueOptions {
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

impl Operation for RescueOptions {
    /// With the notes for the plan.
    type Facts = (Arc<RescueStep>, Vec<String>);

    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let (survivor, mut notes) = select_survivor::select_survivor(&cx.site, self).await?;
        // Nothing is stopped for a set that couldn't be restored, and the one question covers the restore too.
        let (restore, data) = (
            self.restore_options(String::new()),
            (survivor.host.version, survivor.size),
        );
        notes.extend(restore_etcd::preview_restore(cx, &restore, data).await?);
        let rescue = RescueStep {
            cx: cx.clone(),
            options: self.clone(),
            survivor,
        };
        Ok((Arc::new(rescue), notes))
    }

    fn plan(
        &self,
        _: &RunContext,
        (rescue, notes): &Self::Facts,
    ) -> Result<OperationPlan, OperationStop> {
        let host = &rescue.survivor.host.remote.name;
        Ok(OperationPlan::new(
            format!("Recover etcd from the data on {host}"),
            PlanPart::new(notes.clone(), vec![rescue.step()]),
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        (rescue, _): &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let host = &rescue.survivor.host.remote.name;
        let done = OperationReport::done(format!("the data on {host} is in a verified backup set"));
        Ok(ended.into_report(cx, done, "no data was changed"))
    }
}

/// The name of the set that this finished run has made.
pub(super) fn read_set_name(cx: &RunContext, run_id: &str) -> Result<String, StepFailure> {
    let rescued = read_intent::<RescuedSet>(&cx.site, run_id, RESCUED)?;
    rescued.map(|rescued| rescued.set).ok_or_else(|| {
        StepFailure::new("the run record doesn't have the name of the new backup set")
    })
}

/// The name of the set that an earlier try has made, when it still holds all that is left.
pub(super) async fn find_earlier_set(
    cx: &RunContext,
    options: &RescueOptions,
) -> Result<Option<String>, StepFailure> {
    let wanted = |made: &RescuedSet| options.from.as_ref().is_none_or(|from| *from == made.host);
    let Some(rescued) = find_earlier_rescue(cx)?.filter(wanted) else {
        return Ok(None);
    };
    // Without `--from`, the data of another member count if they have gone further since.
    if options.from.is_none() {
        for (host, end) in read_log_ends(&cx.site).await {
            let end = end.map_err(|why| {
                StepFailure::new(format!("{host} may have newer etcd data than the backup set {}, and they can't be read: {why}", rescued.set))
                    .hint(format!("try again, or restore the data of that set: kopsrun recover --from {}", rescued.host))
            })?;
            if end.cluster == rescued.cluster && end.index > rescued.index {
                return Ok(None);
            }
        }
    }
    Ok(select_survivor::is_all(cx, &rescued)
        .await?
        .then_some(rescued.set))
}

/// Written down when the set is on the disk and proven.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RescuedSet {
    set: String,
    /// Whose data they were, of which cluster, and how far their log went.
    host: String,
    #[serde(with = "kopsrun_cluster::etcd::hex_id")]
    cluster: u64,
    index: u64,
}

fn note_rescued_set(run: &RecordedRun, rescued: &RescuedSet) -> Result<(), StepFailure> {
    let text = serde_json::to_vec(rescued).unwrap_or_default();
    run.write_file(RESCUED, &text)
        .map_err(|error| StepFailure::new(error.to_string()))
}

/// What the newest try has rescued, unless a restore came to its end since: what is lost after that is another matter.
fn find_earlier_rescue(cx: &RunContext) -> Result<Option<RescuedSet>, StepFailure> {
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

pub(crate) struct RescueStep {
    cx: RunContext,
    options: RescueOptions,
    survivor: select_survivor::SurvivingData,
}

impl RescueStep {
    fn to_rescued_set(&self, set: String) -> RescuedSet {
        RescuedSet {
            set,
            host: self.survivor.host.remote.name.clone(),
            cluster: self.survivor.identity.cluster,
            index: self.survivor.position.index,
        }
    }

    fn step(self: &Arc<Self>) -> SharedStep {
        let host = &self.survivor.host.remote.name;
        StepDefinition::new("rescue", Self::check, Self::run)
            .title(format!("Back up {host}, then restore all etcd members"))
            .sentence(format!(
                "stop etcd on {host} and create a verified backup set from its data; then restore that set on all hosts of the group '{GROUP}'"
            ))
            .undo(Self::undo)
            .bind_context(self)
    }

    fn check(&self) -> std::future::Ready<Result<StepCheck, StepFailure>> {
        // A run that is gone on with may have made one of other data before.
        let made = read_intent::<RescuedSet>(&self.cx.site, self.cx.run.id(), RESCUED);
        std::future::ready(made.map(|made| match made {
            Some(made) if made == self.to_rescued_set(made.set.clone()) => {
                StepCheck::Done(format!("{} is VERIFIED", made.set))
            }
            _ => StepCheck::Needed,
        }))
    }

    async fn run(&self) -> Result<(), StepFailure> {
        let set = back_up_survivor::rescue(&self.cx, &self.options, &self.survivor).await?;
        note_rescued_set(&self.cx.run, &self.to_rescued_set(set))
    }

    async fn undo(&self) -> Result<String, StepFailure> {
        back_up_survivor::start_again(&self.cx, &self.survivor).await
    }
}
