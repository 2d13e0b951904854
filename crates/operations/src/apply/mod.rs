//! `kopsrun apply`: the inventory is the desired state.
//!
//! `collect_facts` describes the cluster, `compare` finds the differences, and `plan` puts them in a
//! safe order, all without I/O. Each step of the plan is an existing operation in a run of its own
//! (`ops::child_run`), which takes the locks and checks its preconditions again.

mod action;
mod carry_out;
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

use crate::{Operation, configure};
use carry_out::{ApplyContext, Reconciliation};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::addresses;
use kopsrun_facts::node;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_journal::{EventSink, FileLock, LockHolder};
use kopsrun_state::{ClusterState, PlanResult, StateReader};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, OperationPlan, RunContext, StepsEnd, locks};
use kopsrun_steps::change_settings;
use kopsrun_steps::create::{self, ClusterPresence};
use kopsrun_steps::rolling::RollingOptions;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = "apply";
/// The exit code of a plan that has found differences.
pub const DRIFT_CODE: u8 = 2;
/// Certificates that expire within this number of days are renewed.
pub const RENEW_WITHIN: i64 = 30;

/// Options of `apply`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ApplyOptions {
    /// The maximum number of hosts to remove, or `None` to remove no host.
    pub prune: Option<usize>,
    /// The hosts to remove that are confirmed to be powered off.
    pub fenced: Vec<String>,
    /// Give up the volumes whose data is on the hosts to remove.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub abandon_volumes: bool,
    pub no_create: bool,
    /// Apply only to the hosts in `rolling`. Otherwise the run covers all hosts that the inventory
    /// has now, also when it is resumed.
    pub is_limited: bool,
    /// Renew certificates that expire within this number of days.
    pub renew_within: i64,
    /// One release for each minor version between the cluster's version and `kube_version`.
    pub via: Vec<String>,
    /// Overwrite manual changes on the nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub discard_edits: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub without_trial: bool,
    #[serde(flatten)]
    pub rolling: RollingOptions,
}

impl ApplyOptions {
    fn selects(&self, host: &str) -> bool {
        !self.is_limited || self.rolling.hosts.iter().any(|selected| selected == host)
    }

    /// Connects to all selected hosts at once, so that one prompt covers all unknown host keys.
    /// Errors are ignored: the code that needs a host later reports why it is unreachable.
    pub(super) async fn connect_hosts(&self, site: &ClusterSite) {
        let hosts = ClusterSpec::read(site)
            .map(|spec| spec.hosts())
            .unwrap_or_default();
        let selected = hosts.iter().filter(|host| self.selects(host));
        let connections: Vec<_> = selected.map(|host| site.host_unless_silent(host)).collect();
        futures::future::join_all(connections).await;
    }

    /// Records the inventory's settings in the cluster, so that a later run can remove those that
    /// are deleted from the inventory. A failure is only a warning, because the next run tries
    /// again.
    async fn record_or_warn(&self, cx: &RunContext) {
        let record = async {
            let kube = node::open(&cx.site).await?;
            node_marks::record(&cx.site, &kube, self).await?;
            if self.is_limited {
                return Ok(());
            }
            configure::config_maps::record_inventory(&cx.site, &kube).await
        };
        if let Err(why) = record.await {
            cx.warn(
                None,
                format!("what was applied can't be noted in kube-system: {why}"),
            );
        }
    }
}

/// Returns the differences between the cluster and the inventory. Changes nothing and records no
/// run.
pub async fn find_drift(site: &ClusterSite) -> Result<ClusterDrift, OperationError> {
    let spec = ClusterSpec::read(site)?;
    let mut reader = StateReader::without_run(site);
    if !reader.decide(|state| has_cluster(site, state)).await? {
        return Ok(ClusterDrift::without_cluster(spec.hosts()));
    }

    addresses::observe(site, None).await;
    let options = ApplyOptions {
        renew_within: RENEW_WITHIN,
        ..ApplyOptions::default()
    };
    let facts = reader
        .decide(|state| collect_facts::describe_cluster(site, &spec, &options, None, state))
        .await?;
    Ok(compare::compare(&facts))
}

/// Returns true if the machines hold a complete cluster, running or down.
fn has_cluster(site: &ClusterSite, state: &ClusterState) -> PlanResult<bool> {
    let presence = create::find_cluster(site, state)?;
    Ok(matches!(presence, ClusterPresence::Exists { .. }))
}

pub(crate) enum ApplyFindings {
    Create(ClusterCreation),
    Reconcile(Arc<Reconciliation>),
}

pub(crate) struct ClusterCreation {
    machines: create::CreationFindings,
    /// The number of nodes as text, such as "3 nodes".
    nodes: String,
    version: ReleaseVersion,
}

impl Operation for ApplyOptions {
    type Facts = ApplyFindings;

    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        COMMAND
    }

    /// Keeps a second `apply` from starting between two steps. The operations take the cluster's
    /// locks themselves.
    fn lock_controller(&self, cx: &RunContext) -> Result<Vec<FileLock>, OperationStop> {
        if cx.mode.plan_only {
            return Ok(Vec::new());
        }
        let name = format!("{COMMAND}-{}", cx.site.cluster);
        let lock = FileLock::take(&cx.site.locks, &name, &LockHolder::from_run(cx.run.meta()));
        Ok(vec![lock.map_err(locks::describe_lock_error)?])
    }

    /// Takes no cluster lock: a new cluster has no etcd, and child runs take it themselves.
    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        if cx.mode.plan_only {
            return Ok(());
        }

        let mut hosts = ClusterSpec::read(&cx.site)?.hosts();
        let mut reader = StateReader::new(cx);
        if reader.decide(|state| has_cluster(&cx.site, state)).await? {
            hosts.retain(|host| self.selects(host));
            Ok(change_settings::wait_for_reverts(cx, &hosts).await?)
        } else {
            // A creation has no child runs, so this run holds the locks on the controller.
            cx.hold_controller_locks().await
        }
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let spec = ClusterSpec::read(&cx.site)?;
        if !has_cluster(&cx.site, state)? {
            return Ok(ApplyFindings::Create(
                self.decide_creation(cx, &spec, state)?,
            ));
        }

        let context = ApplyContext {
            cx: cx.clone(),
            spec,
            options: self.clone(),
        };
        let reconciliation = context.compare_cluster(state)?;
        Ok(ApplyFindings::Reconcile(Arc::new(reconciliation)))
    }

    async fn preview_children(
        &self,
        _: &RunContext,
        mut facts: Self::Facts,
    ) -> Result<Self::Facts, OperationStop> {
        if let ApplyFindings::Reconcile(reconciliation) = &mut facts {
            Arc::make_mut(reconciliation).preview_actions().await?;
        }
        Ok(facts)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        Ok(match facts {
            ApplyFindings::Create(ClusterCreation {
                machines,
                nodes,
                version,
            }) => OperationPlan::new(
                format!("Create a cluster of {nodes} with Kubernetes v{version}"),
                machines
                    .plan_part(create::SeedSteps::default())?
                    .with_time(10),
            ),
            ApplyFindings::Reconcile(reconciliation) => reconciliation.build_plan(),
        })
    }

    fn report_plan(&self) -> OperationReport {
        report_drift("the cluster differs from the inventory; nothing was changed")
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let ClusterCreation { nodes, version, .. } = match facts {
            ApplyFindings::Reconcile(reconciliation) => {
                return Ok(reconciliation.report(ended).await);
            }
            ApplyFindings::Create(creation) => creation,
        };

        if ended.is_done() {
            self.record_or_warn(cx).await;
        }
        let done = OperationReport::done(format!("the cluster runs v{version} on {nodes}"))
            .hint(suggest_command(
                "get access to it",
                "kopsrun access kubeconfig --output-file FILE",
            ))
            .hint(suggest_command(
                "take the first backup",
                "kopsrun backup create",
            ));
        Ok(ended.into_report(cx, done, "the cluster is not complete"))
    }
}

fn report_drift(message: &str) -> OperationReport {
    OperationReport {
        exit_code: DRIFT_CODE,
        ..OperationReport::done(message)
    }
}

impl ApplyOptions {
    fn decide_creation(
        &self,
        cx: &RunContext,
        spec: &ClusterSpec,
        state: &ClusterState,
    ) -> PlanResult<ClusterCreation> {
        let refusal = |why| {
            OperationError::new(format!("the hosts have no complete cluster, and {why}"))
                .hint(suggest_command("to create a new cluster", "kopsrun apply"))
                .hint(suggest_command(
                    "to bring a lost cluster back from a backup set instead",
                    "kopsrun rebuild SET",
                ))
        };
        if self.no_create {
            return Err(refusal("--no-create is given").into());
        }
        if self.is_limited {
            return Err(refusal("a cluster can't be created with --limit").into());
        }

        Ok(ClusterCreation {
            machines: create::decide(cx, spec, None, self.rolling.ready_timeout, state)?,
            nodes: count_of(spec.hosts().len(), "node"),
            version: spec.require_version()?,
        })
    }
}
