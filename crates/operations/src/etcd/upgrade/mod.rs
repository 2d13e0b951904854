//! etcd to a newer version, one member at a time, through the releases that etcd asks for.

mod collect_facts;
pub(crate) mod releases;
mod settings;
mod steps;

use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver;
use crate::engine::driver::PlanPart;
use crate::engine::driver::RunManner;
use crate::engine::locks;
use crate::engine::report::OperationReport;
use crate::engine::report::OperationStop;
use crate::etcd::restore_etcd::member_host::RestoreHost;
use crate::etcd::status;
use crate::node::readiness;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use kopsrun_journal::RecordedRun;
use serde::Deserialize;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "etcd upgrade";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EtcdUpgradeOptions {
    /// `3.6` or `3.6.17`. None: members that are newer than the others go back.
    pub to: Option<String>,
    /// Directories of this machine, each with the programs of one release.
    pub programs: Vec<PathBuf>,
    /// The same for static pods; the tag says the release.
    pub images: Vec<String>,
    /// How long a member may take until it is healthy again.
    pub ready_timeout: readiness::ReadyTimeout,
    pub plan_only: bool,
    pub yes: bool,
}

/// Where a version comes from.
#[derive(Clone, Default)]
struct EtcdRelease {
    programs: Option<PathBuf>,
    image: Option<String>,
}

struct UpgradedMember {
    id: u64,
    host: RestoreHost,
    /// What it ran when the plan was made; none: it was down.
    running: Option<EtcdVersion>,
    /// An API server was ready beside it then. It may know no other member.
    serves_api: bool,
}

struct EtcdUpgrade {
    site: ClusterSite,
    run: Arc<RecordedRun>,
    etcd: EtcdCluster,
    /// In their order: one that is down first, the leader last.
    members: Vec<UpgradedMember>,
    releases: BTreeMap<EtcdVersion, EtcdRelease>,
    limit: Duration,
    stop: CancellationToken,
}

/// Upgrade, or go on with a run that was interrupted.
pub async fn run(
    site: &ClusterSite,
    options: &EtcdUpgradeOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let locked = async {
        let (etcd, _) = status::open(site).await?;
        let members = collect_facts::members(site, &etcd).await?;
        let releases = collect_facts::releases(options, &members).await?;
        let work = Arc::new(EtcdUpgrade {
            site: site.clone(),
            run: Arc::clone(run),
            etcd,
            members,
            releases,
            limit: options.ready_timeout.0,
            stop: stop.clone(),
        });
        let oldest = work
            .members
            .iter()
            .filter_map(|member| member.running)
            .min()
            .unwrap_or_default();
        let (goal, part) = match &options.to {
            Some(to) => {
                let route = collect_facts::route(&work, oldest, to)?;
                let goal = route.last().copied().unwrap_or(oldest);
                let notes = collect_facts::check_hosts(&work, &route).await?;
                (
                    goal,
                    PlanPart::new(notes, steps::forward(&work, &route, goal)),
                )
            }
            None => (
                oldest,
                PlanPart::new(Vec::new(), steps::rollback_steps(&work, oldest)?),
            ),
        };
        let manner = RunManner {
            plan_only: options.plan_only,
            yes: options.yes,
        };
        let ended = driver::plan_confirm_run(
            site,
            run,
            format!("Bring all etcd members to {goal}"),
            part,
            manner,
            stop,
        )
        .await?;
        let done = format!(
            "{} members run etcd {goal}, all healthy, with equal hashes",
            work.members.len()
        );
        let next = vec![
            "take a backup of this version: kopsrun backup create".to_owned(),
            "if an installer like kubespray manages etcd, give it this version too".to_owned(),
        ];
        Ok(driver::report(
            run,
            ended,
            (done, next),
            "members that were done stay so",
        ))
    };
    driver::with_cluster_lock(site, run, options.plan_only, locked).await
}
