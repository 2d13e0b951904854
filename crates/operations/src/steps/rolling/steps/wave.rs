//! The step for nodes that are worked on together: out of service, changed, proven, back in service.

use crate::engine::hooks::{HookMoment, HookVariables};
use crate::engine::step::StepDefinition;
use crate::engine::{SharedStep, StepCheck, StepFailure};
use crate::facts::node::api;
use crate::steps::rolling::{RollingContext, RollingTarget, names};
use crate::steps::{drain, maintenance_cordon, readiness, supervise};
use futures::future::join_all;
use kopsrun_cluster::machine::ComponentKind;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How far this run has come with a node that isn't done, for taking it back.
#[derive(Clone)]
enum NodeProgress {
    Held,
    /// Its software isn't what it was; why it isn't as it should be.
    Changed(String),
}

struct NodeWave {
    id: String,
    rollout: Arc<RollingContext>,
    targets: Vec<RollingTarget>,
    /// By host.
    half_way: Mutex<BTreeMap<String, NodeProgress>>,
}

/// `what` happens between drain and uncordon.
pub(crate) fn step(
    rollout: &Arc<RollingContext>,
    targets: Vec<RollingTarget>,
    title: String,
    what: &str,
) -> SharedStep {
    let names = names(&targets);
    let sentence = if targets.iter().any(|target| target.is_node) {
        format!(
            "{}: cordon, drain, {what}, wait until healthy, uncordon",
            names.join(", ")
        )
    } else {
        format!("{}: {what}", names.join(", "))
    };
    let wave = NodeWave {
        id: format!(
            "{}-{}{}",
            rollout.command,
            names.join("+"),
            rollout.step_suffix
        ),
        rollout: Arc::clone(rollout),
        targets,
        half_way: Mutex::default(),
    };
    StepDefinition::new(&wave.id, check, run)
        .title(title)
        .sentence(sentence)
        .undo(undo)
        .undo_only_if(|wave| !wave.lock_progress().is_empty())
        .bind_context(&Arc::new(wave))
}

impl RollingContext {
    /// Ctrl-C shortens it.
    async fn sleep(&self, time: Duration, what: &str) {
        self.cx.wait().begin(what).pause(time, "").await.ok();
    }

    async fn cordon(&self, name: &str) -> Result<(), StepFailure> {
        maintenance_cordon::cordon_for_run(
            &self.kube,
            name,
            &maintenance_cordon::mark(&self.cx.run),
        )
        .await
    }
}

async fn check(wave: &NodeWave) -> Result<StepCheck, StepFailure> {
    let rollout = &*wave.rollout;
    for target in &wave.targets {
        let is_out = if target.is_node {
            rollout.is_held(&target.name).await?
                || readiness::unmet_condition(&rollout.kube, &target.name, &target.ready)
                    .await?
                    .is_some()
        } else {
            wave.lock_progress().contains_key(&target.host)
        };
        if is_out || !rollout.change.is_applied(rollout, target).await? {
            return Ok(StepCheck::Needed);
        }
    }
    wave.lock_progress().clear();
    Ok(StepCheck::Done("healthy".to_owned()))
}

/// One node that fails doesn't stop the others in the middle.
async fn run(wave: &NodeWave) -> Result<(), StepFailure> {
    let rollout = &wave.rollout;
    if rollout.progress.probe_worked.get().is_some() && !rollout.options.pause.is_zero() {
        rollout
            .sleep(
                rollout.options.pause,
                "the pause before the next node to end",
            )
            .await;
    }
    let question = format!("Continue with {}?", names(&wave.targets).join(", "));
    if rollout.options.confirm_each && !rollout.cx.site.confirm(question, Vec::new()).await {
        rollout.cx.stop.cancel();
    }
    if rollout.cx.stop.is_cancelled() {
        return Err(StepFailure::stopped_by_operator());
    }
    rollout.can_take_down(&wave.targets).await?;
    let restarts = Vec::from_iter(
        wave.targets
            .iter()
            .map(|one| rollout.change.list_restarts(&one.host)),
    );
    if rollout.progress.probe_worked.get().is_none() {
        let mut all = restarts.iter();
        let touches_pods = all.any(|own| {
            own.as_ref()
                .is_none_or(|own| own.contains(&ComponentKind::Kubelet))
        });
        let works = touches_pods
            && rollout
                .probe(rollout.cx.wait())
                .works_on_other_nodes()
                .await;
        rollout.progress.probe_worked.get_or_init(|| works);
    }
    for target in &wave.targets {
        rollout.check_node_works(target).await?;
    }
    if restarts.contains(&None) || wave.targets.iter().any(|target| target.is_node) {
        rollout.check_workloads(&wave.targets).await?;
    }
    let is_in_wave = |host: &str| wave.targets.iter().any(|target| target.host == host);
    rollout.wait_for_package_managers(is_in_wave).await?;
    // Those checks may have taken minutes.
    rollout.can_take_down(&wave.targets).await?;
    let each = wave.targets.iter().map(|target| async {
        let result = wave.change_node(target).await;
        let mut half_way = wave.lock_progress();
        match (&result, half_way.get_mut(&target.host)) {
            (Ok(()), _) => drop(half_way.remove(&target.host)),
            (Err(_), Some(progress)) if rollout.change.has_rolled_back(&target.host) => {
                *progress = NodeProgress::Held;
            }
            (Err(failure), Some(NodeProgress::Changed(why))) => why.clone_from(&failure.message),
            _ => {}
        }
        result
    });
    join_all(each).await.into_iter().collect()
}

/// Nodes whose software is the old one are in service again. The others wait for a decision.
async fn undo(wave: &NodeWave) -> Result<String, StepFailure> {
    let (rollout, half_way) = (&*wave.rollout, wave.lock_progress().clone());
    let (mut released, mut stuck, mut reasons) = (Vec::new(), Vec::new(), Vec::new());
    for target in &wave.targets {
        match half_way.get(&target.host) {
            Some(NodeProgress::Held) => {
                if target.is_node {
                    released.push(maintenance_cordon::release(&rollout.kube, &target.name).await?);
                }
                rollout.change.note_service(rollout, &target.host, true)?;
            }
            Some(NodeProgress::Changed(why)) => {
                stuck.push(target.host.as_str());
                reasons.push(format!("{}: {why}", target.name));
            }
            None => {}
        }
    }
    if stuck.is_empty() {
        return Ok(released.join("; "));
    }
    let failure = StepFailure::new(format!(
        "software may already have been changed on a node that then failed: {}",
        reasons.join("; ")
    ));
    Err(rollout
        .change
        .rollback_hint(&stuck)
        .into_iter()
        .fold(failure, StepFailure::hint))
}

impl NodeWave {
    fn lock_progress(&self) -> MutexGuard<'_, BTreeMap<String, NodeProgress>> {
        self.half_way.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hook_variables<'a>(&'a self, target: &'a RollingTarget) -> HookVariables<'a> {
        HookVariables {
            operation: self.rollout.command,
            host: &target.host,
            step: &self.id,
        }
    }

    async fn hook(&self, moment: HookMoment, target: &RollingTarget) -> Result<(), StepFailure> {
        let rollout = &self.rollout;
        rollout
            .options
            .hooks
            .run(moment, &rollout.cx, self.hook_variables(target))
            .await
    }

    /// All of it, however far an earlier run came: what Kubernetes says of a node is old when its kubelet is silent.
    async fn change_node(&self, target: &RollingTarget) -> Result<(), StepFailure> {
        let (rollout, name, host) = (&*self.rollout, &target.name, &target.host);
        // One that an earlier run has left out of service may be half changed: it stays out when this run gives up.
        if target.is_node && !rollout.is_held(name).await? {
            self.lock_progress()
                .insert(host.clone(), NodeProgress::Held);
        }
        self.hook(HookMoment::Before, target).await?;
        rollout.change.note_service(rollout, host, false)?;
        let mut ready = target.ready.clone();
        if target.is_node {
            rollout.cordon(name).await?;
            drain::drain(
                &rollout.kube,
                name,
                &rollout.options.drain,
                rollout.cx.wait(),
            )
            .await?;
            ready.heartbeat = rollout.kube.heartbeat(name).await?;
        }
        let change = async {
            self.lock_progress()
                .insert(host.clone(), NodeProgress::Changed(String::new()));
            rollout.change.apply(rollout, target).await?;
            Ok(Vec::new())
        };
        rollout.reconfigure(target).run(change).await?;
        self.wait_until_fit(target, &ready).await?;
        if target.is_node {
            rollout
                .verify_pods(host, rollout.options.ready_timeout.0)
                .await?;
        }
        self.hook(HookMoment::After, target).await?;
        if target.is_node {
            maintenance_cordon::release(&rollout.kube, name).await?;
        }
        rollout.change.note_service(rollout, host, true)?;
        if rollout.options.soak.is_zero() {
            return Ok(());
        }
        rollout
            .sleep(
                rollout.options.soak,
                &format!("the soak time of {name} to end"),
            )
            .await;
        let fit = self.wait_until_fit(target, &ready).await;
        if fit.is_err() && target.is_node {
            rollout.cordon(name).await?;
            rollout.change.note_service(rollout, host, false)?;
        }
        fit
    }

    /// What was begun is brought to its end, also when the operator stops the run.
    async fn wait_until_fit(
        &self,
        target: &RollingTarget,
        ready: &readiness::ReadinessConditions,
    ) -> Result<(), StepFailure> {
        let rollout = &self.rollout;
        let (wait, limit) = (
            rollout.cx.wait().uninterruptible(),
            rollout.options.ready_timeout.0,
        );
        let node = async {
            if !target.is_node {
                return Ok(());
            }
            readiness::wait(&rollout.kube, &target.name, ready, limit, wait).await
        };
        let components = async {
            if !target.plane {
                return Ok(());
            }
            supervise::wait_until_stable(&rollout.cx.site, &target.host, limit, wait).await
        };
        tokio::try_join!(node, components)?;
        // A new kubelet starts static pods again, some seconds after its node is ready.
        if target.plane {
            api::wait_for_apiserver(&rollout.cx.site, &target.host, limit, wait).await?;
        }
        Ok(())
    }
}
