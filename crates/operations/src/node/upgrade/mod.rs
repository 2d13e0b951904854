//! Kubernetes to another version, node by node, while what runs on it goes on.
//!
//! The order is that of the strictest tools: software to all machines first, control planes one at a time and the one with
//! etcd's leader last, one worker to see how it goes, then the others as budgets allow. Each is looked at until it is fit for
//! work before the next one goes out of service, and the first failure ends it.

mod collect_facts;
mod plan;
mod preflight;
mod provisioner;
mod removed_apis;
mod steps;
mod upgrade_context;
mod version_skew;

pub use plan::{ObservedNode, UpgradeFacts, UpgradePlan, plan};
pub(crate) use version_skew::is_supported_skew;

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::hooks::HookFiles;
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::node::disruption_budget::DisruptionLimit;
use crate::node::drain;
use crate::node::provisioner::NodeProvisioner;
use crate::node::{self, readiness};
use crate::{checks::concurrent_maintenance, checks::recent_backup};
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::{RecordedRun, RunEnd};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use upgrade_context::UpgradeContext;

/// The verb, as runs record it.
pub const COMMAND: &str = "upgrade";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradeOptions {
    /// `1.21.0`, with or without a `v`.
    pub to: String,
    /// Hosts of the inventory that are meant.
    pub hosts: Vec<String>,
    /// To programs that the nodes had before.
    pub back: bool,
    pub drain: drain::DrainSettings,
    pub budget: DisruptionLimit,
    pub hooks: HookFiles,
    /// How old a proven backup may be; none: there needn't be one.
    pub backup_age: Option<Duration>,
    /// How long a node is watched at work before the next one.
    pub soak: Duration,
    /// Between nodes.
    pub pause: Duration,
    /// How long a node may take until it is fit for work.
    pub ready_timeout: readiness::ReadyTimeout,
    pub confirm_each: bool,
    pub despite_others: bool,
    pub plan_only: bool,
    pub yes: bool,
}

/// Upgrade, or go on with a run that was interrupted: both look at the live cluster and do what is missing.
pub async fn run(
    site: &ClusterSite,
    options: &UpgradeOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let kube = node::open(site).await?;
    let work = locked(site, options, run, stop, &kube);
    driver::with_cluster_lock(site, run, options.plan_only, work).await
}

async fn locked(
    site: &ClusterSite,
    options: &UpgradeOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
    kube: &KubeClient,
) -> Result<OperationReport, OperationStop> {
    let to = EtcdVersion::parse(&options.to)
        .ok_or_else(|| StepFailure::new(format!("'{}' is no version like v1.34.2", options.to)))?;
    let facts = collect_facts::facts(site, kube, to, options).await?;
    let plan = plan(&facts, to, options)?;
    let count = plan.waves.iter().map(Vec::len).sum::<usize>();
    if count == 0 {
        let text = "all nodes that are meant run it; nothing was changed";
        return Err(OperationStop::Nothing(text, RunEnd::Done, 0));
    }
    concurrent_maintenance::refuse(&facts.others_at_work, options.despite_others)?;
    let targets = collect_facts::targets(site, kube, &facts).await?;
    let mut notes = plan.notes;
    notes.extend(collect_facts::pods(kube, &targets, &options.drain).await?);
    let planes = facts.nodes.iter().filter(|node| node.plane);
    let planes: Vec<(String, String)> = planes
        .map(|node| (node.name.clone(), node.host.clone()))
        .collect();
    let by_kubespray =
        |t: &upgrade_context::UpgradeTarget| matches!(t.provisioner, NodeProvisioner::Kubespray(_));
    if targets.iter().any(|t| t.plane && by_kubespray(t)) {
        notes.push("kubespray upgrades etcd too, to the version of its checkout".to_owned());
    }
    if targets.iter().any(|target| target.plane) {
        notes.extend(collect_facts::removed(site, &planes, to).await);
        // The way back is taken when something is broken already.
        if let Some(limit) = options.backup_age.filter(|_| !options.back) {
            let set = recent_backup::require_recent_backup(site, limit).await?;
            notes.push(format!("the backup {set} is fresh and proven"));
        }
    }
    let version = format!("v{to}");
    let work = Arc::new(UpgradeContext::new(
        (site, run, kube),
        options,
        version.clone(),
        targets,
        planes,
        stop,
    ));
    work.check_files()?;
    let part = PlanPart::new(notes, steps::steps(&work, &plan.waves));
    let nodes = match count {
        1 => "1 node".to_owned(),
        count => format!("{count} nodes"),
    };
    let title = match options.back {
        true => format!("Go back with {nodes} to {version}"),
        false => format!("Upgrade {nodes} to {version}"),
    };
    let undone = "nodes that were done stay so, the others are as they were";
    let manner = RunManner {
        plan_only: options.plan_only,
        yes: options.yes,
    };
    let ended = driver::plan_confirm_run(site, run, title, part, manner, stop).await?;
    let done = format!("{version} runs on {nodes}, fit for work");
    Ok(driver::report(run, ended, (done, Vec::new()), undone))
}
