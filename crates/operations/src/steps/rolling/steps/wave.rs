//! The step for a node, or for nodes that share the budget: out of service, changed, proven, back in service.

use crate::engine::hooks::{HookMoment, HookVariables};
use crate::engine::step::StepDefinition;
use crate::engine::{LOOKS, PAUSE, SharedStep, StepCheck, StepFailure};
use crate::facts::node::api;
use crate::steps::rolling::{RollingContext, RollingTarget, names, sliding_window};
use crate::steps::{drain, maintenance_cordon, readiness, supervise};
use crate::wording::list_some;
use kopsrun_journal::EventSink;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The id of a step names at most so many nodes.
const NAMES_IN_ID: usize = 10;

/// How far this run has come with a node, for taking it back.
#[derive(Clone, PartialEq)]
enum NodeProgress {
    Held,
    /// Its software isn't what it was; why it isn't as it should be.
    Changed(String),
    /// It was seen changed and in service, and is not looked at again: the other nodes may take hours.
    Done,
}

struct NodeWave {
    id: String,
    rollout: Arc<RollingContext>,
    targets: Vec<RollingTarget>,
    /// By host.
    progress: Mutex<BTreeMap<String, NodeProgress>>,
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
            identify_nodes(&names),
            rollout.step_suffix
        ),
        rollout: Arc::clone(rollout),
        targets,
        progress: Mutex::default(),
    };
    StepDefinition::new(&wave.id, check, run)
        .title(title)
        .sentence(sentence)
        .undo(undo)
        .undo_only_if(|wave| {
            let progress = wave.lock_progress();
            progress.values().any(|one| *one != NodeProgress::Done)
        })
        .bind_context(&Arc::new(wave))
}

/// The id is in many events. Other nodes give another id, because a plan that was shown is recognised by it.
fn identify_nodes(names: &[&str]) -> String {
    let all = names.join("+");
    if names.len() <= NAMES_IN_ID {
        return all;
    }
    format!(
        "{}-nodes-{:.12}",
        names.len(),
        hex::encode(Sha256::digest(all))
    )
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
    for target in &wave.targets {
        if !wave.is_done(target).await? {
            return Ok(StepCheck::Needed);
        }
    }
    wave.lock_progress().clear();
    let how = if wave.targets.len() == 1 {
        "healthy"
    } else {
        "each was healthy at its end"
    };
    Ok(StepCheck::Done(how.to_owned()))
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
    let question = format!("Continue with {}?", list_some(names(&wave.targets)));
    if rollout.options.confirm_each && !rollout.cx.site.confirm(question, Vec::new()).await {
        rollout.cx.stop.cancel();
    }
    let admit = async |waiting: &BTreeSet<usize>, running: &BTreeSet<usize>| {
        rollout.cx.wait().check_cancelled()?;
        let name = |index: &usize| wave.targets[*index].name.as_str();
        let running = Vec::from_iter(running.iter().map(name));
        let candidates = Vec::from_iter(waiting.iter().map(name));
        let chosen = rollout.choose_next(&candidates, &running).await?;
        let mut next = Vec::from_iter(waiting.iter().copied());
        next.retain(|index| chosen.contains(name(index)));
        if !next.is_empty() {
            let targets = Vec::from_iter(next.iter().map(|index| wave.targets[*index].clone()));
            rollout.check_before_start(&targets, &running).await?;
        }
        Ok(next)
    };
    let change = async |index: usize| wave.complete_node(&wave.targets[index]).await;
    sliding_window::change_nodes(wave.targets.len(), admit, change).await
}

/// Nodes whose software is the old one are in service again. The others wait for a decision.
async fn undo(wave: &NodeWave) -> Result<String, StepFailure> {
    let (rollout, progress) = (&*wave.rollout, wave.lock_progress().clone());
    let (mut released, mut stuck, mut reasons) = (Vec::new(), Vec::new(), Vec::new());
    for target in &wave.targets {
        match progress.get(&target.host) {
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
            Some(NodeProgress::Done) | None => {}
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
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn is_done(&self, target: &RollingTarget) -> Result<bool, StepFailure> {
        let rollout = &*self.rollout;
        let progress = self.lock_progress().get(&target.host).cloned();
        if progress == Some(NodeProgress::Done) {
            return Ok(true);
        }
        let is_out = if target.is_node {
            rollout.is_held(&target.name).await?
                || readiness::unmet_condition(&rollout.kube, &target.name, &target.ready)
                    .await?
                    .is_some()
        } else {
            progress.is_some()
        };
        Ok(!is_out && rollout.change.is_applied(rollout, target).await?)
    }

    /// The step's own check comes after all nodes: too late for the node that takes the place of this one.
    async fn complete_node(&self, target: &RollingTarget) -> Result<(), StepFailure> {
        let (cx, name) = (&self.rollout.cx, &target.name);
        let finished = &self.rollout.progress.finished;
        finished.lock().await.remove(name);
        let changed = self.change_node(target).await;
        self.note_result(&target.host, &changed);
        changed?;
        if !target.plane {
            finished.lock().await.insert(name.clone());
        }
        if self.targets.len() == 1 {
            return Ok(());
        }
        let look = async || {
            Ok(match self.is_done(target).await {
                Ok(true) => Ok(()),
                Ok(false) => Err("it is not done".to_owned()),
                Err(why) => Err(why.message),
            })
        };
        let late = |why| {
            StepFailure::new(format!(
                "{name} was changed without an error, but the check afterwards says: {why}"
            ))
        };
        let wait = cx.wait().uninterruptible();
        wait.until(name, (PAUSE, PAUSE * LOOKS), look, late).await?;
        let mut progress = self.lock_progress();
        progress.insert(target.host.clone(), NodeProgress::Done);
        let done = progress.values().filter(|one| **one == NodeProgress::Done);
        let text = format!("done ({} of {})", done.count(), self.targets.len());
        cx.inform(Some(&target.host), text);
        Ok(())
    }

    fn note_result(&self, host: &str, result: &Result<(), StepFailure>) {
        let mut all = self.lock_progress();
        match (result, all.get_mut(host)) {
            (Ok(()), _) => drop(all.remove(host)),
            (Err(_), Some(progress)) if self.rollout.change.has_rolled_back(host) => {
                *progress = NodeProgress::Held;
            }
            (Err(failure), Some(NodeProgress::Changed(why))) => why.clone_from(&failure.message),
            _ => {}
        }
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
