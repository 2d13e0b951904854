//! `etcd upgrade`: upgrades one member at a time, through the releases that etcd requires.

mod decide;
mod obstacles;
pub(crate) mod releases;
mod settings;
mod steps;
#[cfg(test)]
mod whole_plan_tests;

pub(crate) use decide::{check_installer_upgrade, decide_newest};

use crate::Operation;
use kopsrun_cluster::{ObservedMember, ReleaseVersion};
use kopsrun_facts::etcd::events;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationPlan, PlanPart, RunContext, StepsEnd, groups};
use kopsrun_steps::change_settings;
use kopsrun_steps::lock_cluster;
use kopsrun_steps::readiness;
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
    /// Returns the version that the member runs or has installed, if that is newer than `oldest`.
    fn find_newer_version(&self, oldest: ReleaseVersion) -> Option<ReleaseVersion> {
        self.running
            .max(self.host.version)
            .filter(|own| *own > oldest)
    }

    /// Returns true if a killed run has installed `version`, but the member doesn't run it yet. A
    /// static pod that still answers counts too: its kubelet may stop it at any moment.
    fn is_restarting_with(&self, version: ReleaseVersion) -> bool {
        self.host.version >= Some(version)
            && self
                .running
                .is_none_or(|running| self.host.service.pod && running < version)
    }
}

struct EtcdUpgrade {
    /// The run, with the site and the client of this etcd cluster.
    cx: RunContext,
    /// The members in the order of the upgrade: one that is down first, the leader last.
    members: Vec<UpgradedMember>,
    releases: BTreeMap<ReleaseVersion, EtcdRelease>,
    limit: Duration,
    /// The upgrade of the etcd cluster for events, if any. It shares the programs of the main one.
    events: Option<Arc<Self>>,
}

impl EtcdUpgrade {
    fn oldest_version(&self) -> ReleaseVersion {
        let running = self.members.iter().filter_map(|member| member.running);
        running.min().unwrap_or_default()
    }
}

/// Returns the version that the member runs, or `None` unless the member is healthy.
pub(crate) fn running_version(seen: &ObservedMember) -> Option<ReleaseVersion> {
    if !seen.healthy() {
        return None;
    }
    ReleaseVersion::parse(&seen.status.as_ref()?.version)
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
    pub(crate) fn plan_part(&self) -> PlanPart {
        let main = &self.upgrade;
        let Some((route, events_route)) = &self.routes else {
            return PlanPart::from_steps(steps::rollback_steps(main, self.goal)).with_notes([
                PlanImpact::Restart.describe("the upgraded etcd members, one at a time"),
            ]);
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
        if !versions.is_empty() {
            let restarted = "each etcd member, one at a time, for each release";
            part.notes.push(PlanImpact::Restart.describe(restarted));
        }
        for &version in versions {
            part = part
                .followed_by(upgrade(main, route, version))
                .followed_by(for_events(&|etcd| upgrade(etcd, events_route, version)));
        }
        part.followed_by(for_events(&|etcd| finish(etcd, events_route)))
            .followed_by(finish(main, route))
    }
}

impl Operation for EtcdUpgradeOptions {
    type Facts = EtcdUpgradeFindings;

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        // A revert may restart a member while another one is down. It also skips a file that the
        // upgrade has edited, so the unconfirmed settings would stay.
        change_settings::wait_for_reverts(cx, &groups::etcd_hosts(&cx.site)).await?;
        lock_cluster(cx).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, self, state)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let title = format!("Bring all etcd members to {}", facts.goal);
        Ok(OperationPlan::new(title, facts.plan_part().with_time(5)))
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
        .hint(suggest_command(
            "take a backup with this version",
            "kopsrun backup create",
        ))
        .hint("if an installer such as kubespray manages etcd, set this version there too");
        Ok(ended.into_report(
            cx,
            done,
            "members that were already finished keep their version",
        ))
    }
}
