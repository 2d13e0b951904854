//! `etcd upgrade`: upgrades one member at a time, through the releases that etcd requires.

mod collect_facts;
pub(crate) mod releases;
mod settings;
mod steps;
mod stored_members;
mod v2_data;
#[cfg(test)]
mod whole_plan_tests;

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::etcd::member_host::RestoreHost;
use crate::facts::etcd::{events, status};
use crate::steps::lock_cluster;
use crate::steps::readiness;
use crate::wording::count_of;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::ReleaseVersion;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The name of the command in run records.
pub const COMMAND: &str = "etcd upgrade";

/// Options of `etcd upgrade`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EtcdUpgradeOptions {
    /// The target, `3.6` or `3.6.17`. `None` rolls back the members that are newer than the others.
    pub to: Option<String>,
    /// Directories on the controller, each with the programs of one release.
    pub programs: Vec<PathBuf>,
    /// Images for static pods and Docker, each with its release in the tag.
    pub images: Vec<String>,
    /// The time that a member may take to become healthy again.
    pub ready_timeout: readiness::ReadyTimeout,
}

/// The sources of one etcd version: a directory with programs, an image, or both.
#[derive(Clone, Default)]
struct EtcdRelease {
    programs: Option<PathBuf>,
    image: Option<String>,
}

struct UpgradedMember {
    id: u64,
    host: RestoreHost,
    /// The version that the member ran when the plan was made, or `None` if it was down.
    running: Option<ReleaseVersion>,
    /// True if an API server was ready on the same host when the plan was made. That API server may
    /// know no other member.
    serves_api: bool,
}

impl UpgradedMember {
    /// Returns true if a killed run has installed `version`, but the member doesn't run it yet. A
    /// static pod that still answers counts too: its kubelet may stop it at any moment.
    fn is_restarting_with(&self, version: ReleaseVersion) -> bool {
        self.host.version >= Some(version)
            && self
                .running
                .is_none_or(|now| self.host.service.pod && now < version)
    }
}

struct EtcdUpgrade {
    cx: RunContext,
    etcd: EtcdCluster,
    /// The members in the order of the upgrade: one that is down first, the leader last.
    members: Vec<UpgradedMember>,
    releases: BTreeMap<ReleaseVersion, EtcdRelease>,
    limit: Duration,
    /// The upgrade of the etcd cluster for events, if any. It shares the programs of the main one.
    events: Option<Arc<Self>>,
}

impl EtcdUpgrade {
    /// Reads the members, and keeps only the `releases` that every member can get.
    async fn read(
        cx: &RunContext,
        options: &EtcdUpgradeOptions,
        mut releases: BTreeMap<ReleaseVersion, EtcdRelease>,
    ) -> Result<Arc<Self>, StepFailure> {
        let (etcd, _) = status::open(&cx.site).await?;
        let members = collect_facts::members(&cx.site, &etcd).await?;
        releases.retain(|_, release| {
            members.iter().all(|member| {
                if member.host.service.image().is_some() {
                    release.image.is_some()
                } else {
                    release.programs.is_some()
                }
            })
        });

        let new = |site, etcd, members, events| {
            Arc::new(Self {
                cx: cx.with_site(site),
                etcd,
                members,
                releases: releases.clone(),
                limit: options.ready_timeout.0,
                events,
            })
        };

        let remotes: Vec<_> = members
            .iter()
            .map(|member| member.host.remote.clone())
            .collect();
        let mut for_events = None;
        if let Some(etcd) = events::open_through(&remotes).await? {
            let site = events::select_site(&cx.site);
            let members = collect_facts::members(&site, &etcd).await;
            let members = members.map_err(events::label_failure)?;
            for_events = Some(new(site, etcd, members, None));
        }
        Ok(new(cx.site.clone(), etcd, members, for_events))
    }

    fn oldest_version(&self) -> ReleaseVersion {
        let running = self.members.iter().filter_map(|member| member.running);
        running.min().unwrap_or_default()
    }

    /// Checks an upgrade to `to` and chooses its releases. `prefix` is the start of the command's
    /// options for releases, for hints: `--` or `--etcd-`.
    async fn check_forward(
        self: Arc<Self>,
        to: &str,
        prefix: &str,
    ) -> Result<EtcdUpgradeFindings, StepFailure> {
        let oldest = self.oldest_version();
        let versions = collect_facts::route(&self, oldest, to, prefix)?;
        let notes = collect_facts::check_hosts(&self, &versions).await?;
        let events_route = match &self.events {
            Some(for_events) => for_events.check_events(to, prefix, oldest).await?,
            None => ReleaseRoute::default(),
        };
        Ok(EtcdUpgradeFindings {
            goal: versions.last().copied().unwrap_or(oldest),
            upgrade: self,
            routes: Some((ReleaseRoute { versions, notes }, events_route)),
        })
    }

    /// Returns the releases and notes for the etcd cluster for events. `main` is the oldest version
    /// in the main cluster.
    async fn check_events(
        &self,
        to: &str,
        prefix: &str,
        main: ReleaseVersion,
    ) -> Result<ReleaseRoute, StepFailure> {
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
        // This cluster is upgraded after the main one, which can no longer be rolled back by then.
        notes.retain(|note| note != collect_facts::ROLLBACK_NOTE);
        Ok(ReleaseRoute {
            versions: route,
            notes,
        })
    }
}

/// The releases that one etcd cluster gets, in order, with notes for the plan.
#[derive(Default)]
struct ReleaseRoute {
    versions: Vec<ReleaseVersion>,
    notes: Vec<String>,
}

/// An upgrade that passed all checks. It runs alone or as a part of another operation's plan.
pub(crate) struct EtcdUpgradeFindings {
    upgrade: Arc<EtcdUpgrade>,
    /// The release that all members have in the end.
    pub(crate) goal: ReleaseVersion,
    /// The routes of the main cluster and of the cluster for events, or `None` for a rollback.
    routes: Option<(ReleaseRoute, ReleaseRoute)>,
}

impl EtcdUpgradeFindings {
    /// Returns true if all members are healthy and some of them will be restarted.
    pub(crate) fn disturbs(&self) -> bool {
        let mut members = self.upgrade.members.iter();
        members.all(|member| member.running.is_some()) && self.upgrade.oldest_version() < self.goal
    }

    /// Returns the steps and notes of the upgrade, or of the rollback.
    ///
    /// # Errors
    /// There is nothing to roll back.
    pub(crate) fn plan_part(&self) -> Result<PlanPart, StepFailure> {
        let main = &self.upgrade;
        let Some((route, events_route)) = &self.routes else {
            return steps::rollback_steps(main, self.goal).map(PlanPart::from_steps);
        };

        let for_events = |make: &dyn Fn(&Arc<EtcdUpgrade>) -> PlanPart| {
            events::label_part(main.events.as_ref().map(make).unwrap_or_default())
        };
        let stage = |etcd: &Arc<EtcdUpgrade>, route: &ReleaseRoute| {
            PlanPart::new(
                route.notes.clone(),
                steps::stage_releases(etcd, &route.versions),
            )
        };
        let upgrade = |etcd: &Arc<EtcdUpgrade>, route: &ReleaseRoute, version| {
            let steps = route
                .versions
                .contains(&version)
                .then(|| steps::upgrade_members(etcd, version));
            PlanPart::from_steps(steps.unwrap_or_default())
        };
        let finish = |etcd: &Arc<EtcdUpgrade>, route: &ReleaseRoute| {
            let goal = route.versions.last().copied();
            PlanPart::from_steps(steps::finish(etcd, goal.unwrap_or(etcd.oldest_version())))
        };

        let mut part =
            stage(main, route).followed_by(for_events(&|etcd| stage(etcd, events_route)));
        // Both clusters get each release before either gets the next. They share the programs, so a
        // restart would give the cluster that is behind the program of the other.
        let versions: BTreeSet<_> = route
            .versions
            .iter()
            .chain(&events_route.versions)
            .collect();
        for &version in versions {
            part = part
                .followed_by(upgrade(main, route, version))
                .followed_by(for_events(&|etcd| upgrade(etcd, events_route, version)));
        }
        Ok(part
            .followed_by(for_events(&|etcd| finish(etcd, events_route)))
            .followed_by(finish(main, route)))
    }
}

/// Checks an upgrade to the newest release that `options` name, for `kopsrun upgrade`. Returns
/// `None` if they name no release, or none that is newer than `reached`.
pub(crate) async fn observe_newest(
    cx: &RunContext,
    options: &EtcdUpgradeOptions,
    reached: Option<ReleaseVersion>,
) -> Result<Option<EtcdUpgradeFindings>, StepFailure> {
    let releases = collect_facts::releases(options).await?;
    if releases.keys().all(|version| Some(*version) <= reached) {
        return Ok(None);
    }
    let etcd_upgrade = EtcdUpgrade::read(cx, options, releases).await?;
    let newest = etcd_upgrade.releases.keys().max().ok_or_else(|| {
        StepFailure::new("none of the given etcd releases can be installed on all members")
            .hint("use --etcd-programs DIR for members that are systemd services, and --etcd-image IMAGE for static pods")
    })?;
    let to = format!("{}.{}", newest.major, newest.minor);
    etcd_upgrade.check_forward(&to, "--etcd-").await.map(Some)
}

impl Operation for EtcdUpgradeOptions {
    type Facts = EtcdUpgradeFindings;

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        lock_cluster(cx).await?;
        let releases = collect_facts::releases(self).await?;
        let upgrade = EtcdUpgrade::read(cx, self, releases).await?;
        Ok(match &self.to {
            Some(to) => upgrade.check_forward(to, "--").await?,
            None => EtcdUpgradeFindings {
                goal: upgrade.oldest_version(),
                upgrade,
                routes: None,
            },
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let title = format!("Bring all etcd members to {}", facts.goal);
        Ok(OperationPlan::new(title, facts.plan_part()?))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let goal = facts.goal;
        let members = count_of(facts.upgrade.members.len(), "member");
        let done = OperationReport::done(format!(
            "etcd {goal} runs on {members}, all healthy, with equal data"
        ))
        .hint("take a backup with this version: kopsrun backup create")
        .hint("if an installer such as kubespray manages etcd, set this version there too");
        Ok(ended.into_report(
            cx,
            done,
            "members that were already finished keep their version",
        ))
    }
}
