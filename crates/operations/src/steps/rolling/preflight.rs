//! Whether the cluster bears it that a node goes out of service now: looked at before each, because the last one may have gone
//! badly, and others change things too.

use super::{AT_ONCE, RollingContext, RollingTarget, budget_nodes, names};
use crate::engine::StepFailure;
use crate::engine::groups;
use crate::facts::concurrent_maintenance;
use crate::facts::machine::read_machine;
use crate::facts::node::disruption_budget::{BudgetNode, describe_exhausted};
use crate::facts::workloads::{has_finished, workload_name};
use crate::facts::{control_plane, node};
use crate::steps::drain::takes_pods;
use crate::steps::{maintenance_cordon, outcome, readiness};
use crate::wording::list_some;
use futures::future::join_all;
use futures::stream::{self, StreamExt, TryStreamExt};
use jiff::Timestamp;
use kopsrun_cluster::kube::{Node, is_ready, pod_is_ready, taints};
use kopsrun_cluster::machine::ComponentKind;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long the cluster may take to get well after the last node.
const SETTLE: Duration = Duration::from_secs(120);
/// A scheduler exits when it loses its Lease, and is started again.
const RESTART: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);
const NEXT_STEP: &str = "the cluster to allow the next step";

impl RollingContext {
    /// Those of `waiting` for which the budget has room beside `running`, all by their names. If none is running and there is no room,
    /// it is the first: [`Self::check_before_start`] waits for room, and says who has taken it.
    pub(super) async fn choose_next(
        &self,
        waiting: &[&str],
        running: &[&str],
    ) -> Result<BTreeSet<String>, StepFailure> {
        let mut next = Vec::new();
        if waiting.len() + running.len() > 1 {
            let look = async || {
                Ok(self
                    .read_budget(waiting, running)
                    .await
                    .map_err(|why| why.message))
            };
            let wait = self.cx.wait();
            let members = wait
                .until(NEXT_STEP, (PAUSE, SETTLE), look, StepFailure::new)
                .await?;
            next = self.options.budget.wave(&members);
            // Nodes that are out already cost no budget, but a cordoned one still has its pods.
            let most = self.options.budget.total.count_out_of(members.len());
            next.truncate(most.saturating_sub(running.len()));
        }
        if next.is_empty() && running.is_empty() {
            next.extend(waiting.first().map(ToString::to_string));
        }
        Ok(BTreeSet::from_iter(next))
    }

    /// A running node counts as out of service, also before its cordon and during its soak time.
    ///
    /// # Errors
    /// A finished worker is not Ready. The budget may have room, but the change may be what has broken it.
    async fn read_budget(
        &self,
        waiting: &[&str],
        running: &[&str],
    ) -> Result<Vec<BudgetNode>, StepFailure> {
        let (site, all) = (&self.cx.site, self.kube.nodes().await?);
        let finished = self.progress.finished.lock().await;
        let unready = all.iter().filter(|one| !is_ready(one)).map(node::name);
        let broken = list_some(unready.filter(|name| finished.contains(*name)));
        if !broken.is_empty() {
            return Err(StepFailure::new(format!(
                "no further node is begun, because these are NotReady since their change: {broken}"
            )));
        }
        let mut members = budget_nodes(site, &all, &groups::control_plane_hosts(site), waiting);
        for member in &mut members {
            member.serves &= !running.contains(&member.name.as_str());
        }
        Ok(members)
    }

    /// All that has to be true before these nodes begin. `running`: the names of the nodes that this run is working on.
    pub(super) async fn check_before_start(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
    ) -> Result<(), StepFailure> {
        self.can_take_down(wave, running).await?;
        let restarts = Vec::from_iter(wave.iter().map(|one| self.change.list_restarts(&one.host)));
        if self.progress.probe_worked.get().is_none() {
            let touches_pods = restarts.iter().any(|own| {
                own.as_ref()
                    .is_none_or(|own| own.contains(&ComponentKind::Kubelet))
            });
            let works = touches_pods && self.probe(self.cx.wait()).works_on_other_nodes().await;
            self.progress.probe_worked.get_or_init(|| works);
        }
        // Each comes to its end, so that it removes its test pod.
        let proofs = join_all(wave.iter().map(|target| self.check_node_works(target))).await;
        proofs.into_iter().collect::<Result<(), _>>()?;
        if restarts.contains(&None) || wave.iter().any(|target| target.is_node) {
            self.check_workloads(wave, running).await?;
        }
        let is_in_wave = |host: &str| wave.iter().any(|target| target.host == host);
        self.wait_for_package_managers(is_in_wave).await?;
        // Those checks may have taken minutes.
        self.can_take_down(wave, running).await
    }

    async fn can_take_down(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
    ) -> Result<(), StepFailure> {
        let mut is_begun = true;
        for target in wave {
            is_begun = is_begun && self.is_half_done(&target.name).await?;
        }
        self.can_go_on(wave, running, is_begun).await
    }

    /// The pods of finished nodes are back, and those of these nodes can come back too. Nothing holds up a node that an earlier run has
    /// begun: pods may wait for it, and the change may repair the scheduler.
    async fn check_workloads(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
    ) -> Result<(), StepFailure> {
        let settings = &self.options.drain;
        let each = wave
            .iter()
            .filter(|target| target.is_node)
            .map(async |target| {
                let survey = settings.survey(&self.kube, &target.name).await?;
                Ok::<_, StepFailure>((
                    &target.name,
                    self.is_half_done(&target.name).await?,
                    survey.evict,
                ))
            });
        let mut surveys = stream::iter(each).buffered(AT_ONCE);
        let (mut leaving, mut samples) = (Vec::new(), BTreeMap::new());
        while let Some((name, is_half_done, pods)) = surveys.try_next().await? {
            if is_half_done {
                return Ok(());
            }
            leaving.push((name, Vec::from_iter(pods.iter().filter_map(workload_name))));
            let ready = pods.into_iter().filter(pod_is_ready);
            samples.extend(ready.map(|pod| (workload_name(&pod), pod)));
        }
        let (mut moved, evicted) = (
            self.progress.moved.lock().await,
            Vec::from_iter(samples.into_values()),
        );
        for (name, workloads) in leaving {
            moved.entry(name.clone()).or_default().extend(workloads);
        }
        if !settings.allow_downtime {
            let due = moved
                .iter()
                .filter(|(name, _)| !running.contains(&name.as_str()));
            let due = BTreeSet::from_iter(due.flat_map(|(_, workloads)| workloads).cloned());
            let (limit, otherwise) = (self.options.ready_timeout.0, "no further node is drained");
            outcome::wait_for_workloads(&self.cx, &self.kube, &due, limit, otherwise).await?;
        }
        let unfinished = [running, &names(wave)].concat();
        moved.retain(|name, _| unfinished.contains(&name.as_str()));
        let first = wave.first().map_or("", |target| &target.name);
        settings
            .check_before_drain(&self.kube, (first, &evicted), self.cx.wait())
            .await
    }

    /// A node that would fail the proof afterwards for an older reason, such as a dead kube-proxy, is better left in service.
    /// One that takes no pods has nothing to lose, and the change may be its repair.
    async fn check_node_works(&self, target: &RollingTarget) -> Result<(), StepFailure> {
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
        let allocatable = kopsrun_cluster::kube::allocatable(node).take_for_own_node();
        let most = allocatable.and_then(|all| all.get("pods")?.0.parse::<usize>().ok());
        let pods = self
            .kube
            .pods_on(node::name(node), "")
            .await?
            .take_to_confirm();
        let running = pods.iter().filter(|pod| !has_finished(pod)).count();
        Ok(most.is_none_or(|most| running < most)
            && !taints(node)
                .iter()
                .any(|one| one.key.ends_with("-pressure")))
    }

    /// Window and gate let what `is_begun` come to its end: a node that is out may be the very reason for an alert. The wave is empty
    /// for other work than a node's.
    pub(crate) async fn can_go_on(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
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
            Ok(match self.exceeded_limit(wave, running).await {
                Ok(None) => Ok(()),
                Ok(Some(why)) => Err(why),
                Err(error) => Err(error.message),
            })
        };
        let late = |why| StepFailure::new(why).hint("check the cluster: kopsrun status");
        self.cx
            .wait()
            .until(NEXT_STEP, (PAUSE, SETTLE), look, late)
            .await
    }

    /// What would be too much; none: nothing.
    async fn exceeded_limit(
        &self,
        wave: &[RollingTarget],
        running: &[&str],
    ) -> Result<Option<String>, StepFailure> {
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
        let members = self.read_budget(&names(wave), running).await?;
        let fits = self.options.budget.wave(&members).len() == wave.len();
        Ok((!fits).then(|| describe_exhausted(&members)))
    }
}
