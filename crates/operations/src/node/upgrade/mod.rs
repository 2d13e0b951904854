//! Kubernetes to another version, node by node, while what runs on it goes on.
//!
//! The order is that of the strictest tools: software to all machines first, control planes one at a time and the one with
//! etcd's leader last, one worker to see how it goes, then the others as budgets allow. Each is looked at until it is fit for
//! work before the next one goes out of service, and the first failure ends it. Over several minor versions, that is done for each.

mod collect_facts;
mod follow_step;
mod hand_edits;
mod inspect_machines;
mod kubernetes_change;
mod machine_rules;
mod plan;
mod programs;
mod provisioner;
mod removed_apis;
mod route;
mod version_skew;

pub use plan::{ObservedNode, UpgradeFacts, UpgradePlan, VersionPlan, plan};
pub(crate) use version_skew::is_supported_skew;

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::etcd::upgrade::{self as etcd_upgrade, EtcdUpgradeOptions};
use crate::node::provisioner::NodeProvisioner;
use crate::node::rolling::{self, RollingContext, RollingOptions, steps};
use crate::node::{self};
use crate::wording::count_of;
use crate::{checks::concurrent_maintenance, checks::recent_backup};
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::{RecordedRun, RunEnd};
use kubernetes_change::{KubernetesChange, UpgradeTarget};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "upgrade";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradeOptions {
    /// `1.21.0`, with or without a `v`.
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

/// Upgrade, or go on with a run that was interrupted: both look at the live cluster and do what is missing.
pub async fn run(
    site: &ClusterSite,
    options: &UpgradeOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let _lock = locks::lock_controller(site, run, options.rolling.plan_only)?;
    let kube = node::open(site).await?;
    let work = run_locked(site, options, run, stop, &kube);
    driver::with_cluster_lock(site, run, options.rolling.plan_only, work).await
}

async fn run_locked(
    site: &ClusterSite,
    options: &UpgradeOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
    kube: &KubeClient,
) -> Result<OperationReport, OperationStop> {
    let to = route::parse_version(&options.to)?;
    let mut facts = collect_facts::facts(site, kube, options).await?;
    // An earlier run may have come beyond etcd. The node that it has left half-way may have a member that is down.
    let reached = facts.etcd.filter(|_| facts.is_begun);
    let etcd =
        etcd_upgrade::plan_to_newest(site, &options.etcd_options(), reached, run, stop).await?;
    facts.etcd = etcd.as_ref().map(|etcd| etcd.goal).or(facts.etcd);
    let plan = plan(&facts, to, options)?;
    if plan.nodes().is_empty() {
        if let Some(etcd) = etcd.filter(|etcd| etcd.disturbs) {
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
        return Err(OperationStop::Nothing(text, RunEnd::Done, 0));
    }
    concurrent_maintenance::refuse(&facts.others_at_work, options.rolling.despite_others)?;
    let targets = collect_facts::targets(site, kube, &plan).await?;
    let probe_worked = Arc::default();
    let roll = |one: &VersionPlan| {
        let change = Arc::new(KubernetesChange::new(one, &targets, options.back));
        let work = Arc::new(RollingContext {
            command: COMMAND,
            step_suffix: match one.version == to {
                true => String::new(),
                false => format!("-{}", change.version),
            },
            site: site.clone(),
            run: Arc::clone(run),
            kube: kube.clone(),
            options: options.rolling.clone(),
            change: Arc::clone(&change) as _,
            probe_worked: Arc::clone(&probe_worked),
            stop: stop.clone(),
        });
        (change, work)
    };
    let rolls: Vec<_> = plan.versions.iter().map(roll).collect();
    let Some((goal, last)) = rolls.last() else {
        return Err(StepFailure::new("the plan has no version").into());
    };
    let mut notes = plan.notes.clone();
    if !options.back {
        let nodes = kube.nodes().await.map_err(StepFailure::from)?;
        for (change, work) in &rolls {
            programs::check(site, &nodes, change, change.version == goal.version)?;
            notes.extend(change.find_bundles(work).await?);
        }
        let route: Vec<_> = plan.versions.iter().map(|one| one.version).collect();
        notes.extend(inspect_machines::check(site, kube, &nodes, &targets, &route).await?);
        notes.extend(hand_edits::check(site, kube, &targets, options.discard_edits).await?);
    }
    notes.extend(check_cluster(site, kube, options, &targets, to).await?);

    // Whatever can't be had is found before the first change.
    let mut part = PlanPart::new(notes, Vec::new());
    for (change, work) in &rolls {
        part = part.ends_with(change.stage_step(work)?);
    }
    if let Some(etcd) = etcd {
        let gate = etcd.disturbs.then(|| steps::gate::step(last));
        part = part.ends_with(gate).followed_by(etcd.part);
    }
    for (change, work) in &rolls {
        part = part.followed_by(PlanPart::new(Vec::new(), change.steps(work)?));
    }
    let nodes = count_of(targets.len(), "node");
    let done = format!("v{to} runs on {nodes}, all healthy");
    last.roll_out(goal.title(&nodes), part, done).await
}

/// Pods, removed APIs and the backup: notes for the plan, or a refusal.
async fn check_cluster(
    site: &ClusterSite,
    kube: &KubeClient,
    options: &UpgradeOptions,
    targets: &BTreeMap<String, UpgradeTarget>,
    to: EtcdVersion,
) -> Result<Vec<String>, StepFailure> {
    let nodes: Vec<_> = targets.values().map(|target| &target.node).collect();
    let mut notes = rolling::survey_pods(kube, &nodes, &options.rolling.drain).await?;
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
