//! Changes all nodes, a few at a time, while the workloads keep running. It is used by `upgrade`,
//! `patch` and changes of settings. Each node is drained and then goes through [`Reconfigure`].

#[cfg(any(test, feature = "test-support"))]
pub mod findings_for_tests;
mod node_hooks;
mod preflight;
mod sliding_window;
pub mod steps;
mod survey_pods;

pub use survey_pods::survey_pods;

use crate::probe_pod::PodProbe;
use crate::reconfigure::Reconfigure;
use crate::{data_gate, drain, maintenance_cordon, readiness};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use kopsrun_cluster::kube::Node;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node::disruption_budget::{BudgetNode, BudgetShare, DisruptionLimit};
use kopsrun_facts::{node, package_manager};
use kopsrun_health::window::WeeklyHours;
use kopsrun_state::{PlanOutcome, PlanResult, PlanStop, collect_all};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::hint::OperatorHint;
use kopsrun_step_engine::hooks::HookFiles;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext, WaitControl, groups};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Options that all rolling changes share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RollingOptions {
    /// The selected hosts of the inventory.
    pub hosts: Vec<String>,

    pub drain: drain::DrainSettings,
    pub budget: DisruptionLimit,
    pub hooks: HookFiles,
    /// The maximum age of the latest verified backup, or `None` if no backup is required.
    pub backup_age: Option<Duration>,
    /// The time that a changed node is back in service before its health is checked again.
    pub soak: Duration,
    /// The pause between nodes.
    pub pause: Duration,
    /// The maximum time that a node may take to become healthy.
    pub ready_timeout: readiness::ReadyTimeout,
    /// The maintenance window: the hours in which work on a node may start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<WeeklyHours>,
    pub confirm_each: bool,
    pub despite_others: bool,
}

/// The estimated time for one node: a drain with the default grace period, a restart, and checks.
const MINUTES_PER_NODE: u64 = 3;

impl RollingOptions {
    /// Waits until Prometheus allows the next change.
    ///
    /// # Errors
    /// It doesn't, or the maintenance window is closed before or after the wait.
    pub async fn wait_for_gate(&self, wait: WaitControl<'_>) -> Result<(), OperationError> {
        self.require_open_window()?;
        data_gate::wait_for_prometheus(self.drain.gate.as_ref(), wait).await?;
        self.require_open_window()
    }

    fn require_open_window(&self) -> Result<(), OperationError> {
        if let Some(window) = &self.window
            && !window
                .is_open(Timestamp::now())
                .map_err(OperationError::new)?
        {
            return Err(OperationError::new("the maintenance window is closed")
                .hint("run the same command in the next window to continue"));
        }
        Ok(())
    }

    /// Returns the result of `check` for each of the hosts. If it refuses some, the refusal ends with
    /// the `--limit` that leaves them out.
    pub fn check_hosts<'a, T>(
        &self,
        site: &ClusterSite,
        hosts: &[&'a str],
        check: impl Fn(&'a str) -> PlanResult<T>,
    ) -> PlanResult<Vec<T>> {
        let mut refused = Vec::new();
        let results = collect_all(hosts.iter().map(|&host| {
            let result = check(host);
            if matches!(result, Err(PlanStop::Refused(_))) {
                refused.push(host);
            }
            result
        }));

        results.attempt()?.map_err(|why| {
            let limit = groups::advise_limit(
                "repair the host, or exclude it",
                site,
                &self.hosts,
                &refused,
            );
            why.hint(limit).into()
        })
    }

    /// Returns the nodes of each step. Waves of several workers are joined into one step, in which
    /// a node starts as soon as the budget allows. With a pause or a confirmation the waves stay
    /// apart, because both need a moment in which no node is being changed.
    pub fn join_waves(
        &self,
        waves: impl IntoIterator<Item = Vec<RollingTarget>>,
    ) -> Vec<Vec<RollingTarget>> {
        let may_join = self.pause.is_zero() && !self.confirm_each;
        let mut steps: Vec<Vec<RollingTarget>> = Vec::new();
        for wave in waves {
            let are_workers = wave.iter().all(|target| !target.is_control_plane);
            match steps.last_mut() {
                Some(last) if may_join && are_workers && last.len() > 1 => last.extend(wave),
                _ => steps.push(wave),
            }
        }
        steps
    }

    /// Returns the note about the duration. `waves` is their number before [`Self::join_waves`].
    pub fn estimate_time(&self, waves: usize) -> String {
        let per_wave = Duration::from_mins(MINUTES_PER_NODE) + self.soak;
        let pauses = self.pause.as_secs() as usize * waves.saturating_sub(1);
        let minutes = (per_wave.as_secs() as usize * waves + pauses + 30) / 60;
        format!(
            "{}, if a node takes {MINUTES_PER_NODE} minutes",
            PlanImpact::estimate_time(minutes)
        )
    }
}

/// Returns the note that names the drained nodes of `waves`, or `None` if no node is drained.
pub fn describe_drains(waves: &[Vec<RollingTarget>]) -> Option<String> {
    let mut seen = BTreeSet::new();
    let targets = waves.iter().flatten().filter(|target| target.is_node);
    let mut names: Vec<&str> = targets.map(|target| target.name.as_str()).collect();
    names.retain(|name| seen.insert(*name));

    let pace = match (names.len(), waves.iter().map(Vec::len).max()?) {
        (0, _) => return None,
        (1, _) => String::new(),
        (_, 1) => " (one at a time)".to_owned(),
        (_, largest) => format!(" (up to {largest} at a time)"),
    };
    Some(PlanImpact::Drain.describe(format!("{}{pace}", list_some(names))))
}

/// A machine that a rolling change is applied to.
#[derive(Clone)]
pub struct RollingTarget {
    /// The node's name in Kubernetes.
    pub name: String,
    /// The host's name in the inventory.
    pub host: String,
    /// False for a host that only runs etcd, and for a node whose pods stay where they are.
    pub is_node: bool,
    pub is_control_plane: bool,
    /// The conditions that the node must meet after the change.
    pub ready: readiness::ReadinessConditions,
}

pub fn names(targets: &[RollingTarget]) -> Vec<&str> {
    targets.iter().map(|target| target.name.as_str()).collect()
}

pub type ChangeResult<'a, T> = LocalBoxFuture<'a, Result<T, OperationError>>;

/// Says whether a machine does its work, or is taken out of service for a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NodeAvailability {
    InService,
    OutOfService,
}

/// The change that is applied to the machines. Each method may be called more than once.
pub trait NodeChange: Send + Sync {
    /// Stages what all machines need before the first one is changed. Changes nothing that is
    /// running.
    fn stage_cluster<'a>(&'a self, _rollout: &'a RollingContext) -> ChangeResult<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Puts what their own change needs on these machines. Changes nothing that is running.
    fn stage_hosts<'a>(
        &'a self,
        _rollout: &'a RollingContext,
        _hosts: &'a [String],
    ) -> ChangeResult<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn is_applied<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, bool>;

    /// Applies the change to a node that is already drained.
    fn apply<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()>;

    /// Ends the change of a node that is healthy again, before it returns to service.
    fn finish<'a>(
        &'a self,
        _rollout: &'a RollingContext,
        _target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Begins the change of a cluster's only node, while its pods still run. The result says whether
    /// they must end before [`Self::apply`]. Returns `None` if they must end before any change.
    fn begin_beside_pods<'a>(
        &'a self,
        _rollout: &'a RollingContext,
        _target: &'a RollingTarget,
    ) -> Option<ChangeResult<'a, bool>> {
        None
    }

    /// Returns true if it is known beforehand that no pod has to end.
    fn keeps_pods(&self) -> bool {
        false
    }

    /// Returns true if this failure of the change comes before anything that runs is touched.
    fn is_refusal(&self, _target: &RollingTarget, _failure: &OperationError) -> bool {
        false
    }

    /// Returns false if the node stays in service, so that no hook must run.
    fn runs_hooks(&self) -> bool {
        true
    }

    /// Lists the hosts on which the change needs the package manager.
    fn list_package_hosts(&self) -> Vec<&str> {
        Vec::new()
    }

    /// Records that the machine goes out of service, or is back in service.
    fn note_service(
        &self,
        _rollout: &RollingContext,
        _host: &str,
        _availability: NodeAvailability,
    ) -> Result<(), OperationError> {
        Ok(())
    }

    /// Lists the components that the change restarts on a host, or `None` if anything may stop.
    fn list_restarts(&self, _host: &str) -> Option<Vec<ComponentKind>> {
        None
    }

    /// Returns true if the change failed on the host and was rolled back there.
    fn has_rolled_back(&self, _host: &str) -> bool {
        false
    }

    /// Returns true if the change is a rollback, which is meant for nodes that don't work.
    fn is_rollback(&self) -> bool {
        false
    }

    /// Returns a hint for the hosts on which the change failed.
    fn rollback_hint(&self, _hosts: &[&str]) -> Option<OperatorHint> {
        None
    }
}

pub struct RollingContext {
    pub command: &'static str,
    /// The suffix of the step ids. It tells the changes apart if a plan has several.
    pub step_suffix: String,
    pub cx: RunContext,
    pub options: RollingOptions,
    pub change: Arc<dyn NodeChange>,
    /// Shared by all changes of one run.
    pub progress: Arc<RolloutProgress>,
}

#[derive(Default)]
pub struct RolloutProgress {
    /// True if a test pod worked before the first node was started. Unset until then.
    probe_worked: OnceLock<bool>,
    /// For each drained node, the workloads that had pods on it and were not yet seen to recover.
    moved: tokio::sync::Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// The names of the workers that were changed and verified, and not started again since.
    finished: tokio::sync::Mutex<BTreeSet<String>>,
    staging: steps::stage::LateStaging,
    /// The nodes that will be drained and are not tainted yet, by the step suffix of their change.
    untainted: std::sync::Mutex<BTreeMap<String, Vec<String>>>,
    surge_turns: drain::SurgeTurns,
}

impl RollingContext {
    /// Waits until the package managers are free. This runs before a download and before a drain,
    /// so that no node is out of service only to wait for apt.
    async fn wait_for_package_managers(
        &self,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<(), OperationError> {
        let mut hosts = self.change.list_package_hosts();
        hosts.retain(|host| is_selected(host));
        let waits = hosts.into_iter().map(async |host| {
            package_manager::wait_until_free(&self.cx.site.host(host).await?, self.cx.wait()).await
        });
        try_join_hosts(waits.collect::<Vec<_>>()).await.map(drop)
    }

    async fn probe<'a>(&'a self, wait: WaitControl<'a>) -> Result<PodProbe<'a>, OperationError> {
        Ok(PodProbe {
            cx: &self.cx,
            kube: self.cx.kube().await?,
            wait,
        })
    }

    /// Verifies that a test pod works on the host's node, if one worked on other nodes before.
    pub(crate) async fn verify_pods(
        &self,
        host: &str,
        limit: Duration,
    ) -> Result<(), OperationError> {
        let worked = self.progress.probe_worked.get().copied();
        let probe = self.probe(self.cx.wait().uninterruptible()).await?;
        probe.verify_node(host, limit, worked).await
    }

    /// Prepares the restart of the target's components. Once started, it finishes even if the
    /// operator stops the run.
    fn reconfigure<'a>(&'a self, target: &'a RollingTarget) -> Reconfigure<'a> {
        let is_member = groups::is_member(&self.cx.site, &target.host);
        let restarts = [
            is_member.then_some(ComponentKind::Etcd),
            target.is_control_plane.then_some(ComponentKind::ApiServer),
        ];
        Reconfigure {
            restarts: self
                .change
                .list_restarts(&target.host)
                .unwrap_or_else(|| restarts.into_iter().flatten().collect()),
            limit: self.options.ready_timeout.0,
            wait: self.cx.wait().uninterruptible(),
            ..Reconfigure::new(&self.cx, &target.host)
        }
    }

    async fn is_half_done(&self, name: &str) -> Result<bool, OperationError> {
        let node = self.cx.kube().await?.node(name).await?;
        Ok(maintenance_cordon::has_half_done_node(
            &self.cx.site,
            node.as_slice(),
        ))
    }

    async fn is_held(&self, name: &str) -> Result<bool, OperationError> {
        let node = self.cx.kube().await?.node(name).await?;
        Ok(node.is_some_and(|node| maintenance_cordon::is_held(&node)))
    }
}

/// The message that describes the cluster after a rolling change was undone.
pub const UNDONE: &str = "completed nodes keep the change, the others are unchanged";

/// Returns the nodes that the budget counts: all except those of the hosts in `servers`.
pub fn budget_nodes(
    site: &ClusterSite,
    nodes: &[Node],
    servers: &[String],
    waiting: &[&str],
) -> Vec<BudgetNode> {
    let servers = servers
        .iter()
        .filter_map(|host| node::find(site, nodes, host));
    let servers: Vec<_> = servers.map(node::name).collect();
    let waiting: BTreeSet<_> = waiting.iter().copied().collect();

    nodes
        .iter()
        .filter(|node| !servers.contains(&node::name(node)))
        .map(|node| BudgetNode {
            name: node::name(node).to_owned(),
            zone: node::zone(node),
            serves: node::takes_pods(node),
            waits: waiting.contains(node::name(node)),
        })
        .collect()
}

/// Splits the waiting workers into waves. The first is a single canary node, unless the change
/// `is_tried` on a worker already. The other waves are as large as the budget allows.
pub fn worker_waves(
    mut workers: Vec<BudgetNode>,
    budget: DisruptionLimit,
    is_tried: bool,
) -> Result<Vec<Vec<String>>, OperationError> {
    let single_node = DisruptionLimit {
        total: BudgetShare::Nodes(1),
        ..budget
    };
    let first = if is_tried {
        None
    } else {
        // This is `None` if other nodes are out of service. `waves` checks the budget for them.
        single_node.wave(&workers).into_iter().next()
    };

    for worker in workers
        .iter_mut()
        .filter(|worker| Some(&worker.name) == first.as_ref())
    {
        worker.serves = true;
        worker.waits = false;
    }

    Ok(first
        .into_iter()
        .map(|name| vec![name])
        .chain(budget.waves(workers)?)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rolling::findings_for_tests::make_target;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn canary_and_control_plane_keep_their_own_steps() {
        let cluster = TestCluster::new();
        let sizes = |options: &RollingOptions| {
            let waves = [
                "node1",
                "node4",
                "node5 node6",
                "node7 node8",
                "node9",
                "node2",
            ];
            let waves = waves.map(|wave| {
                wave.split(' ')
                    .map(|host| make_target(&cluster, host))
                    .collect()
            });
            options
                .join_waves(waves)
                .iter()
                .map(Vec::len)
                .collect::<Vec<_>>()
        };

        let mut options = RollingOptions::default();
        assert_eq!(sizes(&options), [1, 1, 5, 1]);
        options.confirm_each = true;
        assert_eq!(sizes(&options), [1, 1, 2, 2, 1, 1]);
        options.confirm_each = false;
        options.pause = Duration::from_secs(1);
        assert_eq!(sizes(&options), [1, 1, 2, 2, 1, 1]);
    }

    #[test]
    fn the_estimate_counts_soak_times_and_pauses() {
        let options = RollingOptions {
            soak: Duration::from_secs(60),
            pause: Duration::from_secs(600),
            ..RollingOptions::default()
        };
        let note = options.estimate_time(11);
        assert!(note.starts_with("TIME: about 2 h 24 min"), "{note}");
    }
}
