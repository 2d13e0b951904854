//! The reconcile loop: observe, decide, store the intent, act, and store the result.

use super::environment::{ClusterReading, Environment, HealingEvent, NodeReading};
use super::policy::{
    ActionResult, BlockedByGuard, CheckStatus, Diagnosis, Evaluation, FailureCounter, FailureKind,
    FleetState, HealingAction, IncidentPhase, NextAction, NodeDecision, NodeIncident,
    NodeObservation, PolicyInput, ReconnectGrace, SafetyGuard, can_help, diagnose, evaluate,
};
use super::settings::{HealMode, HealSettings, HealingRule, HealthCheck, ProbeKind, RemedyStep};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{self, JoinError, JoinSet};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

/// A gap in the observations or a clock change of more than this resets the failure counters.
const MAX_OBSERVATION_GAP: Duration = Duration::from_secs(30);

/// The loop ends after this time without access to the cluster, so that the caller can reconnect.
/// The hosts and certificates of the control plane may all have changed by then.
const NO_ACCESS_LIMIT: Duration = Duration::from_mins(5);

/// A node whose kubelet only restarts is not Ready for less than this time.
const KUBELET_RESTART_LIMIT: SignedDuration = SignedDuration::from_mins(2);

/// Maximum number of passes in [`Reconciler::reconcile_until_decided`].
const MAX_PASSES: usize = 10;
/// Minimum pause between those passes.
const MIN_PASS_PAUSE: Duration = Duration::from_secs(1);

/// The failure counters of one node.
#[derive(Default)]
struct FailureCounters {
    /// The counter for the Ready condition, which is kept regardless of the rule's checks.
    unready: FailureCounter,
    /// One counter for each check of the node's rule.
    checks: Vec<FailureCounter>,
    reconnect: ReconnectGrace,
}

/// An action that is running, or has ended and whose result isn't stored yet.
struct RunningAction {
    task: task::Id,
    record: NodeIncident,
    act: HealingAction,
    ended: Option<ActionResult>,
}

/// Carries the latest evaluation and its time to the web page. In plan mode it is recorded nowhere else.
pub type EvaluationSender = watch::Sender<Option<(Timestamp, Evaluation)>>;

pub struct Reconciler<W> {
    settings: Arc<HealSettings>,
    world: Arc<W>,
    /// The failure counters, by node.
    counts: BTreeMap<String, FailureCounters>,
    running_actions: BTreeMap<String, RunningAction>,
    /// The tasks of the running actions. Each returns the node and the result, which is `None` if
    /// this daemon lost leadership first. The next leader then resumes the action.
    acts: JoinSet<(String, Option<ActionResult>)>,
    /// The wall clock and the monotonic clock at the last pass that could read the cluster.
    seen: Option<(Timestamp, Duration)>,
    pub evaluations: Option<EvaluationSender>,
}

impl<W: Environment> Reconciler<W> {
    pub fn new(settings: Arc<HealSettings>, world: Arc<W>) -> Self {
        Self {
            settings,
            world,
            counts: BTreeMap::new(),
            running_actions: BTreeMap::new(),
            acts: JoinSet::new(),
            seen: None,
            evaluations: None,
        }
    }

    /// Runs the reconcile loop until `stop` is cancelled, or the cluster has been unreachable for
    /// so long that the connection settings may be stale. Running actions are then aborted: their
    /// intent is stored, so the next daemon resumes them.
    pub async fn run(&mut self, stop: &CancellationToken) {
        let begin = self.world.monotonic_now();
        let every = Duration::try_from(self.settings.every).unwrap_or(MAX_OBSERVATION_GAP);
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(done) = self.acts.join_next() => self.finish_action(done).await,
                _ = ticks.tick() => {
                    let has_read_cluster = self.reconcile().await.is_some();
                    let last = self.seen.map_or(begin, |(_, steady)| steady);
                    if !has_read_cluster && self.running_actions.is_empty() && self.world.monotonic_now().saturating_sub(last) > NO_ACCESS_LIMIT {
                        break;
                    }
                }
            }
        }

        self.acts.shutdown().await;
    }

    /// Runs [`Self::reconcile_until_decided`], and waits for all actions that it started.
    pub async fn reconcile_once(&mut self) -> Option<Evaluation> {
        let round = self.reconcile_until_decided().await;
        self.finish().await;
        round
    }

    /// Runs exactly one reconcile pass, and waits for all actions that it started.
    pub async fn round_and_acts(&mut self) {
        self.reconcile().await;
        self.finish().await;
    }

    async fn finish(&mut self) {
        while let Some(done) = self.acts.join_next().await {
            self.finish_action(done).await;
        }
    }

    /// Repeats the reconcile pass while a node is suspect, so that its checks can fail as often as
    /// `fail_after` requires. Returns the last evaluation, or `None` if the cluster can't be read.
    pub async fn reconcile_until_decided(&mut self) -> Option<Evaluation> {
        let mut round = self.reconcile().await;
        for _ in 1..MAX_PASSES {
            let decisions = round.iter().flat_map(|round| &round.decisions);
            let mut open = decisions.filter(|d| matches!(d.verdict, Diagnosis::Suspect(_)));
            let checks = open
                .next()
                .map(|decision| &self.settings.rules[decision.rule].checks);
            // More passes help to reach `fail_after`, but they can't shorten the time in `for`.
            let counted = checks
                .iter()
                .copied()
                .flatten()
                .filter(|check| check.fail_after > 1);
            let Some(pause) = counted.map(|check| check.every).max() else {
                break;
            };

            sleep(
                Duration::try_from(pause)
                    .unwrap_or_default()
                    .max(MIN_PASS_PAUSE),
            )
            .await;
            round = self.reconcile().await;
        }
        round
    }

    /// Runs one reconcile pass. Returns `None` if the cluster can't be read.
    pub async fn reconcile(&mut self) -> Option<Evaluation> {
        self.save().await;

        let view = match self.world.read_cluster().await {
            Ok(view) => view,
            Err(why) => {
                self.world.report(HealingEvent::Blind(&why));
                return None;
            }
        };

        let now = self.world.now();
        self.reset_after_blackout(now);
        let observations = self.observe_nodes(&view, now);
        let around = PolicyInput {
            now,
            leads: self.world.leadership_left(),
            busy: view.busy.clone(),
            unsure: view.unsure.clone(),
            api: Ok(()),
            gate: view.gate.clone(),
            etcd: view.etcd,
            backup: view.backup.clone(),
        };
        let at_work: Vec<String> = self.running_actions.keys().cloned().collect();
        let round = evaluate(
            &self.settings,
            &around,
            &observations,
            &view.records,
            &view.fleet_state,
            &at_work,
        );

        self.world.report(HealingEvent::Round {
            round: &round,
            records: &view.records,
            observations: &observations,
            leads: around.leads.is_some(),
        });
        if let Some(evaluations) = &self.evaluations {
            evaluations.send_replace(Some((now, round.clone())));
        }

        if self.settings.mode == HealMode::Act && around.leads.is_some() {
            self.follow(&round, &view, now).await;
        }
        Some(round)
    }

    /// Resets the failure counters after a gap in the observations or a change of the wall clock,
    /// because the duration of each failure is unknown then.
    fn reset_after_blackout(&mut self, now: Timestamp) {
        let steady = self.world.monotonic_now();
        if let Some((then, steady_then)) = self.seen {
            let passed = steady.saturating_sub(steady_then);
            let since_report = now.duration_since(then);
            let apart =
                since_report - SignedDuration::try_from(passed).unwrap_or(SignedDuration::MAX);
            let limit = Duration::try_from(self.settings.every).unwrap_or_default() * 2
                + MAX_OBSERVATION_GAP;
            if passed > limit || apart.unsigned_abs() > MAX_OBSERVATION_GAP {
                for counts in self.counts.values_mut() {
                    counts.unready.reset(now);
                    counts.checks.iter_mut().for_each(|tally| tally.reset(now));
                }
            }
        }
        self.seen = Some((now, steady));
    }

    fn observe_nodes(&mut self, view: &ClusterReading, now: Timestamp) -> Vec<NodeObservation> {
        self.counts
            .retain(|node, _| view.nodes.iter().any(|seen| seen.observation.node == *node));
        let nodes = view.nodes.iter();
        nodes.map(|seen| self.observe_node(seen, now)).collect()
    }

    /// Adds a reading to the node's counters, and returns the observation that results from them.
    fn observe_node(&mut self, seen: &NodeReading, now: Timestamp) -> NodeObservation {
        let mut observation = seen.observation.clone();
        let Some(rule) = self.settings.rules.get(observation.rule) else {
            return observation;
        };

        let counts = self.counts.entry(observation.node.clone()).or_default();
        counts
            .checks
            .resize(rule.checks.len(), FailureCounter::default());
        for (tally, check_result) in counts.checks.iter_mut().zip(&seen.check_results) {
            if let Some((check_result, since)) = check_result {
                tally.add(check_result.clone(), *since, now);
            }
        }
        counts.reconnect.apply(&mut observation, now);
        let (ready, since) = &seen.ready;
        counts.unready.add(ready.clone(), *since, now);

        let all = counts.checks.iter().zip(&rule.checks);
        let all = all.map(|(tally, check)| tally.finding(check, now));
        observation.findings = all.collect();

        // A rule's own check of the Ready condition may set a shorter time than `KUBELET_RESTART_LIMIT`.
        let says_so = |(check, finding): (&HealthCheck, &CheckStatus)| {
            let is_ready = matches!(&check.probe, ProbeKind::Condition { condition, .. } if condition == "Ready");
            is_ready && finding.ripe
        };
        observation.is_long_unready = counts.unready.failing_for(now) >= KUBELET_RESTART_LIMIT
            || rule.checks.iter().zip(&observation.findings).any(says_so);
        observation
    }

    /// Carries out the decisions of an evaluation.
    async fn follow(&mut self, round: &Evaluation, view: &ClusterReading, now: Timestamp) {
        if round.storm {
            // If this write fails, the unhealthy nodes themselves still block all remediation.
            let _again_next_round = self
                .world
                .update_fleet_state(|fleet_state| fleet_state.storm = Some(now))
                .await;
        }

        for decision in &round.decisions {
            let before = view.records.get(&decision.node);
            match &decision.next_action {
                NextAction::Rest => {}
                NextAction::Keep(record) => {
                    let _again_next_round =
                        self.world.write(&decision.node, before, Some(record)).await;
                }
                NextAction::Forget => {
                    let _again_next_round = self.world.write(&decision.node, before, None).await;
                }
                NextAction::Do { .. } => self.begin(decision, view, now).await,
            }
        }

        self.release(view, now).await;
        self.note_held_back(round, view).await;
    }

    /// Stores why nodes are held back, for `heal status`. Also removes the unforced `heal now`
    /// requests of nodes that have recovered.
    async fn note_held_back(&self, round: &Evaluation, view: &ClusterReading) {
        let amend = |state: &mut FleetState| {
            state
                .held
                .retain(|node, _| view.nodes.iter().any(|seen| seen.observation.node == *node));
            for decision in &round.decisions {
                state.held.remove(&decision.node);
                if let Some(why) = decision.held_back() {
                    state.held.insert(decision.node.clone(), why);
                }
                state.requests.retain(|node, request| {
                    *node != decision.node || request.force || decision.verdict != Diagnosis::Well
                });
            }
        };

        let mut amended = view.fleet_state.clone();
        amend(&mut amended);
        if amended != view.fleet_state {
            let _again_next_round = self.world.update_fleet_state(amend).await;
        }
    }

    /// Undoes healing on nodes that match no rule any more, after settings or labels changed.
    async fn release(&mut self, view: &ClusterReading, now: Timestamp) {
        for (node, before) in &view.records {
            let is_watched = view.nodes.iter().any(|seen| seen.observation.node == *node);
            let is_running = self.running_actions.contains_key(node);
            let is_paused = view.fleet_state.pause_of(node, &before.rule, now).is_some();
            if is_watched || is_running || is_paused || view.busy.is_some() {
                continue;
            }
            let record = NodeIncident {
                phase: IncidentPhase::Undoing,
                ..before.clone()
            };
            self.start(node, Some(before), &record, HealingAction::Undo)
                .await;
        }
    }

    /// Starts the decided action, if the guards allow it and a second check confirms the failure.
    async fn begin(&mut self, decision: &NodeDecision, view: &ClusterReading, now: Timestamp) {
        let Some((record, act)) = decision.allowed_action() else {
            return;
        };
        let node = &decision.node;
        let before = view.records.get(node);

        if act != HealingAction::Undo
            && let Err(blocked) = self.confirm_failure(decision, before).await
        {
            let blocked = &blocked;
            return self.world.report(HealingEvent::Stopped { node, blocked });
        }

        if act != HealingAction::Undo && before.is_none_or(|before| !before.phase.in_flight()) {
            // If another incident has begun since this pass read the state, the guards missed it.
            let seen = view.fleet_state.last_begun();
            let begun = AtomicBool::new(false);
            let amended = self.world.update_fleet_state(|fleet_state| {
                let same = fleet_state.last_begun() == seen;
                if same {
                    fleet_state.prune(&view.records, now);
                    fleet_state.begin(node, &record.rule, now);
                }
                begun.store(same, Ordering::Relaxed);
            });
            if amended.await.is_err() || !begun.into_inner() {
                return;
            }
        }

        self.start(node, before, record, act).await;
    }

    /// Stores the intent and then spawns the action. Does nothing if the intent can't be stored.
    async fn start(
        &mut self,
        node: &str,
        before: Option<&NodeIncident>,
        record: &NodeIncident,
        act: HealingAction,
    ) {
        if !matches!(self.world.write(node, before, Some(record)).await, Ok(true)) {
            return;
        }
        if self.world.leadership_left().is_none() {
            return;
        }

        self.world
            .report(HealingEvent::Begins { node, record, act });
        let world = Arc::clone(&self.world);
        let name = node.to_owned();
        let intent = record.clone();
        let task = self.acts.spawn(async move {
            let ended = tokio::select! {
                biased;
                () = world.leadership_lost() => None,
                ended = world.perform_action(&name, &intent, act) => Some(ended),
            };
            (name, ended)
        });
        let running_action = RunningAction {
            task: task.id(),
            record: record.clone(),
            act,
            ended: None,
        };
        self.running_actions.insert(node.to_owned(), running_action);
    }

    /// Checks guard G13: probes the node again, because its state may have changed since the pass
    /// began. Skipped if the action is due to a request or an ongoing incident, not to a diagnosis.
    async fn confirm_failure(
        &mut self,
        decision: &NodeDecision,
        before: Option<&NodeIncident>,
    ) -> Result<(), BlockedByGuard> {
        let blocked = |why: &str| BlockedByGuard {
            guard: SafetyGuard::G13,
            why: why.to_owned(),
        };
        let Diagnosis::Sick { .. } = decision.verdict else {
            return Ok(());
        };

        match self.world.reread_node(&decision.node).await {
            Err(_) => Err(blocked("the second check of the node could not be run")),
            Ok(None) => Err(blocked("the node no longer exists")),
            Ok(Some(seen)) => {
                let observation = self.observe_node(&seen, self.world.now());
                let chosen = self.chosen_step(decision, before);
                match diagnose(&observation) {
                    Diagnosis::Sick {
                        fault: FailureKind::Network,
                        ..
                    } => Err(blocked(
                        "a second check shows that the node cannot reach the API server",
                    )),
                    Diagnosis::Sick { fault, .. }
                        if chosen.is_some_and(|step| !can_help(step, &observation, fault)) =>
                    {
                        Err(blocked("a second check shows a different failure"))
                    }
                    Diagnosis::Sick { .. } => Ok(()),
                    _ => Err(blocked("a second check no longer confirms the failure")),
                }
            }
        }
    }

    /// Returns the step that this pass has newly chosen. Returns `None` for other actions, and for
    /// a step that had begun before, which is finished even if the kind of failure changes.
    fn chosen_step(
        &self,
        decision: &NodeDecision,
        before: Option<&NodeIncident>,
    ) -> Option<&RemedyStep> {
        let (record, act) = decision.allowed_action()?;
        let HealingAction::Step(step) = act else {
            return None;
        };
        let has_begun = before.is_some_and(|before| before.phase == record.phase);
        if has_begun {
            return None;
        }
        self.settings.rules.get(decision.rule)?.steps.get(step)
    }

    async fn finish_action(&mut self, done: Result<(String, Option<ActionResult>), JoinError>) {
        let (node, ended) = match done {
            Ok(done) => done,
            Err(defect) => {
                // The intent is stored, so the next pass resumes the action.
                self.running_actions
                    .retain(|_, running_action| running_action.task != defect.id());
                return;
            }
        };

        match ended {
            None => {
                self.running_actions.remove(&node);
            }
            Some(ended) => {
                if let Some(running_action) = self.running_actions.get_mut(&node) {
                    let record = &running_action.record;
                    self.world.report(HealingEvent::Ended {
                        node: &node,
                        record,
                        act: running_action.act,
                        ended: &ended,
                    });
                    running_action.ended = Some(ended);
                }
                self.save().await;
            }
        }
    }

    /// Stores the results of finished actions. A failed write is retried in the next pass.
    async fn save(&mut self) {
        let now = self.world.now();
        let mut saved = Vec::new();
        for (node, running_action) in &self.running_actions {
            let Some(ended) = &running_action.ended else {
                continue;
            };
            let steps = self
                .rule(&running_action.record)
                .map(|rule| rule.steps.as_slice());
            let record = running_action.record.clone();
            let record = record.after_action(ended, steps.unwrap_or_default(), now);
            // `Ok(false)` counts as saved: another daemon has written a newer state, which wins.
            let written = self
                .world
                .write(node, Some(&running_action.record), record.as_ref())
                .await;
            if written.is_ok() || self.world.leadership_left().is_none() {
                saved.push(node.clone());
            }
        }

        for node in saved {
            self.running_actions.remove(&node);
        }
    }

    fn rule(&self, record: &NodeIncident) -> Option<&HealingRule> {
        let mut rules = self.settings.rules.iter();
        rules.find(|rule| rule.name == record.rule)
    }
}

#[cfg(test)]
mod simulation;
