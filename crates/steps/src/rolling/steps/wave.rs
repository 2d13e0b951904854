//! The step that changes one node, or several that share the budget. Each node is taken out of
//! service, changed, verified, and returned to service.

use crate::rolling::{NodeAvailability, RollingContext, RollingTarget, names, sliding_window};
use crate::{drain, maintenance_cordon, readiness, supervise, waiting_taint};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node::api;
use kopsrun_journal::{EventSink, RolloutPhase, RunEvent};
use kopsrun_step_engine::hooks::{HookMoment, HookVariables};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{MAX_CHECKS, OperationError, PAUSE, SharedStep, StepCheck};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The maximum number of node names in the id of a step.
const NAMES_IN_ID: usize = 10;

/// The progress of this run on one node. The undo depends on it.
#[derive(Clone, PartialEq)]
enum NodeProgress {
    /// This run takes the node out of service, and its software is the old one.
    Held,
    /// The node's software may have changed. Holds the failure's message, once there is one.
    Changed(String),
    /// The node was seen changed and in service. It is not checked again, because the other nodes
    /// may take hours.
    Done,
}

struct NodeWave {
    id: String,
    rollout: Arc<RollingContext>,
    targets: Vec<RollingTarget>,
    /// The progress, by host name.
    progress: Mutex<BTreeMap<String, NodeProgress>>,
}

/// Builds the step. `what` describes the work between drain and uncordon.
pub fn step(
    rollout: &Arc<RollingContext>,
    targets: Vec<RollingTarget>,
    title: String,
    what: &str,
) -> SharedStep {
    let names = names(&targets);
    let sentence = if targets.iter().any(|target| target.is_node) {
        let drain = if rollout.change.keeps_pods() {
            ""
        } else {
            " drain,"
        };
        format!(
            "{}: cordon,{drain} {what}, wait until healthy, uncordon",
            names.join(", ")
        )
    } else {
        format!("{}: {what}", names.join(", "))
    };

    let drained = targets.iter().filter(|target| target.is_node);
    rollout
        .lock_untainted()
        .entry(rollout.step_suffix.clone())
        .or_default()
        .extend(drained.map(|target| target.name.clone()));

    let hosts = targets.iter().map(|target| target.host.clone()).collect();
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
        .hosts(hosts)
        .undo(undo)
        .undo_only_if(|wave| {
            let progress = wave.lock_progress();
            progress.values().any(|state| *state != NodeProgress::Done)
        })
        .bind_context(&Arc::new(wave))
}

/// Returns the part of the step id that identifies the nodes. Long lists are hashed, because the
/// id is in many events. Other nodes must give another id: it identifies a plan that was shown.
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
    /// Sleeps for `time`, or until Ctrl-C.
    async fn sleep(&self, time: Duration, what: &str) {
        self.cx.wait().begin(what).pause(time, "").await.ok();
    }

    async fn drain(&self, name: &str) -> Result<(), OperationError> {
        self.taint_waiting_nodes(name).await?;
        let turns = &self.progress.surge_turns;
        drain::drain_successors_first(&self.cx, name, &self.options.drain, turns).await
    }

    fn lock_untainted(&self) -> MutexGuard<'_, BTreeMap<String, Vec<String>>> {
        let untainted = &self.progress.untainted;
        untainted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Taints the nodes that come after `first`, unless that is done. The taint only spares moves, so
    /// a failure stops nothing.
    async fn taint_waiting_nodes(&self, first: &str) -> Result<(), OperationError> {
        let all = self.lock_untainted().remove(&self.step_suffix);
        let later = all.iter().flatten().map(String::as_str);
        let later: Vec<_> = later.filter(|name| *name != first).collect();

        if let Err(why) = waiting_taint::set_waiting(self.cx.kube().await?, &later, true).await {
            let warning = format!("pods may move more often: {}", why.message);
            self.cx.warn(None, warning);
        }
        Ok(())
    }

    async fn cordon(&self, name: &str) -> Result<(), OperationError> {
        let mark = maintenance_cordon::mark(&self.cx.run);
        maintenance_cordon::cordon_for_run(self.cx.kube().await?, name, &mark).await
    }
}

async fn check(wave: &NodeWave) -> Result<StepCheck, OperationError> {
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

/// Changes the nodes. If one fails, those that have started still finish.
async fn run(wave: &NodeWave) -> Result<(), OperationError> {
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
        let running: Vec<_> = running.iter().map(name).collect();
        let candidates: Vec<_> = waiting.iter().map(name).collect();
        let chosen = rollout.choose_next(&candidates, &running).await?;
        let mut next: Vec<_> = waiting.iter().copied().collect();
        next.retain(|index| chosen.contains(name(index)));

        if !next.is_empty() {
            let targets: Vec<_> = next
                .iter()
                .map(|index| wave.targets[*index].clone())
                .collect();
            rollout.stage_targets(&targets).await?;
            rollout.check_before_start(&targets, &running).await?;
        }
        Ok(next)
    };
    let change = async |index: usize| {
        let target = &wave.targets[index];
        let completed = wave.complete_node(target).await;
        let end = match completed {
            Ok(()) => RolloutPhase::Done,
            Err(_) => RolloutPhase::Failed,
        };
        wave.record_phase(target, end);
        completed
    };
    let changes = sliding_window::change_nodes(wave.targets.len(), admit, change);
    rollout.stage_beside(&wave.targets, changes).await
}

/// Returns unchanged nodes to service. Fails if a node may have been changed: the operator must
/// decide what happens to it.
async fn undo(wave: &NodeWave) -> Result<String, OperationError> {
    let rollout = &*wave.rollout;
    let progress = wave.lock_progress().clone();

    let mut released = Vec::new();
    let mut stuck = Vec::new();
    let mut reasons = Vec::new();
    for target in &wave.targets {
        match progress.get(&target.host) {
            Some(NodeProgress::Held) => {
                if target.is_node {
                    let kube = rollout.cx.kube().await?;
                    released.push(maintenance_cordon::release(kube, &target.name).await?);
                }
                rollout
                    .change
                    .note_service(rollout, &target.host, NodeAvailability::InService)?;
            }
            Some(NodeProgress::Changed(why)) => {
                stuck.push(target.host.as_str());
                let why = why
                    .strip_prefix(&format!("{}: ", target.host))
                    .unwrap_or(why);
                reasons.push(format!("{}: {why}", target.name));
            }
            Some(NodeProgress::Done) | None => {}
        }
    }

    if stuck.is_empty() {
        return Ok(released.join("; "));
    }
    // The failure of the step already has the reason if the step has only this node.
    let failed = match wave.targets.as_slice() {
        [only] => only.name.clone(),
        _ => reasons.join("; "),
    };
    let failure = OperationError::new(format!(
        "software may already have been changed on a node that then failed: {failed}"
    ));
    Err(rollout
        .change
        .rollback_hint(&stuck)
        .into_iter()
        .fold(failure, OperationError::hint))
}

impl NodeWave {
    fn lock_progress(&self) -> MutexGuard<'_, BTreeMap<String, NodeProgress>> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_phase(&self, target: &RollingTarget, phase: RolloutPhase) {
        let host = target.host.clone();
        self.rollout.cx.emit(RunEvent::NodePhase { host, phase });
    }

    async fn is_done(&self, target: &RollingTarget) -> Result<bool, OperationError> {
        let rollout = &*self.rollout;
        let progress = self.lock_progress().get(&target.host).cloned();
        if progress == Some(NodeProgress::Done) {
            return Ok(true);
        }
        let is_out = if target.is_node {
            let kube = rollout.cx.kube().await?;
            rollout.is_held(&target.name).await?
                || readiness::unmet_condition(kube, &target.name, &target.ready)
                    .await?
                    .is_some()
        } else {
            progress.is_some()
        };
        Ok(!is_out && rollout.change.is_applied(rollout, target).await?)
    }

    /// Changes one node and, in a wave of several, checks it at once. The step's own check runs
    /// after all nodes, which is too late for the node that takes this one's slot.
    async fn complete_node(&self, target: &RollingTarget) -> Result<(), OperationError> {
        let cx = &self.rollout.cx;
        let name = &target.name;
        let finished = &self.rollout.progress.finished;

        finished.lock().await.remove(name);
        let changed = self.change_node(target).await;
        self.note_result(&target.host, &changed);
        changed?;
        if !target.is_control_plane {
            finished.lock().await.insert(name.clone());
        }

        if self.targets.len() == 1 {
            return Ok(());
        }
        let probe = async || {
            Ok(match self.is_done(target).await {
                Ok(true) => Ok(()),
                Ok(false) => Err("it is not done".to_owned()),
                Err(why) => Err(why.message),
            })
        };
        let on_timeout = |why| {
            OperationError::new(format!(
                "{name} was changed without an error, but the check afterwards says: {why}"
            ))
        };
        let wait = cx.wait().uninterruptible();
        wait.until(name, PAUSE, PAUSE * MAX_CHECKS, probe, on_timeout)
            .await?;

        let mut progress = self.lock_progress();
        progress.insert(target.host.clone(), NodeProgress::Done);
        let done = progress
            .values()
            .filter(|state| **state == NodeProgress::Done);
        let text = format!("done ({} of {})", done.count(), self.targets.len());
        cx.inform(Some(&target.host), text);
        Ok(())
    }

    fn note_result(&self, host: &str, result: &Result<(), OperationError>) {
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

    async fn hook(&self, moment: HookMoment, target: &RollingTarget) -> Result<(), OperationError> {
        let rollout = &self.rollout;
        if !rollout.change.runs_hooks() {
            return Ok(());
        }
        let hooks = rollout.options.find_hooks(&rollout.cx.site, &target.host)?;
        hooks
            .run(moment, &rollout.cx, self.hook_variables(target))
            .await
    }

    /// Drains, changes, verifies and uncordons one node. It repeats all of this, however far an
    /// earlier run came, because a node's status is stale while its kubelet doesn't report.
    async fn change_node(&self, target: &RollingTarget) -> Result<(), OperationError> {
        let rollout = &*self.rollout;
        let kube = rollout.cx.kube().await?;
        let name = &target.name;
        let host = &target.host;

        // A node that an earlier run left out of service may be half changed, so an undo of this
        // run must not return it to service.
        let was_in_service = target.is_node && !rollout.is_held(name).await?;
        if was_in_service {
            self.lock_progress()
                .insert(host.clone(), NodeProgress::Held);
        }
        self.hook(HookMoment::Before, target).await?;
        rollout
            .change
            .note_service(rollout, host, NodeAvailability::OutOfService)?;

        let mut ready = target.ready.clone();
        let mut first_part = None;
        if target.is_node {
            self.record_phase(target, RolloutPhase::Drain);
            rollout.cordon(name).await?;
            if target.is_control_plane && drain::find_only_node(&kube.nodes().await?).is_some() {
                first_part = rollout.change.begin_beside_pods(rollout, target);
            }
            if first_part.is_none() {
                rollout.drain(name).await?;
            }
            ready.heartbeat = kube.heartbeat(name).await?;
        }

        self.record_phase(target, RolloutPhase::Change);
        let mut may_be_unchanged = was_in_service;
        let change = async {
            self.lock_progress()
                .insert(host.clone(), NodeProgress::Changed(String::new()));
            if let Some(first_part) = first_part
                && first_part.await?
            {
                may_be_unchanged = false;
                rollout.drain(name).await?;
            }
            rollout.change.apply(rollout, target).await?;
            Ok(Vec::new())
        };
        if let Err(failure) = rollout.reconfigure(target).run(change).await {
            if may_be_unchanged && rollout.change.is_refusal(target, &failure) {
                self.lock_progress()
                    .insert(host.clone(), NodeProgress::Held);
            }
            return Err(failure);
        }

        self.record_phase(target, RolloutPhase::Verify);
        self.wait_until_fit(target, &ready).await?;
        rollout.change.finish(rollout, target).await?;
        if target.is_node {
            rollout
                .verify_pods(host, rollout.options.ready_timeout.0)
                .await?;
        }

        self.hook(HookMoment::After, target).await?;
        if target.is_node {
            maintenance_cordon::release(kube, name).await?;
        }
        rollout
            .change
            .note_service(rollout, host, NodeAvailability::InService)?;

        if rollout.options.soak.is_zero() {
            return Ok(());
        }
        self.record_phase(target, RolloutPhase::Soak);
        rollout
            .sleep(
                rollout.options.soak,
                &format!("the soak time of {name} to end"),
            )
            .await;
        let fit = self.wait_until_fit(target, &ready).await;
        if fit.is_err() && target.is_node {
            rollout.cordon(name).await?;
            rollout
                .change
                .note_service(rollout, host, NodeAvailability::OutOfService)?;
        }
        fit
    }

    /// Waits until the node and its control-plane components are healthy. The wait continues even
    /// if the operator stops the run, so that a started node is finished.
    async fn wait_until_fit(
        &self,
        target: &RollingTarget,
        ready: &readiness::ReadinessConditions,
    ) -> Result<(), OperationError> {
        let rollout = &self.rollout;
        let wait = rollout.cx.wait().uninterruptible();
        let limit = rollout.options.ready_timeout.0;

        let node = async {
            if !target.is_node {
                return Ok(());
            }
            readiness::wait(rollout.cx.kube().await?, &target.name, ready, limit, wait).await
        };
        let components = async {
            if !target.is_control_plane {
                return Ok(());
            }
            supervise::wait_until_stable(&rollout.cx.site, &target.host, limit, wait).await
        };
        tokio::try_join!(node, components)?;

        // A new kubelet restarts static pods some seconds after its node is Ready.
        if target.is_control_plane {
            api::wait_for_apiserver(&rollout.cx.site, &target.host, limit, wait).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rolling::findings_for_tests::{make_rollout, make_target};
    use crate::rolling::{ChangeResult, NodeChange};
    use kopsrun_step_engine::test_cluster::TestCluster;

    /// A change that is never run, and that can't roll itself back.
    struct UnusedChange;

    impl NodeChange for UnusedChange {
        fn is_applied<'a>(
            &'a self,
            _: &'a RollingContext,
            _: &'a RollingTarget,
        ) -> ChangeResult<'a, bool> {
            unreachable!("an undo checks nothing")
        }

        fn apply<'a>(
            &'a self,
            _: &'a RollingContext,
            _: &'a RollingTarget,
        ) -> ChangeResult<'a, ()> {
            unreachable!("an undo applies nothing")
        }
    }

    #[tokio::test]
    async fn a_node_that_failed_during_its_change_is_not_returned_to_service() {
        let cluster = TestCluster::new();
        let progress = BTreeMap::from([
            ("node4".to_owned(), NodeProgress::Done),
            ("node5".to_owned(), NodeProgress::Changed(String::new())),
        ]);
        let wave = NodeWave {
            id: String::new(),
            rollout: make_rollout(&cluster, "patch", "", Arc::new(UnusedChange)),
            targets: vec![
                make_target(&cluster, "node4"),
                make_target(&cluster, "node5"),
            ],
            progress: Mutex::new(progress),
        };

        wave.note_result(
            "node5",
            &Err(OperationError::new("node5: the disk is full")),
        );

        assert_eq!(
            undo(&wave).await.expect_err("a changed node").message,
            "software may already have been changed on a node that then failed: node5: the disk is full"
        );
    }
}
