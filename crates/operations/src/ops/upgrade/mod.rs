//! `upgrade`: changes the Kubernetes version node by node, while the workloads keep running.
//!
//! The order is that of the strictest tools. First the software is copied to all machines. Then
//! come the control-plane nodes, one at a time and the one with the etcd leader last, then one
//! worker as a canary, then the other workers as the budgets allow. Each node must be healthy
//! before the next one is taken out of service, and the first failure ends the run. An upgrade
//! across several minor versions repeats this for each of them.

mod add_ons;
mod check_requirements;
mod collect_facts;
mod follow_step;
mod hand_edits;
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
    /// One trial start for each version that the control plane gets.
    trials: PlanPart,
    etcd: Option<EtcdUpgradeFindings>,
    /// One entry for each version on the upgrade path. Never empty.
    rolls: Vec<(Arc<KubernetesChange>, Arc<RollingContext>)>,
    to: ReleaseVersion,
    /// The number of nodes as text, such as "3 nodes".
    nodes: String,
}

/// Returns the end of a run in which all selected nodes already have the version `to`.
fn end_without_nodes(to: ReleaseVersion, etcd: Option<EtcdUpgradeFindings>) -> OperationStop {
    let Some(etcd) = etcd.filter(EtcdUpgradeFindings::disturbs) else {
        let text = "all selected nodes already run this version; nothing was changed";
        return OperationReport::done(text).into();
    };

    let why = StepFailure::new(format!(
        "all selected nodes already run v{to}; only etcd needs an upgrade"
    ));
    let hint = format!(
        "pass the same releases as --programs or --image to: kopsrun etcd upgrade --to {}",
        etcd.goal
    );
    why.hint(hint).into()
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

        // An interrupted run may have upgraded etcd already. Then etcd is not checked again: the
        // node that the run left half-way may have a member that is down.
        let reached = if facts.is_begun { facts.etcd } else { None };
        let etcd = etcd_upgrade::observe_newest(cx, &self.etcd_options(), reached).await?;
        facts.etcd = etcd.as_ref().map(|etcd| etcd.goal).or(facts.etcd);
        let plan = plan(&facts, to, &options)?;

        if plan.nodes().is_empty() {
            return Err(end_without_nodes(to, etcd));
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
            check_requirements::needs_cross_certificate(&cx.site, kube, &targets).await?;

        let progress = Arc::default();
        let roll = |version_plan: &VersionPlan| {
            let change = Arc::new(
                KubernetesChange::new(version_plan, &targets, self.back)
                    .keep_certificates(keeps_chain),
            );
            let rollout = Arc::new(RollingContext {
                command: COMMAND,
                step_suffix: if version_plan.version == to {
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

        let mut notes = plan.notes.clone();
        let mut trials = PlanPart::default();
        if keeps_chain {
            notes.push(check_requirements::CHAIN_NOTE.to_owned());
        }
        if !self.back {
            let nodes = kube.nodes().await.map_err(StepFailure::from)?;
            let mut kept = add_ons::KeptAddOns::default();
            if targets
                .values()
                .any(|target| target.node.plane && target.provisioner == NodeProvisioner::Kubeadm)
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
            notes
                .extend(check_requirements::check(&cx.site, kube, &nodes, &targets, &route).await?);
            let outlook = hand_edits::check(&cx.site, kube, &targets, self.discard_edits).await?;
            notes.extend(outlook.notes.iter().cloned());

            // A trial start must not delay a node that an interrupted run left half-way.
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

        // All versions are staged first, so that missing software is found before any change.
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

/// Plans a trial start of the control plane for each version, unless an API server of the cluster
/// already runs that version or a newer one.
async fn plan_trials(
    cx: &RunContext,
    plan: &UpgradePlan,
    facts: &UpgradeFacts,
    outlook: &hand_edits::KubeadmOutlook,
) -> PlanPart {
    let mut part = PlanPart::default();
    for one in &plan.versions {
        let planes = one.waves.iter().flatten().filter(|node| node.plane);
        let hosts: Vec<_> = planes.map(|node| node.host.clone()).collect();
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
            trial::plan_trial(cx, &hosts, &format!("trial-{version}"), &version, change).await,
        );
    }
    part
}

/// Checks the pods, removed APIs and the backup. Returns notes for the plan, or a refusal.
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
        // A rollback needs no recent backup: it is used when something is already broken.
        if !options.back
            && let Some(limit) = options.rolling.backup_age
        {
            let set = recent_backup::require_recent_backup(site, limit).await?;
            notes.push(format!("the backup {set} is recent and verified"));
        }
    }
    Ok(notes)
}
