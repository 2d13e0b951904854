//! `upgrade`: changes the Kubernetes version node by node, while the workloads keep running.
//!
//! The order is that of the strictest tools. First the software is copied to all machines. Then
//! come the control-plane nodes, one at a time and the one with the etcd leader last, then one
//! worker as a canary, then the other workers as the budgets allow. Each node must be healthy
//! before the next one is taken out of service, and the first failure ends the run. An upgrade
//! across several minor versions repeats this for each of them.

mod add_ons;
mod catch_up;
mod check_requirements;
mod collect_facts;
mod decide;
mod follow_step;
mod forecast;
mod hand_edits;
mod kubernetes_change;
mod kubespray;
mod package_sources;
mod plan;
mod programs;
mod provisioner;
#[cfg(test)]
mod refusal_tests;
mod route;
mod version_skew;
#[cfg(test)]
mod whole_plan_tests;

pub use forecast::{UpgradeForecast, forecast_upgrade};
pub(crate) use hand_edits::EDITS_IN_THE_WAY;
pub use plan::{ObservedNode, UpgradeFacts, UpgradePlan, VersionPlan, plan};
pub use version_skew::is_supported_skew;

use crate::upgrade_etcd::{EtcdUpgradeFindings, EtcdUpgradeOptions};
use crate::{Operation, closing_backup};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::connections::RunConnections;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::step::run_side_by_side;
use kopsrun_step_engine::{OperationPlan, PlanPart, RunContext, StepsEnd, groups};
use kopsrun_steps::rolling::{self, RollingContext, RollingOptions, steps};
use kopsrun_steps::{change_settings, lock_cluster};
use kubernetes_change::KubernetesChange;
use kubespray::KubesprayUpgrade;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = "upgrade";

/// Options of `upgrade`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradeOptions {
    /// `1.21.0`, or `1.21` for its newest patch release, with or without a `v`.
    pub to: String,
    /// One release of each intermediate minor version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub via: Vec<String>,
    /// Directories with etcd releases, as for `etcd upgrade`. etcd is upgraded to the newest of
    /// them, before Kubernetes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub etcd_programs: Vec<PathBuf>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub etcd_images: Vec<String>,
    /// Roll back to the programs that the nodes had before.
    pub back: bool,
    /// Allow kubeadm to undo changes that were made manually on the nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub discard_edits: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub without_trial: bool,
    #[serde(flatten)]
    pub rolling: RollingOptions,
}

impl UpgradeOptions {
    /// Returns true if the operator has given releases of etcd.
    fn upgrades_etcd(&self) -> bool {
        !self.etcd_programs.is_empty() || !self.etcd_images.is_empty()
    }

    fn etcd_options(&self) -> EtcdUpgradeOptions {
        EtcdUpgradeOptions {
            programs: self.etcd_programs.clone(),
            images: self.etcd_images.clone(),
            ready_timeout: self.rolling.ready_timeout,
            ..EtcdUpgradeOptions::default()
        }
    }
}

#[derive(Default)]
pub(crate) struct UpgradeFindings {
    notes: Vec<String>,
    /// Updates kubeadm's objects if they are older than the control plane.
    catch_up: PlanPart,
    /// One trial start for each version that the control plane gets.
    trials: PlanPart,
    etcd: Option<EtcdUpgradeFindings>,
    kubespray: Arc<KubesprayUpgrade>,
    /// One entry for each version on the upgrade path. Empty if only `catch_up` is left to do.
    rolls: Vec<(Arc<KubernetesChange>, Arc<RollingContext>)>,
    to: ReleaseVersion,
    /// True if the upgrade needs a backup first, and that can't rebuild the upgraded control plane.
    outdates_backups: bool,
    /// The number of nodes as text, such as "3 nodes".
    nodes: String,
}

impl UpgradeFindings {
    /// Returns true if kubespray upgrades etcd members, and no node is left to upgrade.
    fn has_only_members(&self) -> bool {
        let mut rolls = self.rolls.iter();
        !self.kubespray.members.is_empty()
            && rolls.all(|(change, _)| change.targets().next().is_none())
    }
}

impl UpgradeOptions {
    fn describe_impacts(&self, facts: &UpgradeFindings) -> Vec<String> {
        let rolls = facts.rolls.iter();
        let waves: Vec<_> = rolls.flat_map(|(change, _)| change.list_waves()).collect();
        let has_control_plane = waves.iter().flatten().any(|node| node.is_control_plane);
        let restarted = if has_control_plane {
            "the control plane and the kubelet of each node"
        } else {
            "the kubelet of each node"
        };

        let mut notes = vec![
            PlanImpact::Restart.describe(restarted),
            self.rolling.estimate_time(waves.len()),
        ];
        if !facts.rolls.iter().any(|(change, _)| change.keeps_pods) {
            notes.extend(kopsrun_steps::rolling::describe_drains(&waves));
        }
        notes
    }
}

impl Operation for UpgradeOptions {
    type Facts = UpgradeFindings;

    const DRAINS_NODES: bool = true;

    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        true
    }

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(self.rolling.hosts.clone())
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        let nodes = groups::control_planes_and_workers(&cx.site);
        let mut hosts = self.rolling.hosts.clone();
        hosts.retain(|host| nodes.contains(host));
        // All etcd members are upgraded, also those on hosts that are not selected.
        if self.upgrades_etcd() {
            let members = groups::etcd_hosts(&cx.site);
            hosts.retain(|host| !members.contains(host));
            hosts.extend(members);
        }
        change_settings::wait_for_reverts(cx, &hosts).await?;

        // An unreachable API explains more than a failure of the lock would.
        cx.kube().await?;
        lock_cluster(cx).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, self, state)
    }

    fn plan(&self, cx: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let Some((goal, last)) = facts.rolls.last() else {
            let title = format!("Upgrade kubeadm-config and the add-ons to v{}", facts.to);
            return Ok(OperationPlan::new(title, facts.catch_up.clone()));
        };

        // All versions are staged first, so that missing software is found before any change.
        let rolls = facts.rolls.iter();
        let mut stages: Vec<_> = rolls
            .filter_map(|(change, roll)| change.stage_step(roll))
            .collect();
        let mut trials = facts.trials.clone();
        if facts
            .rolls
            .iter()
            .all(|(change, _)| change.is_trial_independent())
            && let (Some(stage), Some(trial)) = (stages.first_mut(), trials.steps.first_mut())
        {
            run_side_by_side(stage, trial);
        }
        let mut part = PlanPart::new(facts.notes.clone(), stages).followed_by(trials);

        if let Some(etcd) = &facts.etcd {
            let gate = etcd.disturbs().then(|| steps::gate::step(last));
            part = part.ends_with(gate).followed_by(etcd.plan_part());
        }

        let members = facts.kubespray.plan_member_steps(cx, &last.options);
        part = part.followed_by(PlanPart::from_steps(members));
        part = part.followed_by(facts.catch_up.clone());
        if facts.has_only_members() {
            let title = facts.kubespray.members.title();
            return Ok(OperationPlan::new(title, part.with_time(2)));
        }

        for (change, roll) in &facts.rolls {
            part = part.followed_by(PlanPart::from_steps(change.steps(roll)));
        }
        let backup = facts.outdates_backups.then(|| closing_backup::step(cx));
        let part = part.followed_by(PlanPart::from_steps(backup));
        let part = part.with_notes(self.describe_impacts(facts));
        Ok(OperationPlan::new(goal.title(&facts.nodes), part))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let done = if facts.rolls.is_empty() {
            format!("kubeadm has applied v{} again", facts.to)
        } else if facts.has_only_members() {
            facts.kubespray.members.describe_result()
        } else {
            format!("v{} runs on {}, all healthy", facts.to, facts.nodes)
        };
        Ok(ended.into_report(cx, OperationReport::done(done), rolling::UNDONE))
    }
}
