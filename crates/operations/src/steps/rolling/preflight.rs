//! Whether the cluster bears it that a node goes out of service now: looked at before each, because the last one may have gone
//! badly, and others change things too.

use super::{RollingContext, RollingTarget, budget_nodes};
use crate::engine::StepFailure;
use crate::engine::groups;
use crate::facts::concurrent_maintenance;
use crate::facts::machine::read_machine;
use crate::facts::workloads::workload_name;
use crate::facts::{control_plane, node};
use crate::steps::drain::takes_pods;
use crate::steps::{maintenance_cordon, outcome, readiness};
use jiff::Timestamp;
use kopsrun_cluster::kube::{Node, taints};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the cluster may take to get well after the last node.
const SETTLE: Duration = Duration::from_secs(120);
/// A scheduler exits when it loses its Lease, and is started again.
const RESTART: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

impl RollingContext {
    pub(super) async fn can_take_down(&self, wave: &[RollingTarget]) -> Result<(), StepFailure> {
        let mut is_begun = true;
        for target in wave {
            is_begun &= self.is_held(&target.name).await?;
        }
        self.can_go_on(wave, is_begun).await
    }

    /// The pods of the last nodes are back, and those of these nodes can come back too. Nothing holds up a node that an earlier run has
    /// begun: pods may wait for it, and the change may repair the scheduler.
    pub(super) async fn check_workloads(&self, wave: &[RollingTarget]) -> Result<(), StepFailure> {
        let (settings, mut evicted) = (&self.options.drain, Vec::new());
        for target in wave.iter().filter(|target| target.is_node) {
            if self.is_held(&target.name).await? {
                return Ok(());
            }
            evicted.extend(settings.survey(&self.kube, &target.name).await?.evict);
        }
        let moving = BTreeSet::from_iter(evicted.iter().filter_map(workload_name));
        let mut moved = self.progress.moved.lock().await;
        if !settings.allow_downtime {
            let limit = self.options.ready_timeout.0;
            let (names, otherwise) = (&*moved | &moving, "no further node is drained");
            outcome::wait_for_workloads(&self.cx, &self.kube, &names, limit, otherwise).await?;
        }
        *moved = moving;
        let first = wave.first().map_or("", |target| &target.name);
        settings
            .check_before_drain(&self.kube, (first, &evicted), self.cx.wait())
            .await
    }

    /// A node that would fail the proof afterwards for an older reason, such as a dead kube-proxy, is better left in service.
    /// One that takes no pods has nothing to lose, and the change may be its repair.
    pub(super) async fn check_node_works(&self, target: &RollingTarget) -> Result<(), StepFailure> {
        let (name, host) = (&target.name, &target.host);
        if !target.is_node || self.change.is_rollback() {
            return Ok(());
        }
        let node = self.kube.node(name).await?;
        let Some(node) = node.filter(|node| takes_pods(node) && !maintenance_cordon::is_held(node))
        else {
            return Ok(());
        };
        let (any_version, wait) = (readiness::ReadinessConditions::default(), self.cx.wait());
        let look = || async {
            let unmet = readiness::unmet_condition(&self.kube, name, &any_version).await;
            Ok(unmet
                .unwrap_or_else(|error| Some(error.message))
                .map_or(Ok(()), Err))
        };
        let mut proof = wait
            .until(name, (PAUSE, SETTLE), look, StepFailure::new)
            .await;
        if proof.is_ok() && target.plane {
            let remote = self.cx.site.host(host).await?;
            let look = async || {
                Ok(control_plane::find_stopped(&read_machine(&remote).await?).map_or(Ok(()), Err))
            };
            proof = wait
                .until(name, (PAUSE, RESTART), look, |why| {
                    StepFailure::new(format!("{host}: {why}"))
                })
                .await;
        }
        if proof.is_ok()
            && self.progress.probe_worked.get() == Some(&true)
            && self.has_room(&node).await?
        {
            proof = self.probe(wait).verify_node(host, SETTLE, Some(true)).await;
        }
        proof.map_err(|why| if wait.is_cancelled() { why } else { why
        .hint(format!("{name} was not drained or changed; repair it, or exclude it: {}", groups::advise_limit(&self.cx.site, &self.options.hosts, &[host])))
        .hint(format!("if the change is its repair: kubectl cordon {name}; run this with --limit {host} --despite-others; kubectl uncordon {name}"))
        .hint("if only the test pod can't work there, set `kopsrun_probe_image: none` for that host") })
    }

    /// A kubelet that is full or under pressure rejects the test pod. The drain will cure that.
    async fn has_room(&self, node: &Node) -> Result<bool, StepFailure> {
        let allocatable = node.status.as_ref().and_then(|s| s.allocatable.as_ref());
        let most = allocatable.and_then(|all| all.get("pods")?.0.parse::<usize>().ok());
        let pods = self.kube.pods_on(node::name(node), "").await?;
        Ok(most.is_none_or(|most| pods.len() < most)
            && !taints(node)
                .iter()
                .any(|one| one.key.ends_with("-pressure")))
    }

    /// Window and gate let what `is_begun` come to its end: a node that is out may be the very reason for an alert. The wave is empty
    /// for other work than a node's.
    pub(crate) async fn can_go_on(
        &self,
        wave: &[RollingTarget],
        is_begun: bool,
    ) -> Result<(), StepFailure> {
        if let Some(window) = &self.options.window
            && !is_begun
            && !window.is_open(Timestamp::now()).map_err(StepFailure::new)?
        {
            return Err(StepFailure::new("the maintenance window is closed")
                .hint("run the same command in the next window to continue"));
        }
        let look = async || {
            if let Some((url, query)) = &self.options.gate
                && !is_begun
                && let Err(why) = kopsrun_health::prometheus::gate(url, query).await
            {
                return Ok(Err(why));
            }
            Ok(match self.exceeded_limit(wave).await {
                Ok(None) => Ok(()),
                Ok(Some(why)) => Err(why),
                Err(error) => Err(error.message),
            })
        };
        let late = |why| StepFailure::new(why).hint("check the cluster: kopsrun status");
        self.cx
            .wait()
            .until(
                "the cluster to allow the next step",
                (PAUSE, SETTLE),
                look,
                late,
            )
            .await
    }

    /// What would be too much; none: nothing.
    async fn exceeded_limit(&self, wave: &[RollingTarget]) -> Result<Option<String>, StepFailure> {
        // kured may have begun since the plan was made.
        let others = concurrent_maintenance::find_maintenance(&self.kube, &[]).await?;
        concurrent_maintenance::refuse(&others, self.options.despite_others)?;
        if let Some(server) = wave
            .iter()
            .find(|target| target.plane || groups::is_member(&self.cx.site, &target.host))
        {
            let why = self.reconfigure(server).find_obstacle().await?;
            if why.is_some() || server.plane || !server.is_node {
                return Ok(why);
            }
        }
        let all = self.kube.nodes().await?;
        let members = budget_nodes(
            &self.cx.site,
            &all,
            &groups::control_plane_hosts(&self.cx.site),
            wave,
        );
        if self.options.budget.wave(&members).len() == wave.len() {
            return Ok(None);
        }
        let out = members.iter().filter(|member| !member.serves);
        let out: Vec<&str> = out.map(|member| member.name.as_str()).collect();
        Ok(Some(format!(
            "the limit of unavailable nodes is reached; already unavailable: {}",
            out.join(", ")
        )))
    }
}
