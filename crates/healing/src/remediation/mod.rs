//! Performs remediation on a node. Another daemon may have begun any action and stopped at any
//! point, so each action checks the current state first.

mod replace_machine;

use super::clouds::CloudProvider;
use super::policy::{
    ActionResult, AppliedChanges, FleetState, HealingAction, NodeIncident, describe_closed_window,
    describe_pause,
};
use super::settings::{
    HealDrainSettings, HealSettings, HealingRule, RemedyKind, RemedyStep, StepKind,
    WhenDrainBlocked,
};
use super::state_store::{CORDON_PREFIX, HealingStateStore};
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{Node, NodeCordon, NodeTaint, cordoned_by, is_ready, system_info};
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_facts::controllers;
use kopsrun_facts::etcd::host_members;
use kopsrun_facts::etcd::status;
use kopsrun_facts::fence::describe_machine;
use kopsrun_facts::node::parse_labels as written;
use kopsrun_journal::NullSink;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables::KOPSRUN_IGNORED_COPIES;
use kopsrun_step_engine::{OperationError, WaitControl};
use kopsrun_steps::data_gate;
use kopsrun_steps::taints::retaint;
use kopsrun_steps::{drain, members};
use replace_machine::retry_until_stored;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// A function that runs a kopsrun subcommand in a child process, with the connection settings of
/// this process. Its error is the reason for the failure.
pub type SpawnCommand = dyn Fn(Vec<String>) -> BoxFuture<'static, Result<(), String>> + Send + Sync;

const PAUSE: Duration = Duration::from_secs(2);
/// The longest pause between two requests to a cloud.
const MAX_CLOUD_PAUSE: Duration = Duration::from_secs(15);
/// Time limit for a machine to go down after the reboot command.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(90);
/// The base time limit of every action.
const BASE_ACTION_LIMIT: Duration = Duration::from_mins(6);
/// The additional time for playbooks, kopsrun operations and replacements.
const EXTRA_PROCESS_LIMIT: SignedDuration = SignedDuration::from_hours(3);
/// The annotation that the node service checker sets on a node that it has drained.
pub(crate) const COMPAT: &str = "node-svc-checker-drain-state";

pub struct Remediator {
    pub site: ClusterSite,
    pub settings: Arc<HealSettings>,
    pub healing_store: HealingStateStore,
    pub clouds: BTreeMap<String, Arc<dyn CloudProvider>>,
    pub launch: Arc<SpawnCommand>,
    /// The last report of unhealthy nodes to the clouds.
    pub reported: Arc<Mutex<Option<BTreeMap<String, String>>>>,
}

/// The node on which an action is performed.
pub struct RemediationTarget<'a> {
    /// The name of the Node.
    pub name: &'a str,
    /// The name of the host in the inventory, or `None` if the node has no host there.
    pub host: Option<&'a str>,
    pub rule: &'a HealingRule,
    pub record: &'a NodeIncident,
}

impl Remediator {
    pub async fn remediate(
        &self,
        sick_node: &RemediationTarget<'_>,
        act: HealingAction,
    ) -> ActionResult {
        let done = async {
            match act {
                HealingAction::Isolate => self.isolate(sick_node).await,
                HealingAction::Undo => {
                    let undone = self.undo(sick_node.name, &sick_node.record.ours).await;
                    undone.map(|()| ActionResult::Done)
                }
                HealingAction::Step(step) => match sick_node.rule.steps.get(step) {
                    Some(step) => self.step(sick_node, step).await,
                    None => Err(OperationError::new("the rule no longer has this step")),
                },
            }
        };

        let limit = limit(sick_node.rule, act);
        match timeout(limit, done).await {
            Ok(done) => {
                done.unwrap_or_else(|why| ActionResult::Failed(self.describe_failure(&why)))
            }
            Err(_) => ActionResult::Failed(format!("timed out after {} s", limit.as_secs())),
        }
    }

    /// Undoes healing's changes on a node that matches no rule any more.
    pub async fn return_to_service(&self, name: &str, ours: &AppliedChanges) -> ActionResult {
        match self.undo(name, ours).await {
            Ok(()) => ActionResult::Done,
            Err(why) => ActionResult::Failed(self.describe_failure(&why)),
        }
    }

    /// Returns the failure as one line, in which each command has the daemon's own options.
    fn describe_failure(&self, why: &OperationError) -> String {
        why.complete_hints(&self.site.hint_completer).to_line()
    }

    /// Checks for a pause, a closed maintenance window or an uncordon that came after the guards,
    /// and for data that need the node.
    /// Call it right before a point of no return. Returns `None` if the action may continue.
    async fn find_objection(
        &self,
        sick_node: &RemediationTarget<'_>,
        kind: StepKind,
    ) -> Option<ActionResult> {
        if let Some(paused) = self.find_pause(sick_node).await {
            return Some(paused);
        }

        let record = sick_node.record;
        let closed = describe_closed_window(&self.settings, kind, Timestamp::now());
        if !record.asked
            && let Some(why) = closed
        {
            return Some(ActionResult::Deferred(why));
        }

        // A drain asks once, at its start: its own evictions take copies away.
        if kind != StepKind::Isolate
            && let Some(objection) = self.find_needed_copy(sick_node, kind).await
        {
            return Some(objection);
        }

        let node = match self.healing_store.kube.node(sick_node.name).await {
            Ok(node) => node?,
            Err(error) => return Some(ActionResult::Deferred(error.to_string())),
        };
        let is_new = node
            .metadata
            .creation_timestamp
            .as_ref()
            .is_some_and(|created| created.0 > record.since);
        (record.ours.cordon && !is_new && cordoned_by(&node).is_none())
            .then_some(ActionResult::Vetoed)
    }

    /// Returns `DataNeedNode` if the action would destroy a last copy of an application's data, or would
    /// stop the only copy from which the missing ones can be rebuilt.
    async fn find_needed_copy(
        &self,
        sick_node: &RemediationTarget<'_>,
        kind: StepKind,
    ) -> Option<ActionResult> {
        let kube = &self.healing_store.kube;
        let checked = if kind == StepKind::Replace {
            data_gate::check_last_copies(&self.site, kube, sick_node.name).await
        } else {
            data_gate::check_rebuild_sources(&self.site, kube, sick_node.name).await
        };
        let why = checked.err()?;
        Some(ActionResult::DataNeedNode(format!(
            "{}; to go on at the risk of these data, name them in `{KOPSRUN_IGNORED_COPIES}`",
            why.message
        )))
    }

    /// Returns `Deferred` if healing of the node is paused, and also if the pauses can't be read,
    /// because there may be one.
    async fn find_pause(&self, sick_node: &RemediationTarget<'_>) -> Option<ActionResult> {
        let why = match self.healing_store.fleet_state().await {
            Ok(fleet_state) => describe_pause(
                &fleet_state,
                sick_node.name,
                sick_node.rule,
                Timestamp::now(),
            )?,
            Err(why) => why,
        };
        Some(ActionResult::Deferred(why))
    }

    async fn node(&self, name: &str) -> Result<Node, OperationError> {
        let node = self.healing_store.kube.node(name).await?;
        node.ok_or_else(|| OperationError::new(format!("node {name} no longer exists")))
    }

    async fn isolate(
        &self,
        sick_node: &RemediationTarget<'_>,
    ) -> Result<ActionResult, OperationError> {
        let Some(isolate) = &sick_node.rule.isolate else {
            return Ok(ActionResult::Done);
        };
        let node = self.keep_off(sick_node).await?;
        // Don't drain a node that is not Ready: its pods end only when the Node is deleted, so the
        // drain would never finish.
        match &isolate.drain {
            Some(settings) if is_ready(&node) => self.drain(sick_node, settings).await,
            _ => Ok(ActionResult::Done),
        }
    }

    /// Applies the cordon and taint that the incident records. Returns the Node as it was before.
    async fn keep_off(&self, sick_node: &RemediationTarget<'_>) -> Result<Node, OperationError> {
        let kube = &self.healing_store.kube;
        let node = self.node(sick_node.name).await?;
        let ours = &sick_node.record.ours;
        if ours.cordon && cordoned_by(&node).is_none() {
            let note = format!(
                "{CORDON_PREFIX}, rule {}: {}",
                sick_node.rule.name, sick_node.record.why
            );
            kube.cordon(sick_node.name, &note).await?;
        }
        if let Some(taint) = &ours.taint {
            let taint = [taint.clone()];
            retaint(kube, sick_node.name, |current| {
                written::taints(current, &taint)
            })
            .await?;
        }
        Ok(node)
    }

    async fn drain(
        &self,
        sick_node: &RemediationTarget<'_>,
        wanted: &HealDrainSettings,
    ) -> Result<ActionResult, OperationError> {
        if let Some(objection) = self.find_needed_copy(sick_node, StepKind::Isolate).await {
            return Ok(objection);
        }

        let kube = &self.healing_store.kube;
        let settings = drain::DrainSettings {
            emptydir: wanted.delete_emptydir_data,
            unmanaged: wanted.force,
            timeout: wanted.deadline.as_secs().max(1).unsigned_abs(),
            ..drain::DrainSettings::default()
        };
        let wait = WaitControl {
            sink: &NullSink,
            stop: None,
        };

        let evict = async {
            controllers::require_leaders(kube, controllers::TAKEOVER_LIMIT, wait).await?;
            drain::drain(kube, sick_node.name, &settings, wait).await
        };
        let drained = tokio::select! {
            drained = evict => drained,
            objection = self.wait_for_objection(sick_node) => return Ok(objection),
        };

        let Err(why) = drained else {
            if self.settings.compat {
                self.note_drained(sick_node.name, true).await?;
            }
            return Ok(ActionResult::Done);
        };
        match wanted.on_blocked {
            WhenDrainBlocked::GoOn => Ok(ActionResult::Done),
            WhenDrainBlocked::Undo => {
                self.undo(sick_node.name, &sick_node.record.ours).await?;
                Ok(ActionResult::GivenUp(self.describe_failure(&why)))
            }
        }
    }

    /// Waits until an operator uncordons the node or pauses its healing, or the maintenance window
    /// closes.
    async fn wait_for_objection(&self, sick_node: &RemediationTarget<'_>) -> ActionResult {
        loop {
            sleep(PAUSE).await;
            if let Some(objection) = self.find_objection(sick_node, StepKind::Isolate).await {
                return objection;
            }
        }
    }

    async fn note_drained(&self, name: &str, drained: bool) -> Result<(), OperationError> {
        let state = if drained {
            "drainActive"
        } else {
            "drainNotActive"
        };
        let node = self.node(name).await?;
        // A write conflict is ignored. Other programs only read the annotation, and the next change
        // writes it again.
        self.healing_store
            .kube
            .annotate(&node, COMPAT, Some(state))
            .await?;
        Ok(())
    }

    /// Removes only healing's own taint and cordon: an operator may have cordoned the node since.
    async fn undo(&self, name: &str, ours: &AppliedChanges) -> Result<(), OperationError> {
        let Some(node) = self.healing_store.kube.node(name).await? else {
            return Ok(());
        };
        self.untaint(name, ours).await?;
        let is_ours = |cordon: &NodeCordon| cordon.ours && cordon.by.starts_with(CORDON_PREFIX);
        if cordoned_by(&node).as_ref().is_some_and(is_ours) {
            self.healing_store.kube.uncordon(name).await?;
            // After an uncordon, the node controller rewrites all taints from its cache, which can
            // restore healing's taint.
            for _ in 0..2 {
                sleep(PAUSE).await;
                self.untaint(name, ours).await?;
            }
        }
        if self.settings.compat {
            self.note_drained(name, false).await?;
        }
        Ok(())
    }

    async fn untaint(&self, name: &str, ours: &AppliedChanges) -> Result<(), OperationError> {
        let Some(taint) = &ours.taint else {
            return Ok(());
        };
        let others = |now: &[NodeTaint]| {
            let others = now.iter().filter(|other| other.to_string() != *taint);
            Ok(others.cloned().collect())
        };
        let left = retaint(&self.healing_store.kube, name, others).await;
        left.map(drop)
    }

    async fn step(
        &self,
        sick_node: &RemediationTarget<'_>,
        step: &RemedyStep,
    ) -> Result<ActionResult, OperationError> {
        match &step.remedy {
            RemedyKind::Notify => Ok(ActionResult::Done),
            RemedyKind::RestartService(unit) => self.restart(sick_node, unit).await,
            RemedyKind::Reboot(cloud) => self.reboot(sick_node, cloud.as_deref()).await,
            RemedyKind::Replace(cloud) => {
                let ended = self.replace(sick_node, cloud, step.wait).await;
                if !matches!(
                    ended,
                    Ok(ActionResult::Deferred(_) | ActionResult::DataNeedNode(_))
                ) {
                    self.forget(sick_node).await;
                }
                ended
            }
            RemedyKind::Playbook(file) => {
                let words = ["play".to_owned(), file.display().to_string()];
                let limit = format!("--limit={}", host(sick_node)?);
                self.launch(words.into_iter().chain([limit]).collect())
                    .await
            }
            RemedyKind::Reprovision => self.reprovision(sick_node).await,
            RemedyKind::Fence { power_on } => self.fence_machine(sick_node, *power_on).await,
        }
    }

    /// Runs `replace-node` on the existing machine.
    ///
    /// That command deletes the Node, to which the incident is bound, and copies its taints to the
    /// new Node. So this function first stores a copy of the incident that outlives the Node, and
    /// removes healing's taint.
    async fn reprovision(
        &self,
        sick_node: &RemediationTarget<'_>,
    ) -> Result<ActionResult, OperationError> {
        let words = [
            "replace-node",
            host(sick_node)?,
            "--yes",
            "--skip-check=other-operators",
        ];
        let hours = sick_node.rule.backup_age.as_hours().max(1);
        let age = format!("--backup-age={hours}h");
        let words = words.into_iter().map(str::to_owned).chain([age]).collect();

        let copy = |fleet_state: &mut FleetState| {
            let slot = fleet_state
                .slots
                .entry(sick_node.name.to_owned())
                .or_default();
            slot.record = Some(sick_node.record.clone());
        };
        retry_until_stored(|| self.healing_store.update(copy)).await;

        if let Some(objection) = self.find_objection(sick_node, StepKind::Reprovision).await {
            return Ok(objection);
        }
        if self
            .healing_store
            .kube
            .node(sick_node.name)
            .await?
            .is_some()
        {
            self.untaint(sick_node.name, &sick_node.record.ours).await?;
        }

        let ended = self.launch(words).await;
        // The node, whether new or not, stays out of service until it is healthy.
        let kept_off = self.keep_off(sick_node).await;
        let ended = ended?;
        kept_off.map(|_| ended)
    }

    async fn fence_machine(
        &self,
        sick_node: &RemediationTarget<'_>,
        power_on: bool,
    ) -> Result<ActionResult, OperationError> {
        let host = host(sick_node)?;
        if let Some(objection) = self.find_objection(sick_node, StepKind::Fence).await {
            return Ok(objection);
        }
        for verb in std::iter::once("fence").chain(power_on.then_some("unfence")) {
            self.launch(["node", verb, host, "--yes"].map(str::to_owned).into())
                .await?;
        }
        Ok(ActionResult::Done)
    }

    async fn launch(&self, words: Vec<String>) -> Result<ActionResult, OperationError> {
        (self.launch)(words).await.map_err(OperationError::new)?;
        Ok(ActionResult::Done)
    }

    async fn enter(&self, sick_node: &RemediationTarget<'_>) -> Result<RemoteHost, OperationError> {
        Ok(self.site.host(host(sick_node)?).await?)
    }

    /// Restarts a systemd unit. It avoids `systemctl kill`, after which a unit that restarts only
    /// on failure stays stopped
    /// (github.com/kubernetes/node-problem-detector/issues/861).
    async fn restart(
        &self,
        sick_node: &RemediationTarget<'_>,
        unit: &str,
    ) -> Result<ActionResult, OperationError> {
        let remote = self.enter(sick_node).await?;
        let before = match unit.trim_end_matches(".service") {
            "kubelet" => before_kubelet(self.node(sick_node.name).await.ok().as_ref()),
            _ => String::new(),
        };
        let unit = quote(unit);
        remote
            .script(&format!(
                "{before}\nsystemctl reset-failed {unit} 2>/dev/null; systemctl restart {unit}"
            ))
            .await?;
        // The checks show within the step's `wait` whether the restart helped.
        Ok(ActionResult::Done)
    }

    /// Reboots the machine over SSH, or through its cloud if it is unreachable. Does nothing if the
    /// boot ID shows that it has already rebooted, no matter who caused that.
    async fn reboot(
        &self,
        sick_node: &RemediationTarget<'_>,
        cloud: Option<&str>,
    ) -> Result<ActionResult, OperationError> {
        self.move_etcd_leader(sick_node).await;
        let entered = self.enter(sick_node).await;
        if let Some(objection) = self.find_objection(sick_node, StepKind::Reboot).await {
            return Ok(objection);
        }

        let Ok(remote) = entered else {
            let Some(cloud) = cloud else {
                return Ok(ActionResult::Failed("the host is unreachable".to_owned()));
            };
            let node = self.node(sick_node.name).await?;
            let cloud = self.cloud(cloud)?;
            cloud
                .reboot(&describe_machine(&node))
                .await
                .map_err(|e| OperationError::new(e.to_string()))?;
            return Ok(ActionResult::Done);
        };

        let boot = remote.read_kernel().await?.boot_id;
        if sick_node
            .record
            .boot
            .as_ref()
            .is_some_and(|before| *before != boot)
        {
            return Ok(ActionResult::Done);
        }

        // Reboot in the background after a delay, so that the command returns first.
        remote
            .script("nohup sh -c 'sleep 1; systemctl reboot' >/dev/null 2>&1 &")
            .await?;

        let begin = Instant::now();
        while begin.elapsed() < SHUTDOWN_LIMIT {
            sleep(PAUSE).await;
            match timeout(PAUSE * 3, remote.read_kernel()).await {
                Ok(Ok(now)) if now.boot_id == boot => {}
                _ => return Ok(ActionResult::Done),
            }
        }
        Ok(ActionResult::Failed(format!(
            "the machine did not reboot within {} s of the reboot command",
            SHUTDOWN_LIMIT.as_secs()
        )))
    }

    /// Moves etcd leadership away from the node, if possible. Losing the leader causes an election,
    /// which a transfer avoids
    /// (github.com/kubernetes-sigs/cluster-api/issues/12711).
    async fn move_etcd_leader(&self, sick_node: &RemediationTarget<'_>) {
        let Some(host) = sick_node.host else { return };
        let Ok((etcd, _)) = status::open(&self.site).await else {
            return;
        };
        let Ok(view) = etcd.cluster_view().await else {
            return;
        };
        // The name of an etcd member often differs from that of its host.
        if let Some(own) = host_members::find_member(&self.site, &view, host)
            && let Err(error) = members::move_leader_away(&etcd, &view, own.member.id).await
        {
            tracing::warn!("cannot move etcd leadership away from {host}: {error}");
        }
    }

    /// Reports the unhealthy nodes and their reasons to the clouds, in the background. A report
    /// that can't be sent now is sent after the next reconcile pass.
    pub fn report(&self, unhealthy: BTreeMap<String, String>) {
        let Ok(mut reported) = Arc::clone(&self.reported).try_lock_owned() else {
            return;
        };
        if reported.as_ref() == Some(&unhealthy) {
            return;
        }
        let clouds: Vec<Arc<dyn CloudProvider>> = self.clouds.values().cloned().collect();
        tokio::spawn(async move {
            for cloud in clouds {
                if let Err(error) = cloud.report(unhealthy.clone()).await {
                    tracing::warn!("cannot report node health to {}: {error}", cloud.name());
                    return;
                }
            }
            *reported = Some(unhealthy);
        });
    }

    fn cloud(&self, name: &str) -> Result<&Arc<dyn CloudProvider>, OperationError> {
        let cloud = self.clouds.get(name);
        cloud.ok_or_else(|| OperationError::new(format!("cloud {name} is not defined in `clouds`")))
    }
}

/// Returns the script to run before a kubelet restart. It starts the container runtime, which the
/// kubelet needs, and enables both, because a disabled unit would be missing after the next boot.
fn before_kubelet(node: Option<&Node>) -> String {
    let info = node.and_then(|node| system_info(node).use_for_this_node_only());
    let runtime = info.and_then(|info| info.container_runtime_version.split(':').next());
    let units = match runtime {
        Some("containerd") => "containerd",
        Some("cri-o") => "crio",
        Some("docker") => "docker cri-docker",
        _ => "",
    };
    format!(
        r#"for u in {units} kubelet; do [ "$(systemctl is-enabled $u 2>/dev/null)" != disabled ] || systemctl enable -q $u; done
for u in containerd crio {units}; do ! systemctl is-enabled -q $u 2>/dev/null || {{ systemctl reset-failed $u; systemctl start $u; }}; done"#
    )
}

/// Returns the time limit of an action. Without one, a host that accepts the connection and then
/// hangs would block all healing.
fn limit(rule: &HealingRule, act: HealingAction) -> Duration {
    let extra = match act {
        HealingAction::Isolate => {
            let isolate = rule.isolate.as_ref();
            let drain = isolate.and_then(|isolate| isolate.drain.as_ref());
            drain.map_or(SignedDuration::ZERO, |drain| drain.deadline)
        }
        HealingAction::Step(step) => match rule.steps.get(step) {
            Some(step) => match step.remedy {
                // The end of a replacement may have to wait for the API server.
                RemedyKind::Replace(_) => step.wait.saturating_add(EXTRA_PROCESS_LIMIT),
                RemedyKind::Playbook(_) | RemedyKind::Fence { .. } | RemedyKind::Reprovision => {
                    EXTRA_PROCESS_LIMIT
                }
                _ => SignedDuration::ZERO,
            },
            None => SignedDuration::ZERO,
        },
        HealingAction::Undo => SignedDuration::ZERO,
    };
    BASE_ACTION_LIMIT.saturating_add(extra.try_into().unwrap_or_default())
}

fn host<'a>(sick_node: &RemediationTarget<'a>) -> Result<&'a str, OperationError> {
    let why = || OperationError::new(format!("{} is not in the inventory", sick_node.name));
    sick_node.host.ok_or_else(why)
}
