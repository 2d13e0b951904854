//! Bring back an etcd that has lost its quorum from the data of a member that survived.
//!
//! The member whose log goes furthest is stopped, its data are copied here, and a throwaway etcd makes a cluster of its own
//! of the copy. What it serves becomes a backup set, proven like any other; from there on it is a restore of that set. So
//! nothing on the hosts has changed before there is a set that holds everything that was left.

mod back_up_survivor;
pub(crate) mod select_survivor;

use crate::checks::run_identity;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::step::StepDefinition;
use crate::engine::{OperationStep, StepCheck, StepFailure};
use crate::etcd::GROUP;
use crate::etcd::restore_etcd::{self, RestoreOverrides};
use kopsrun_journal::{RecordedRun, RunEnd, RunState};
use kopsrun_safe_types::foreign::JoinName;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "etcd recover";
/// The file of a run that names the set that was made.
const RESCUED: &str = "rescued.json";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoverOptions {
    /// Hosts and members that are off for certain.
    pub fenced: Vec<String>,
    /// Take the data of this host instead of those that go furthest.
    pub from: Option<String>,
    /// Directory of the controller with etcd and etcdutl or etcdctl.
    pub programs: Option<PathBuf>,
    /// Where etcd is looked for beside that.
    pub path: Vec<PathBuf>,
    /// Show the plan and change nothing.
    pub plan_only: bool,
    /// Don't ask before the first change.
    pub yes: bool,
}

/// Recover, or go on with a recovery that was interrupted.
pub async fn run(
    site: &ClusterSite,
    options: &RecoverOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let mut restore = restore_etcd::RestoreEtcdOptions {
        set: String::new(),
        overrides: RestoreOverrides {
            fenced: options.fenced.clone(),
            ..RestoreOverrides::default()
        },
        programs: options.programs.clone(),
        path: options.path.clone(),
        plan_only: options.plan_only,
        yes: options.yes,
    };
    if let Some(set) = made_before(site, run, options).await? {
        restore.set = set;
        return restore_etcd::run(site, &restore, run, stop).await;
    }
    restore.set = match rescue_survivor(site, options, &restore, run, stop).await? {
        Ok(set) => set,
        Err(report) => return Ok(report),
    };
    // What is going to happen was shown and confirmed.
    restore.yes = true;
    match restore_etcd::run(site, &restore, run, stop).await {
        // The refusal may name an option that only `restore etcd` has.
        Err(OperationStop::Refused(why)) => Err(OperationStop::Refused(why.hint(format!(
            "the surviving member is stopped, and its data is backed up; to restore it with other options: kopsrun restore etcd {}",
            restore.set
        )))),
        ended => ended,
    }
}

/// The name of the set that an earlier try has made, when it still holds all that is left.
async fn made_before(
    site: &ClusterSite,
    run: &RecordedRun,
    options: &RecoverOptions,
) -> Result<Option<String>, StepFailure> {
    let wanted = |made: &RescuedSet| options.from.as_ref().is_none_or(|from| *from == made.host);
    let Some(rescued) = find_earlier_rescue(site, run)?.filter(wanted) else {
        return Ok(None);
    };
    if !select_survivor::is_all(site, run, &rescued).await? {
        return Ok(None);
    }
    if !options.plan_only {
        // Also the next try finds it.
        note_rescued_set(run, &rescued)?;
    }
    Ok(Some(rescued.set))
}

/// The name of the set that holds what was left, or how it ended without one.
async fn rescue_survivor(
    site: &ClusterSite,
    options: &RecoverOptions,
    restore: &restore_etcd::RestoreEtcdOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<Result<String, OperationReport>, OperationStop> {
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let (survivor, mut notes) = select_survivor::select_survivor(site, options).await?;
    // Nothing is stopped for a set that couldn't be restored, and the one question covers the restore too.
    let data = (survivor.host.version, survivor.size);
    notes.extend(restore_etcd::preview_restore(site, restore, run, data).await?);
    let title = format!(
        "Recover etcd from the data on {}",
        survivor.host.remote.name
    );
    let manner = RunManner {
        plan_only: options.plan_only,
        yes: options.yes,
    };
    let rescue = RescueStep {
        site: site.clone(),
        run: Arc::clone(run),
        options: options.clone(),
        survivor,
    };
    let part = PlanPart::new(notes, vec![rescue.step()]);
    let ended = driver::plan_confirm_run(site, run, title, part, manner, stop).await?;
    if ended.end != RunEnd::Done {
        return Ok(Err(driver::report(
            run,
            ended,
            Default::default(),
            "no data was changed",
        )));
    }
    let rescued = read(&run.dir().join(RESCUED));
    Ok(Ok(rescued
        .ok_or_else(|| {
            StepFailure::new("the run record doesn't have the name of the new backup set")
        })?
        .set))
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

fn read(path: &std::path::Path) -> Option<RescuedSet> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

fn note_rescued_set(run: &RecordedRun, rescued: &RescuedSet) -> Result<(), StepFailure> {
    let text = serde_json::to_vec(rescued).unwrap_or_default();
    run.write_file(RESCUED, &text)
        .map_err(|error| StepFailure::new(error.to_string()))
}

/// What the newest try has rescued, unless it came to its end: what is lost after that is another matter.
fn find_earlier_rescue(
    site: &ClusterSite,
    run: &RecordedRun,
) -> Result<Option<RescuedSet>, StepFailure> {
    let runs = kopsrun_journal::list(&site.runs).map_err(|e| StepFailure::new(e.to_string()))?;
    let mine = runs.into_iter().rev().filter(|other| {
        run_identity::is_try(&other.meta, &[COMMAND], run) && !other.meta.only_plans()
    });
    let open = mine.take_while(|other| {
        other.meta.id == run.id() || other.state != RunState::Ended(RunEnd::Done)
    });
    Ok(open
        .filter_map(|other| read(&site.runs.entry(&other.meta.id).join(RESCUED)))
        .next())
}

struct RescueStep {
    site: ClusterSite,
    run: Arc<RecordedRun>,
    options: RecoverOptions,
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

    fn step(self) -> Box<dyn OperationStep> {
        let host = &self.survivor.host.remote.name;
        StepDefinition::new("rescue", Self::check, Self::run)
            .title(format!("Back up {host}, then restore all etcd members"))
            .sentence(format!(
                "stop etcd on {host} and create a verified backup set from its data; then restore that set on all hosts of the group '{GROUP}'"
            ))
            .undo(Self::undo)
            .bind_context(&Arc::new(self))
    }

    fn check(&self) -> std::future::Ready<Result<StepCheck, StepFailure>> {
        // A run that is gone on with may have made one of other data before.
        let made = read(&self.run.dir().join(RESCUED));
        let made = made.filter(|made| *made == self.to_rescued_set(made.set.clone()));
        std::future::ready(Ok(match made {
            Some(made) => StepCheck::Done(format!("{} is VERIFIED", made.set)),
            None => StepCheck::Needed,
        }))
    }

    async fn run(&self) -> Result<(), StepFailure> {
        let set =
            back_up_survivor::rescue(&self.site, &self.run, &self.options, &self.survivor).await?;
        note_rescued_set(&self.run, &self.to_rescued_set(set))
    }

    async fn undo(&self) -> Result<String, StepFailure> {
        back_up_survivor::start_again(&self.site, &self.run, &self.survivor).await
    }
}
