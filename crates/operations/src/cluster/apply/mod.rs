//! `kopsrun apply`: the inventory is the desired state.
//!
//! `collect_facts` reads the cluster, `compare` finds the differences and `plan` puts them in the safe order; both are pure. Each step of
//! the plan is an existing operation in a run of its own (`child_run`), which takes the locks and checks its preconditions again.

mod action;
mod carry_out;
mod child_run;
mod collect_facts;
mod compare;
mod declared_settings;
mod facts;
mod leaving_hosts;
mod node_marks;
mod plan;
mod show_plan;
#[cfg(test)]
mod tests;

pub use compare::{ClusterDrift, DifferenceKind, HostDifference};

use super::create::{self, ClusterPresence};
use super::spec::ClusterSpec;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, RunManner};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop};
use crate::node::{self, rolling::RollingOptions};
use crate::wording::count_of;
use carry_out::ApplyContext;
use kopsrun_journal::{FileLock, LockHolder, RecordedRun, RunEnd};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "apply";
/// The exit code of a plan that has found differences.
pub const DRIFT_CODE: u8 = 2;
/// Certificates that expire within so many days are renewed.
pub const RENEW_WITHIN: i64 = 30;

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ApplyOptions {
    /// How many hosts may be removed; none: no host is.
    pub prune: Option<usize>,
    /// Hosts to remove that are powered off.
    pub fenced: Vec<String>,
    pub no_create: bool,
    /// Only the hosts of `rolling` are meant. Otherwise all that the inventory has now, also when the run is resumed.
    pub is_limited: bool,
    /// Days.
    pub renew_within: i64,
    /// A release of each minor version on the way to `kube_version`.
    pub via: Vec<String>,
    /// As for an upgrade.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub discard_edits: bool,
    #[serde(flatten)]
    pub rolling: RollingOptions,
}

impl ApplyOptions {
    fn manner(&self) -> RunManner {
        RunManner {
            plan_only: self.rolling.plan_only,
            yes: self.rolling.yes,
        }
    }

    fn selects(&self, host: &str) -> bool {
        !self.is_limited || self.rolling.hosts.iter().any(|one| one == host)
    }
}

/// How the cluster differs from the inventory. Changes nothing, and leaves no record.
pub async fn find_drift(site: &ClusterSite) -> Result<ClusterDrift, StepFailure> {
    let spec = ClusterSpec::read(site)?;
    if let ClusterPresence::Exists { .. } = create::find_cluster(site).await? {
        let options = ApplyOptions {
            renew_within: RENEW_WITHIN,
            ..ApplyOptions::default()
        };
        let kube = node::open(site).await?;
        let facts = collect_facts::read_cluster(site, &kube, (&spec, &options), None).await?;
        return Ok(compare::compare(&facts));
    }
    Ok(ClusterDrift::without_cluster(spec.hosts()))
}

/// Bring the cluster in line, or resume a run that was interrupted: both compare and do what is missing.
pub async fn run(
    site: &ClusterSite,
    options: &ApplyOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let spec = ClusterSpec::read(site)?;
    let _lock = lock_inventory(site, options, run)?;
    let ended = match create::find_cluster(site).await? {
        ClusterPresence::Exists { .. } => {
            let context = ApplyContext {
                kube: node::open(site).await?,
                site,
                spec: &spec,
                options,
                run,
                stop,
            };
            Box::pin(context.reconcile()).await
        }
        _ => Box::pin(create_cluster(site, &spec, options, run, stop)).await,
    };
    match ended {
        // The driver has shown a plan, and there is one only where something differs.
        Err(OperationStop::Nothing(_, RunEnd::Done, 0)) => {
            let text = "the cluster differs from the inventory; nothing was changed";
            Err(OperationStop::Nothing(text, RunEnd::Done, DRIFT_CODE))
        }
        ended => ended,
    }
}

/// Keeps a second `apply` from starting between two steps. The locks of the cluster are left to the operations.
fn lock_inventory(
    site: &ClusterSite,
    options: &ApplyOptions,
    run: &RecordedRun,
) -> Result<Option<FileLock>, OperationStop> {
    if options.rolling.plan_only {
        return Ok(None);
    }
    let name = format!("{COMMAND}-{}", site.cluster);
    let lock = FileLock::take(&site.locks, &name, &LockHolder::from_run(run.meta()));
    lock.map(Some).map_err(locks::describe_lock_error)
}

async fn create_cluster(
    site: &ClusterSite,
    spec: &ClusterSpec,
    options: &ApplyOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let refusal = |why| {
        StepFailure::new(format!("the hosts have no complete cluster, and {why}"))
            .hint("to create a new cluster: kopsrun apply")
            .hint("to bring a lost cluster back from a backup set instead: kopsrun rebuild SET")
    };
    if options.no_create {
        return Err(refusal("--no-create is given").into());
    }
    if options.is_limited {
        return Err(refusal("a cluster can't be created with --limit").into());
    }
    let _lock = locks::lock_controller(site, run, options.rolling.plan_only)?;
    let part =
        create::build_steps(site, spec, None, options.rolling.ready_timeout, run, stop).await?;
    let (nodes, version) = (
        count_of(spec.hosts().len(), "node"),
        spec.require_version()?,
    );
    let title = format!("Create a cluster of {nodes} with Kubernetes v{version}");
    let ended = driver::plan_confirm_run(site, run, title, part, options.manner(), stop).await?;
    if ended.end == RunEnd::Done {
        node_marks::record_or_warn(site, options, run).await;
    }
    let next = [
        "get access to it: kopsrun access kubeconfig --to FILE",
        "take the first backup: kopsrun backup create",
    ];
    let done = (
        format!("the cluster runs v{version} on {nodes}"),
        next.map(str::to_owned).to_vec(),
    );
    Ok(driver::report(
        run,
        ended,
        done,
        "the cluster is not complete",
    ))
}
