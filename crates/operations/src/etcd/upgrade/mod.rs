//! etcd to a newer version, one member at a time, through the releases that etcd asks for.

mod collect_facts;
pub(crate) mod releases;
mod settings;
mod steps;
mod stored_members;
mod v2_data;

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver;
use crate::engine::driver::PlanPart;
use crate::engine::driver::RunManner;
use crate::engine::locks;
use crate::engine::report::OperationReport;
use crate::engine::report::OperationStop;
use crate::etcd::restore_etcd::member_host::RestoreHost;
use crate::etcd::{events, status};
use crate::node::readiness;
use crate::wording::count_of;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use kopsrun_journal::RecordedRun;
use serde::Deserialize;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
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
    /// The same for static pods and Docker; the tag says the release.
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
    /// The same for the etcd for events, which shares the programs.
    events: Option<Arc<Self>>,
}

impl EtcdUpgrade {
    /// Keeps those of the `releases` that every member can get.
    async fn read(
        site: &ClusterSite,
        options: &EtcdUpgradeOptions,
        mut releases: BTreeMap<EtcdVersion, EtcdRelease>,
        run: &Arc<RecordedRun>,
        stop: &CancellationToken,
    ) -> Result<Arc<Self>, StepFailure> {
        let (etcd, _) = status::open(site).await?;
        let members = collect_facts::members(site, &etcd).await?;
        releases.retain(|_, release| {
            members
                .iter()
                .all(|member| match member.host.service.image().is_some() {
                    true => release.image.is_some(),
                    false => release.programs.is_some(),
                })
        });
        let new = |site, etcd, members, events| {
            Arc::new(Self {
                site,
                run: Arc::clone(run),
                etcd,
                members,
                releases: releases.clone(),
                limit: options.ready_timeout.0,
                stop: stop.clone(),
                events,
            })
        };
        let remotes = Vec::from_iter(members.iter().map(|member| member.host.remote.clone()));
        let mut for_events = None;
        if let Some(etcd) = events::open_through(&remotes).await? {
            let site = events::select_site(site);
            let members = collect_facts::members(&site, &etcd).await;
            let members = members.map_err(events::label_failure)?;
            for_events = Some(new(site, etcd, members, None));
        }
        Ok(new(site.clone(), etcd, members, for_events))
    }

    fn oldest_version(&self) -> EtcdVersion {
        let running = self.members.iter().filter_map(|member| member.running);
        running.min().unwrap_or_default()
    }

    /// The release that all members have in the end, and the steps there. The command's options for releases begin with `prefix`.
    async fn plan_forward(
        self: &Arc<Self>,
        to: &str,
        prefix: &str,
    ) -> Result<(EtcdVersion, PlanPart), StepFailure> {
        let oldest = self.oldest_version();
        let route = collect_facts::route(self, oldest, to, prefix)?;
        let goal = route.last().copied().unwrap_or(oldest);
        let notes = collect_facts::check_hosts(self, &route).await?;
        let mut part = PlanPart::new(notes, steps::stage_releases(self, &route));
        let Some(for_events) = &self.events else {
            let upgrades = route
                .iter()
                .flat_map(|version| steps::upgrade_members(self, *version));
            let rest = upgrades.chain(steps::finish(self, goal)).collect();
            return Ok((goal, part.followed_by(PlanPart::new(Vec::new(), rest))));
        };
        let (events_route, notes) = for_events.plan_events(to, prefix, oldest).await?;
        let label = |notes, steps| events::label_part(PlanPart::new(notes, steps));
        part = part.followed_by(label(
            notes,
            steps::stage_releases(for_events, &events_route),
        ));
        // Both take each release before either takes the next: a restart would give the one behind the other's program.
        for &version in BTreeSet::from_iter(route.iter().chain(&events_route)) {
            if route.contains(&version) {
                part = part.followed_by(PlanPart::new(
                    Vec::new(),
                    steps::upgrade_members(self, version),
                ));
            }
            if events_route.contains(&version) {
                part = part.followed_by(label(
                    Vec::new(),
                    steps::upgrade_members(for_events, version),
                ));
            }
        }
        let events_goal = events_route.last().copied();
        let events_goal = events_goal.unwrap_or(for_events.oldest_version());
        part = part.followed_by(label(Vec::new(), steps::finish(for_events, events_goal)));
        Ok((
            goal,
            part.followed_by(PlanPart::new(Vec::new(), steps::finish(self, goal))),
        ))
    }

    /// The releases and the notes for the etcd for events, beside a main one of the version `main`.
    async fn plan_events(
        &self,
        to: &str,
        prefix: &str,
        main: EtcdVersion,
    ) -> Result<(Vec<EtcdVersion>, Vec<String>), StepFailure> {
        let label = |mut why: StepFailure| {
            why.message = format!("{}: {}", events::NAME, why.message);
            why
        };
        let route = collect_facts::route(self, self.oldest_version(), to, prefix).map_err(label)?;
        if let Some(first) = route.first().filter(|first| **first < main) {
            return Err(label(StepFailure::new(format!(
                "it needs {first} next, and that would replace the program of the main members, which run {main}"
            ))
            .hint("upgrade it by hand with a program of its own, until it has the version of the main members")));
        }
        let mut notes = collect_facts::check_hosts(self, &route)
            .await
            .map_err(label)?;
        // Its turn comes when the main members can't go back any more.
        notes.retain(|note| note != collect_facts::ROLLBACK_NOTE);
        Ok((route, notes))
    }
}

/// An upgrade as a part of another operation's plan.
pub(crate) struct EtcdUpgradePart {
    pub(crate) goal: EtcdVersion,
    /// All members are healthy, and some will be restarted.
    pub(crate) disturbs: bool,
    pub(crate) part: PlanPart,
}

/// To the newest of the releases that `options` name, for `kopsrun upgrade`. None: they name none, or `reached` is as new.
pub(crate) async fn plan_to_newest(
    site: &ClusterSite,
    options: &EtcdUpgradeOptions,
    reached: Option<EtcdVersion>,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<Option<EtcdUpgradePart>, StepFailure> {
    let releases = collect_facts::releases(options).await?;
    if releases.keys().all(|version| Some(*version) <= reached) {
        return Ok(None);
    }
    let work = EtcdUpgrade::read(site, options, releases, run, stop).await?;
    let newest = work.releases.keys().max().ok_or_else(|| {
        StepFailure::new("none of the given etcd releases can be installed on all members")
            .hint("use --etcd-programs DIR for members that are systemd services, and --etcd-image IMAGE for static pods")
    })?;
    let to = format!("{}.{}", newest.major, newest.minor);
    let (goal, part) = work.plan_forward(&to, "--etcd-").await?;
    let is_healthy = work.members.iter().all(|member| member.running.is_some());
    Ok(Some(EtcdUpgradePart {
        goal,
        disturbs: is_healthy && work.oldest_version() < goal,
        part,
    }))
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
        let releases = collect_facts::releases(options).await?;
        let work = EtcdUpgrade::read(site, options, releases, run, stop).await?;
        let oldest = work.oldest_version();
        let (goal, part) = match &options.to {
            Some(to) => work.plan_forward(to, "--").await?,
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
            "etcd {goal} runs on {}, all healthy, with equal data",
            count_of(work.members.len(), "member")
        );
        let next = vec![
            "take a backup with this version: kopsrun backup create".to_owned(),
            "if an installer such as kubespray manages etcd, set this version there too".to_owned(),
        ];
        Ok(driver::report(
            run,
            ended,
            (done, next),
            "members that were already finished keep their version",
        ))
    };
    driver::with_cluster_lock(site, run, options.plan_only, locked).await
}
