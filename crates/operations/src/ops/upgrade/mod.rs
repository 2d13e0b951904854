//! Kubernetes to another version, node by node, while what runs on it goes on.
//!
//! The order is that of the strictest tools: software to all machines first, control planes one at a time and the one with
//! etcd's leader last, one worker to see how it goes, then the others as budgets allow. Each is looked at until it is fit for
//! work before the next one goes out of service, and the first failure ends it. Over several minor versions, that is done for each.

mod add_ons;
mod collect_facts;
mod follow_step;
mod hand_edits;
mod inspect_machines;
mod kubernetes_change;
mod package_sources;
mod plan;
mod programs;
mod provisioner;
mod removed_apis;
mod route;
mod version_skew;
#[cfg(test)]
mod whole_plan_tests;

pub(crate) use hand_edits::EDITS_IN_THE_WAY;
pub use plan::{ObservedNode, UpgradeFacts, UpgradePlan, VersionPlan, plan};
pub(crate) use version_skew::is_supported_skew;

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::certs::rotation;
use crate::facts::node;
use crate::facts::{concurrent_maintenance, recent_backup};
use crate::ops::upgrade_etcd as etcd_upgrade;
use crate::ops::upgrade_etcd::{EtcdUpgradeFindings, EtcdUpgradeOptions};
use crate::steps::provisioner::NodeProvisioner;
use crate::steps::rolling::{self, RollingContext, RollingOptions, steps};
use crate::steps::{lock_cluster, trial};
use crate::tools::backup::trial_start::TrialChange;
use crate::wording::count_of;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::KubeClient;
use kubernetes_change::{KubernetesChange, UpgradeTarget};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// The verb, as runs record it.
pub const COMMAND: &str = "upgrade";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradeOptions {
    /// `1.21.0`, or `1.21` for its newest patch release, with or without a `v`.
    pub to: String,
    /// A release of each minor version on the way.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub via: Vec<String>,
    /// Releases of etcd, as `etcd upgrade` takes them: etcd goes to the newest, before Kubernetes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub etcd_programs: Vec<PathBuf>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub etcd_images: Vec<String>,
    /// To programs that the nodes had before.
    pub back: bool,
    /// kubeadm may undo what was changed by hand on the nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub discard_edits: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub without_trial: bool,
    #[serde(flatten)]
    pub rolling: RollingOptions,
}

impl UpgradeOptions {
    fn etcd_options(&self) -> EtcdUpgradeOptions {
        EtcdUpgradeOptions {
            programs: self.etcd_programs.clone(),
            images: self.etcd_images.clone(),
            ready_timeout: self.rolling.ready_timeout,
            ..EtcdUpgradeOptions::default()
        }
    }
}

pub(crate) struct UpgradeFindings {
    notes: Vec<String>,
    /// One for each version that the control plane gets.
    trials: PlanPart,
    etcd: Option<EtcdUpgradeFindings>,
    /// One for each version on the way, and at least one.
    rolls: Vec<(Arc<KubernetesChange>, Arc<RollingContext>)>,
    to: ReleaseVersion,
    /// "3 nodes"
    nodes: String,
}

impl Operation for UpgradeOptions {
    type Facts = UpgradeFindings;

    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        true
    }

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(self.rolling.hosts.clone())
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let kube = &node::open(&cx.site).await?;
        lock_cluster(cx).await?;
        let mut facts = collect_facts::facts(&cx.site, kube, self).await?;
        let mut options =
            Box::pin(package_sources::complete_versions(&cx.site, &facts, self)).await?;
        let to = route::parse_version(&options.to)?;
        // An earlier run may have come beyond etcd. The node that it has left half-way may have a member that is down.
        let reached = facts.etcd.filter(|_| facts.is_begun);
        let etcd = etcd_upgrade::observe_newest(cx, &self.etcd_options(), reached).await?;
        facts.etcd = etcd.as_ref().map(|etcd| etcd.goal).or(facts.etcd);
        let plan = plan(&facts, to, &options)?;
        if plan.nodes().is_empty() {
            if let Some(etcd) = etcd.filter(EtcdUpgradeFindings::disturbs) {
                let why = StepFailure::new(format!(
                    "all selected nodes already run v{to}; only etcd needs an upgrade"
                ));
                let hint = format!(
                    "pass the same releases as --programs or --image to: kopsrun etcd upgrade --to {}",
                    etcd.goal
                );
                return Err(why.hint(hint).into());
            }
            let text = "all selected nodes already run this version; nothing was changed";
            return Err(OperationReport::done(text).into());
        }
        rotation::refuse_under_way(&cx.site).await?;
        concurrent_maintenance::refuse(&facts.others_at_work, self.rolling.despite_others)?;
        let drained: Vec<&str> = plan.nodes().iter().map(|node| node.name.as_str()).collect();
        options.rolling.drain = self
            .rolling
            .drain
            .ask_about_losses(cx, kube, &drained)
            .await?;
        let targets = collect_facts::targets(&cx.site, kube, &plan, &self.rolling.hosts).await?;
        let keeps_chain =
            inspect_machines::needs_cross_certificate(&cx.site, kube, &targets).await?;
        let progress = Arc::default();
        let roll = |one: &VersionPlan| {
            let change = Arc::new(
                KubernetesChange::new(one, &targets, self.back).keep_certificates(keeps_chain),
            );
            let rollout = Arc::new(RollingContext {
                command: COMMAND,
                step_suffix: if one.version == to {
                    String::new()
                } else {
                    format!("-{}", change.version)
                },
                cx: cx.clone(),
                kube: kube.clone(),
                options: options.rolling.clone(),
                change: Arc::clone(&change) as _,
                progress: Arc::clone(&progress),
            });
            (change, rollout)
        };
        let rolls: Vec<_> = plan.versions.iter().map(roll).collect();
        let Some((goal, _)) = rolls.last() else {
            return Err(StepFailure::new("the plan has no version").into());
        };
        let (mut notes, mut trials) = (plan.notes.clone(), PlanPart::default());
        notes.extend(keeps_chain.then(|| inspect_machines::CHAIN_NOTE.to_owned()));
        if !self.back {
            let nodes = kube.nodes().await.map_err(StepFailure::from)?;
            let mut kept = add_ons::KeptAddOns::default();
            if targets
                .values()
                .any(|one| one.node.plane && one.provisioner == NodeProvisioner::Kubeadm)
            {
                kept = add_ons::check(kube, plan.versions[0].version, self.discard_edits).await?;
            }
            notes.extend(kept.notes);
            for (change, rollout) in &rolls {
                programs::check(&cx.site, &nodes, change, change.version == goal.version)?;
                notes.extend(change.find_bundles(rollout, &nodes).await?);
                notes.extend(Box::pin(change.find_packages(&cx.site, &kept.skipped_phases)).await?);
            }
            let route: Vec<_> = plan.versions.iter().map(|one| one.version).collect();
            notes.extend(inspect_machines::check(&cx.site, kube, &nodes, &targets, &route).await?);
            let outlook = hand_edits::check(&cx.site, kube, &targets, self.discard_edits).await?;
            notes.extend(outlook.notes.iter().cloned());
            // Nothing holds up a node that an earlier run has left half-way.
            if !self.without_trial && !facts.is_begun {
                trials = plan_trials(cx, &plan, &facts, &outlook).await;
            }
        }
        notes.extend(check_cluster(cx, kube, &options, &targets, to).await?);
        for (change, rollout) in &rolls {
            change.check_step_files(rollout)?;
        }
        Ok(UpgradeFindings {
            notes,
            trials,
            etcd,
            rolls,
            to,
            nodes: count_of(targets.len(), "node"),
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let (goal, last) = &facts.rolls[facts.rolls.len() - 1];
        // Whatever can't be had is found before the first change.
        let mut part = PlanPart::from_notes(facts.notes.clone());
        for (change, roll) in &facts.rolls {
            part = part.ends_with(change.stage_step(roll));
        }
        part = part.followed_by(facts.trials.clone());
        if let Some(etcd) = &facts.etcd {
            let gate = etcd.disturbs().then(|| steps::gate::step(last));
            part = part.ends_with(gate).followed_by(etcd.plan_part()?);
        }
        for (change, roll) in &facts.rolls {
            part = part.followed_by(PlanPart::from_steps(change.steps(roll)));
        }
        Ok(OperationPlan::new(goal.title(&facts.nodes), part))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let done = format!("v{} runs on {}, all healthy", facts.to, facts.nodes);
        Ok(ended.into_report(cx, OperationReport::done(done), rolling::UNDONE))
    }
}

/// A version that an API server of the cluster runs already needs none.
async fn plan_trials(
    cx: &RunContext,
    plan: &UpgradePlan,
    facts: &UpgradeFacts,
    outlook: &hand_edits::KubeadmOutlook,
) -> PlanPart {
    let mut part = PlanPart::default();
    for one in &plan.versions {
        let planes = one.waves.iter().flatten().filter(|node| node.plane);
        let hosts = Vec::from_iter(planes.map(|node| node.host.clone()));
        if hosts.is_empty()
            || facts
                .nodes
                .iter()
                .any(|node| node.server >= Some(one.version))
        {
            continue;
        }
        let change = |host: &str| TrialChange {
            version: Some(one.version),
            manifests: outlook.manifests.get(host).cloned().unwrap_or_default(),
            files: Vec::new(),
        };
        let version = format!("v{}", one.version);
        part = part.followed_by(
            trial::plan_trial(cx, &hosts, (&format!("trial-{version}"), &version), change).await,
        );
    }
    part
}

/// Pods, removed APIs and the backup: notes for the plan, or a refusal.
async fn check_cluster(
    cx: &RunContext,
    kube: &KubeClient,
    options: &UpgradeOptions,
    targets: &BTreeMap<String, UpgradeTarget>,
    to: ReleaseVersion,
) -> Result<Vec<String>, StepFailure> {
    let site = &cx.site;
    let nodes: Vec<_> = targets.values().map(|target| &target.node).collect();
    let mut notes = rolling::survey_pods(cx, kube, &nodes, &options.rolling.drain).await?;
    let by_kubespray = |t: &UpgradeTarget| matches!(t.provisioner, NodeProvisioner::Kubespray(_));
    if targets.values().any(|t| t.node.plane && by_kubespray(t)) {
        if !options.etcd_programs.is_empty() || !options.etcd_images.is_empty() {
            return Err(StepFailure::new(
                "kubespray upgrades etcd itself and could downgrade it again",
            )
            .hint("run the command without --etcd-programs and --etcd-image"));
        }
        notes.push("kubespray also upgrades etcd, to the version set in its checkout".to_owned());
    }
    if nodes.iter().any(|node| node.plane) {
        notes.extend(collect_facts::removed_api_usage(site, to).await);
        // The way back is taken when something is broken already.
        if let Some(limit) = options.rolling.backup_age.filter(|_| !options.back) {
            let set = recent_backup::require_recent_backup(site, limit).await?;
            notes.push(format!("the backup {set} is recent and verified"));
        }
    }
    Ok(notes)
}
