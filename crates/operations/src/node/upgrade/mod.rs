//! Kubernetes to another version, node by node, while what runs on it goes on.
//!
//! The order is that of the strictest tools: software to all machines first, control planes one at a time and the one with
//! etcd's leader last, one worker to see how it goes, then the others as budgets allow. Each is looked at until it is fit for
//! work before the next one goes out of service, and the first failure ends it.

mod collect_facts;
mod host_rules;
mod kubernetes_change;
mod plan;
mod provisioner;
mod removed_apis;
mod version_skew;

pub use plan::{ObservedNode, UpgradeFacts, UpgradePlan, plan};
pub(crate) use version_skew::is_supported_skew;

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::node::provisioner::NodeProvisioner;
use crate::node::rolling::{self, RollingContext, RollingOptions};
use crate::node::{self};
use crate::{checks::concurrent_maintenance, checks::recent_backup};
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::{RecordedRun, RunEnd};
use serde::{Deserialize, Serialize};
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
    /// To programs that the nodes had before.
    pub back: bool,
    #[serde(flatten)]
    pub rolling: RollingOptions,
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
    let to = EtcdVersion::parse(&options.to)
        .ok_or_else(|| StepFailure::new(format!("'{}' is no version like v1.34.2", options.to)))?;
    let facts = collect_facts::facts(site, kube, to, options).await?;
    let plan = plan(&facts, to, options)?;
    let count = plan.waves.iter().map(Vec::len).sum::<usize>();
    if count == 0 {
        let text = "all nodes that are meant run it; nothing was changed";
        return Err(OperationStop::Nothing(text, RunEnd::Done, 0));
    }
    concurrent_maintenance::refuse(&facts.others_at_work, options.rolling.despite_others)?;
    let targets = collect_facts::targets(site, kube, &facts, to).await?;
    let mut notes = plan.notes;
    if !options.back {
        notes.extend(host_rules::check(site, kube, &targets, to).await?);
    }
    let nodes: Vec<_> = targets.iter().map(|target| &target.node).collect();
    notes.extend(rolling::survey_pods(kube, &nodes, &options.rolling.drain).await?);
    let planes = facts.nodes.iter().filter(|node| node.plane);
    let planes: Vec<(String, String)> = planes
        .map(|node| (node.name.clone(), node.host.clone()))
        .collect();
    let by_kubespray = |t: &kubernetes_change::UpgradeTarget| {
        matches!(t.provisioner, NodeProvisioner::Kubespray(_))
    };
    if targets.iter().any(|t| t.node.plane && by_kubespray(t)) {
        notes.push("kubespray upgrades etcd too, to the version of its checkout".to_owned());
    }
    if targets.iter().any(|target| target.node.plane) {
        notes.extend(collect_facts::removed_api_usage(site, &planes, to).await);
        // The way back is taken when something is broken already.
        if let Some(limit) = options.rolling.backup_age.filter(|_| !options.back) {
            let set = recent_backup::require_recent_backup(site, limit).await?;
            notes.push(format!("the backup {set} is fresh and proven"));
        }
    }
    let change = Arc::new(kubernetes_change::KubernetesChange {
        version: format!("v{to}"),
        back: options.back,
        targets,
    });
    let work = Arc::new(RollingContext {
        command: COMMAND,
        site: site.clone(),
        run: Arc::clone(run),
        kube: kube.clone(),
        options: options.rolling.clone(),
        change: Arc::clone(&change) as _,
        probe_worked: Default::default(),
        stop: stop.clone(),
    });
    let part = PlanPart::new(notes, change.steps(&work, &plan.waves)?);
    let nodes = rolling::count_nodes(count);
    work.roll_out(
        change.title(&nodes),
        part,
        format!("v{to} runs on {nodes}, fit for work"),
    )
    .await
}
