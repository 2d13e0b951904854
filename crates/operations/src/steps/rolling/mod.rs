//! A change of all nodes, a few at a time, while what runs on them goes on: for `upgrade`, `patch` and changed settings.
//! Each node is drained, and then takes the course of [`Reconfigure`].

mod preflight;
mod sliding_window;
pub(crate) mod steps;
mod survey_pods;

pub(crate) use survey_pods::{AT_ONCE, survey_pods};

use crate::engine::cluster_site::ClusterSite;
use crate::engine::fan_out::try_join_hosts;
use crate::engine::hooks::HookFiles;
use crate::engine::{RunContext, StepFailure, WaitControl, groups};
use crate::facts::node::disruption_budget::{BudgetNode, BudgetShare, DisruptionLimit};
use crate::facts::{node, package_manager};
use crate::steps::probe_pod::PodProbe;
use crate::steps::reconfigure::Reconfigure;
use crate::steps::{drain, maintenance_cordon, readiness};
use crate::wording::format_duration;
use futures::future::LocalBoxFuture;
use kopsrun_cluster::kube::{KubeClient, Node};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_health::window::WeeklyHours;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// What the person asked for, whatever the change is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RollingOptions {
    /// Hosts of the inventory that are meant.
    pub hosts: Vec<String>,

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
    /// Hours in which a node may be begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<WeeklyHours>,
    /// URL of a Prometheus, and a query: no node is begun while it has a result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gate: Option<(String, String)>,
    pub confirm_each: bool,
    pub despite_others: bool,
}

/// What the estimate assumes for a node: a drain with the default grace period, a restart, and the proofs.
const MINUTES_PER_NODE: u64 = 3;

impl RollingOptions {
    /// The nodes of each step. Waves of several workers become one step, in which a node begins as soon as the budget has room.
    /// A pause and a question need a moment without a running node, so with them the waves stay apart.
    pub(crate) fn join_waves(
        &self,
        waves: impl IntoIterator<Item = Vec<RollingTarget>>,
    ) -> Vec<Vec<RollingTarget>> {
        let may_join = self.pause.is_zero() && !self.confirm_each;
        let mut steps: Vec<Vec<RollingTarget>> = Vec::new();
        for wave in waves {
            let are_workers = wave.iter().all(|target| !target.plane);
            match steps.last_mut() {
                Some(last) if may_join && are_workers && last.len() > 1 => last.extend(wave),
                _ => steps.push(wave),
            }
        }
        steps
    }

    /// A note for a plan with so many waves, counted before they are joined. None for a single wave.
    pub(crate) fn estimate_time(&self, waves: usize) -> Option<String> {
        let each = (MINUTES_PER_NODE * 60) as f64 + self.soak.as_secs_f64();
        let pauses = waves.checked_sub(1).filter(|pauses| *pauses > 0)?;
        let seconds = each * waves as f64 + self.pause.as_secs_f64() * pauses as f64;
        Some(format!(
            "estimated time: {} for {waves} waves, if a node takes {MINUTES_PER_NODE} minutes",
            format_duration(seconds)
        ))
    }
}

/// A machine that is worked on.
#[derive(Clone)]
pub(crate) struct RollingTarget {
    /// In Kubernetes, and in the inventory.
    pub(crate) name: String,
    pub(crate) host: String,
    /// False for a host that only runs etcd, and for a node whose pods stay where they are.
    pub(crate) is_node: bool,
    pub(crate) plane: bool,
    /// What has to be true of it afterwards.
    pub(crate) ready: readiness::ReadinessConditions,
}

pub(crate) fn names(targets: &[RollingTarget]) -> Vec<&str> {
    targets.iter().map(|target| target.name.as_str()).collect()
}

pub(crate) type ChangeResult<'a, T> = LocalBoxFuture<'a, Result<T, StepFailure>>;

/// What is done to the machines. Each call may be repeated.
pub(crate) trait NodeChange: Send + Sync {
    /// Brings what is needed to all machines. Changes nothing that runs.
    fn stage<'a>(&'a self, rollout: &'a RollingContext) -> ChangeResult<'a, ()>;

    fn is_applied<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, bool>;

    /// On a node that is drained.
    fn apply<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()>;

    /// The hosts on which it needs the package manager.
    fn list_package_hosts(&self) -> Vec<&str> {
        Vec::new()
    }

    /// The machine goes out of service, or is back.
    fn note_service(
        &self,
        _rollout: &RollingContext,
        _host: &str,
        _serves: bool,
    ) -> Result<(), StepFailure> {
        Ok(())
    }

    /// The components that it restarts on a host. None: anything there may stop.
    fn list_restarts(&self, _host: &str) -> Option<Vec<ComponentKind>> {
        None
    }

    /// It has failed on the host, and has left it as it was.
    fn has_rolled_back(&self, _host: &str) -> bool {
        false
    }

    /// It is meant for nodes that don't work.
    fn is_rollback(&self) -> bool {
        false
    }

    /// A hint for hosts on which it failed.
    fn rollback_hint(&self, _hosts: &[&str]) -> Option<String> {
        None
    }
}

pub(crate) struct RollingContext {
    pub(crate) command: &'static str,
    /// Ends the ids of its steps, where a plan has several changes.
    pub(crate) step_suffix: String,
    pub(crate) cx: RunContext,
    pub(crate) kube: KubeClient,
    pub(crate) options: RollingOptions,
    pub(crate) change: Arc<dyn NodeChange>,
    /// Shared by all changes of one run.
    pub(crate) progress: Arc<RolloutProgress>,
}

#[derive(Default)]
pub(crate) struct RolloutProgress {
    /// Whether a test pod worked before the first node was begun; empty until then.
    probe_worked: OnceLock<bool>,
    /// By node: the workloads that had pods there, until they were seen to be back.
    moved: tokio::sync::Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// The names of the workers that were changed and proven, and not begun again.
    finished: tokio::sync::Mutex<BTreeSet<String>>,
}

impl RollingContext {
    /// Before a download and before a drain: a node that waits for apt afterwards is out of service for nothing.
    async fn wait_for_package_managers(
        &self,
        is_meant: impl Fn(&str) -> bool,
    ) -> Result<(), StepFailure> {
        let mut hosts = self.change.list_package_hosts();
        hosts.retain(|host| is_meant(host));
        let each = hosts.into_iter().map(async |host| {
            package_manager::wait_until_free(&self.cx.site.host(host).await?, self.cx.wait()).await
        });
        try_join_hosts(Vec::from_iter(each)).await.map(drop)
    }

    fn probe<'a>(&'a self, wait: WaitControl<'a>) -> PodProbe<'a> {
        PodProbe {
            site: &self.cx.site,
            kube: &self.kube,
            wait,
        }
    }

    /// A test pod works on the host's node, if it did on others before.
    pub(crate) async fn verify_pods(&self, host: &str, limit: Duration) -> Result<(), StepFailure> {
        let worked = self.progress.probe_worked.get().copied();
        let probe = self.probe(self.cx.wait().uninterruptible());
        probe.verify_node(host, limit, worked).await
    }

    /// What was begun is brought to its end, also when the operator stops the run.
    fn reconfigure<'a>(&'a self, target: &'a RollingTarget) -> Reconfigure<'a> {
        let is_member = groups::is_member(&self.cx.site, &target.host);
        let restarts = [
            is_member.then_some(ComponentKind::Etcd),
            target.plane.then_some(ComponentKind::ApiServer),
        ];
        Reconfigure {
            restarts: (self.change.list_restarts(&target.host))
                .unwrap_or_else(|| restarts.into_iter().flatten().collect()),
            limit: self.options.ready_timeout.0,
            wait: self.cx.wait().uninterruptible(),
            ..Reconfigure::new(&self.cx, &target.host)
        }
    }

    async fn is_half_done(&self, name: &str) -> Result<bool, StepFailure> {
        let node = self.kube.node(name).await?;
        Ok(maintenance_cordon::has_half_done_node(
            &self.cx.site,
            node.as_slice(),
        ))
    }

    async fn is_held(&self, name: &str) -> Result<bool, StepFailure> {
        Ok(self
            .kube
            .node(name)
            .await?
            .is_some_and(|node| maintenance_cordon::is_held(&node)))
    }
}

/// What is true when a rolling change was undone.
pub(crate) const UNDONE: &str = "completed nodes keep the change, the others are unchanged";

/// The nodes that the budget counts: all but those of the hosts `servers`.
pub(crate) fn budget_nodes(
    site: &ClusterSite,
    nodes: &[Node],
    servers: &[String],
    waiting: &[&str],
) -> Vec<BudgetNode> {
    let servers = servers
        .iter()
        .filter_map(|host| node::find(site, nodes, host));
    let servers = Vec::from_iter(servers.map(node::name));
    let waiting = BTreeSet::from_iter(waiting.iter().copied());
    nodes
        .iter()
        .filter(|node| !servers.contains(&node::name(node)))
        .map(|node| BudgetNode {
            name: node::name(node).to_owned(),
            zone: node::zone(node),
            serves: drain::takes_pods(node),
            waits: waiting.contains(node::name(node)),
        })
        .collect()
}

/// One alone, to see how it goes, unless that `is_tried`; then as many as the budget lets.
pub(crate) fn worker_waves(
    mut workers: Vec<BudgetNode>,
    budget: DisruptionLimit,
    is_tried: bool,
) -> Result<Vec<Vec<String>>, StepFailure> {
    let one = DisruptionLimit {
        total: BudgetShare::Nodes(1),
        ..budget
    };
    // None when others are out of service: whether the budget bears them is judged below.
    let first = one.wave(&workers).into_iter().next().filter(|_| !is_tried);
    for worker in workers
        .iter_mut()
        .filter(|worker| Some(&worker.name) == first.as_ref())
    {
        (worker.serves, worker.waits) = (true, false);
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
    use crate::test_cluster::TestCluster;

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
            let waves =
                waves.map(|wave| wave.split(' ').map(|host| cluster.target(host)).collect());
            Vec::from_iter(options.join_waves(waves).iter().map(Vec::len))
        };
        let mut options = RollingOptions::default();
        assert_eq!(sizes(&options), [1, 1, 5, 1]);
        options.confirm_each = true;
        assert_eq!(sizes(&options), [1, 1, 2, 2, 1, 1]);
        (options.confirm_each, options.pause) = (false, Duration::from_secs(1));
        assert_eq!(sizes(&options), [1, 1, 2, 2, 1, 1]);
    }

    #[test]
    fn the_estimate_counts_soak_times_and_pauses() {
        let options = RollingOptions {
            soak: Duration::from_secs(60),
            pause: Duration::from_secs(600),
            ..RollingOptions::default()
        };
        let note = options.estimate_time(11).expect("a note");
        assert!(note.contains(": 2 h 24 min for 11 waves"), "{note}");
        assert_eq!(options.estimate_time(1), None);
    }
}
