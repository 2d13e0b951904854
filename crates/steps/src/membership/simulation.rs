//! Simulates two operators who replace the same dead member from two controllers, while faults
//! occur: their processes are killed or stall, answers get lost, other members die for a while, and
//! the new machine loses its disk. The plan, the step rules, the engine and the run record are the
//! real ones. The cluster, its lock and the machine are a model, and time is virtual.

use super::facts::MembershipIntent;
use super::membership_context::MembershipContext;
use super::plan::model_tests::{EtcdModel, ModelMember};
use super::plan::{MembershipOverrides, MembershipPlan, plan};
use super::step_rules;
use super::steps;
use kopsrun_cluster::ClusterView;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_journal::{
    self, EventSink, NullSink, PlannedStep, RecordedRun, RunEnd, RunEvent, RunMeta,
};
use kopsrun_step_engine::hint::HintCompleter;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The time for which the lock outlives a process that doesn't release it.
const TTL: Duration = Duration::from_secs(30);
/// The time during which faults are injected. After it, the replacement must complete.
const STORM: Duration = Duration::from_secs(600);

struct SimulatedWorld {
    dice: StdRng,
    model: EtcdModel,
    lock: Option<SimulatedLock>,
    /// The log of faults, and of membership changes with the run that made each.
    history: Vec<String>,
    /// True once no more faults are injected.
    calm: bool,
}

/// The lock of the cluster.
struct SimulatedLock {
    run: String,
    /// The time at which the lock expires, or `None` while it is being renewed.
    ends: Option<Instant>,
}

#[derive(Clone)]
struct SharedWorld(Arc<Mutex<SimulatedWorld>>);

impl SharedWorld {
    fn lock_world(&self) -> MutexGuard<'_, SimulatedWorld> {
        self.0.lock().expect("nobody panicked")
    }

    /// Returns a random number below `most`.
    fn roll(&self, most: u64) -> u64 {
        self.lock_world().dice.random_range(0..most)
    }

    /// Sleeps for a random time, which is usually short. Rarely the process stalls for longer, and
    /// doesn't renew its lock meanwhile.
    async fn wait(&self, run: &str) {
        let millis = self.roll(200);
        let stall_secs = self.roll(90);
        if millis > 0 {
            return sleep(Duration::from_millis(millis)).await;
        }
        self.set_expiry(run, Some(Instant::now() + TTL));
        sleep(Duration::from_secs(stall_secs)).await;
        self.set_expiry(run, None);
    }

    /// Sets the time at which the lock expires, if `run` holds it. An expired lock stays expired.
    fn set_expiry(&self, run: &str, until: Option<Instant>) {
        let now = Instant::now();
        if let Some(held) = &mut self.lock_world().lock
            && held.run == run
            && held.ends.is_none_or(|ends| ends > now)
        {
            held.ends = until;
        }
    }

    /// Takes the lock, or confirms that `run` still holds it (`Leased::take` and `confirm`). A lock
    /// of an earlier run on `controller` is taken over, because that run is dead.
    fn lock(&self, run: &str, controller: Option<&str>) -> Result<(), OperationError> {
        let mut world = self.lock_world();
        match &world.lock {
            Some(held)
                if held.run != run
                    && !controller.is_some_and(|name| held.run.starts_with(name))
                    && held.ends.is_none_or(|ends| ends > Instant::now()) =>
            {
                Err(OperationError::new(format!("the lock is {}'s", held.run)))
            }
            _ => {
                world.lock = Some(SimulatedLock {
                    run: run.to_owned(),
                    ends: None,
                });
                Ok(())
            }
        }
    }
}

impl SimulatedWorld {
    fn has_quorum(&self) -> bool {
        self.model.facts().view.voters().has_quorum()
    }

    /// Changes the member list under etcd's own rules: a quorum must agree, there is at most one
    /// learner, and no host has two members.
    fn change(
        &mut self,
        who: &str,
        action: &str,
        plan: &MembershipPlan,
    ) -> Result<(), OperationError> {
        if !self.has_quorum() {
            return Err(OperationError::new("etcdserver: request timed out"));
        }

        let peers = &self.model.peers;
        let on_target = peers.iter().find(|peer| peer.host == 3);
        let old = plan.old.as_ref().map(|old| old.id);
        match action {
            "remove-member" if !peers.iter().any(|peer| Some(peer.id) == old) => {
                return Ok(());
            }
            "remove-member" => assert!(
                !on_target.is_some_and(|peer| Some(peer.id) == old && peer.alive && !peer.learner),
                "a healthy member is removed"
            ),
            "add-learner" if on_target.is_some() => {
                return Err(OperationError::new("Peer URLs already exists"));
            }
            "add-learner" if peers.iter().any(|peer| !peer.alive) => {
                return Err(OperationError::new("unhealthy cluster"));
            }
            "promote" if on_target.is_none_or(|peer| !peer.alive) => {
                return Err(OperationError::new(
                    "can only promote a learner member which is in sync with leader",
                ));
            }
            _ => {}
        }

        self.history.push(format!("{who}: {action}"));
        self.model.carry_out(action, plan, false);
        assert!(self.has_quorum(), "the quorum is lost by a change");
        Ok(())
    }

    /// Injects a random event: another member dies or comes back, or the new member's machine is
    /// powered off or on, or loses its disk.
    fn inject_fault(&mut self) {
        let fault = self.dice.random_range(0..8);
        if fault < 2 {
            return self.toggle_power();
        }

        let others = self.model.peers.iter_mut().filter(|peer| peer.host != 3);
        let mut others: Vec<&mut ModelMember> = others.collect();
        if fault == 2 {
            self.model.running = false;
            self.model.data = DataDirState::None;
            self.model.certified = false;
            let new = self.model.peers.iter_mut().find(|peer| peer.host == 3);
            if let Some(new) = new {
                new.alive = false;
            }
            self.history.push("the disk is lost".to_owned());
        } else if let Some(dead) = others.iter_mut().find(|peer| !peer.alive) {
            dead.alive = true;
            self.history.push(format!("node{} is back", dead.host));
        } else {
            let at = self.dice.random_range(0..others.len());
            others[at].alive = false;
            self.history.push(format!("node{} dies", others[at].host));
        }
    }

    /// Powers the machine off, or on again. A member whose data is still there then comes back.
    fn toggle_power(&mut self) {
        let on = !self.model.running;
        let DataDirState::Of(identity) = self.model.data else {
            return;
        };
        self.model.running = on;
        let member = self
            .model
            .peers
            .iter_mut()
            .find(|peer| peer.id == identity.member);
        if let Some(member) = member {
            member.alive = on;
        }
        self.history
            .push(format!("node3 is {}", if on { "on" } else { "off" }));
    }

    /// Brings the other members back, powers the machine on, and marks the end of the faults.
    fn end_faults(&mut self) {
        let others = self.model.peers.iter_mut().filter(|peer| peer.host != 3);
        others.for_each(|peer| peer.alive = true);
        if !self.model.running {
            self.toggle_power();
        }
        self.history.push("the storm is over".to_owned());
        self.calm = true;
    }
}

/// A step of the plan that acts on the simulated world.
struct SimulatedStep {
    world: SharedWorld,
    run: String,
    plan: Arc<MembershipPlan>,
    action: &'static str,
}

impl SimulatedStep {
    fn is_old(&self, peer: &ModelMember) -> bool {
        self.plan.old.as_ref().is_some_and(|old| old.id == peer.id)
    }

    fn check_model(&self) -> Result<StepCheck, OperationError> {
        let world = self.world.lock_world();
        let model = &world.model;
        let facts = model.facts();
        let view: &ClusterView = &facts.view;
        if !view.voters().has_quorum() {
            return Err(OperationError::new("etcdserver: request timed out"));
        }

        let new = model
            .peers
            .iter()
            .find(|peer| peer.host == 3 && !self.is_old(peer));
        let member = new
            .and_then(|new| view.by_id(new.id))
            .map(|seen| &seen.member);
        let done = |is_so| {
            if is_so {
                StepCheck::Done(String::new())
            } else {
                StepCheck::Needed
            }
        };

        Ok(match self.action {
            "stop-old" => {
                step_rules::check_old_etcd("node3", model.running, model.data, view, member)
            }
            "certificates" => done(model.certified),
            "remove-member" => done(!model.peers.iter().any(|peer| self.is_old(peer))),
            "add-learner" => done(new.is_some()),
            "start" => match new {
                None => StepCheck::Blocked(OperationError::new(
                    "the new member is not in the list any more",
                )),
                Some(new) => done(new.started && new.alive),
            },
            "catch-up" => done(new.is_some_and(|new| new.alive)),
            "promote" => match new {
                None => StepCheck::Blocked(OperationError::new(
                    "the new member is not in the list any more",
                )),
                Some(new) => done(!new.learner),
            },
            "verify" => {
                if model.peers.iter().all(|peer| peer.alive && !peer.learner) {
                    StepCheck::Done("all are well".to_owned())
                } else {
                    StepCheck::Needed
                }
            }
            _ => done(true),
        })
    }

    /// Mirrors `check_removal` of the real step.
    fn check_removal(&self) -> Result<(), OperationError> {
        let world = self.world.lock_world();
        let model = &world.model;
        let view = model.facts().view;
        let Some(old) = self.plan.old.as_ref().and_then(|old| view.by_id(old.id)) else {
            return Ok(());
        };
        step_rules::removal("node3", self.plan.branch, &view, old)?;
        match step_rules::check_old_etcd("node3", model.running, model.data, &view, None) {
            StepCheck::Done(_) => Ok(()),
            _ => Err(OperationError::new("an earlier etcd has appeared again")),
        }
    }

    async fn act(&self) -> Result<(), OperationError> {
        let id = &self.run;
        let changes_members = matches!(self.action, "remove-member" | "add-learner" | "promote");
        if self.action == "remove-member" {
            self.check_removal()?;
        }
        if changes_members {
            self.world.lock(id, None)?;
        }

        self.world.wait(id).await;
        // 0 loses the request, 1 loses the answer, and 2 also interrupts a step on the machine.
        let fate = self.world.roll(40);
        if fate == 0 {
            return Err(OperationError::new("connection refused"));
        }

        {
            let mut world = self.world.lock_world();
            match self.action {
                _ if changes_members => world.change(id, self.action, &self.plan)?,
                "start" => {
                    let is_listed = world
                        .model
                        .peers
                        .iter()
                        .any(|peer| peer.host == 3 && !self.is_old(peer));
                    if !is_listed {
                        return Err(OperationError::new("it didn't join"));
                    }
                    // A learner that has started and lost its data can't restart with the same id.
                    let lost = world.model.data == DataDirState::None;
                    let new = world.model.peers.iter().find(|peer| peer.host == 3);
                    if lost && new.is_some_and(|new| new.started) {
                        return Err(OperationError::new("it didn't join"));
                    }
                    // A learner that has its data just continues, so it can't be half started.
                    let half = lost && fate == 2;
                    world.model.carry_out(self.action, &self.plan, half);
                }
                "catch-up" | "verify" => {}
                action => world.model.carry_out(action, &self.plan, fate == 2),
            }
        }

        self.world.wait(id).await;
        match fate {
            1 | 2 => Err(OperationError::new("connection lost")),
            _ => Ok(()),
        }
    }

    /// Mirrors `undo` of the steps `add_learner` and `start`.
    async fn undo(&self) -> Result<String, OperationError> {
        let mut world = self.world.lock_world();
        let learner = |peer: &ModelMember| peer.host == 3 && peer.learner && !self.is_old(peer);
        let voter = |peer: &ModelMember| peer.host == 3 && !peer.learner && !self.is_old(peer);
        match self.action {
            "add-learner" => world.model.peers.retain(|peer| !learner(peer)),
            _ if world.model.peers.iter().any(voter) => {}
            _ => {
                world.model.running = false;
                world.model.data = DataDirState::None;
                world
                    .model
                    .peers
                    .iter_mut()
                    .filter(|peer| learner(peer))
                    .for_each(|peer| peer.alive = false);
            }
        }
        Ok(String::new())
    }

    async fn check(&self) -> Result<StepCheck, OperationError> {
        self.world.wait(&self.run).await;
        self.check_model()
    }

    /// Builds a step that the engine treats like the `real` step.
    fn bind(self, real: &StepDefinition<MembershipContext>) -> SharedStep {
        let mut step = StepDefinition::new(self.action, Self::check, Self::act)
            .undo(Self::undo)
            .undo_only_if(|step| matches!(step.action, "add-learner" | "start"));
        step.planned = real.planned.clone();
        step.tolerates_lost_answer = real.tolerates_lost_answer;
        step.bind_context(&Arc::new(self))
    }
}

/// An operator at a controller, who repeats the same command until it succeeds.
struct SimulatedOperator {
    world: SharedWorld,
    name: &'static str,
    /// The directory of the run records. Only some histories have one, because writing and reading
    /// records takes most of the time.
    runs: Option<PathBuf>,
    intent: Option<MembershipIntent>,
    overrides: MembershipOverrides,
    typed: usize,
}

impl SimulatedOperator {
    /// Reopens the previous run or creates a new one. Returns the run's id and its event sink.
    fn record(&mut self) -> (String, Box<dyn EventSink>) {
        let id = |typed| format!("{}-{typed}", self.name);
        let Some(runs) = &self.runs else {
            self.typed += 1;
            return (id(self.typed), Box::new(NullSink));
        };
        if self.world.roll(2) == 0
            && let Ok(run) = RecordedRun::reopen(runs, &id(self.typed), "root", None)
        {
            return (id(self.typed), Box::new(run));
        }
        self.typed += 1;
        let mut meta = RunMeta::new("replace-node", &[], Vec::new());
        meta.id = id(self.typed);
        let run = RecordedRun::create(runs, meta, None).expect("a run");
        (id(self.typed), Box::new(run))
    }

    /// Runs the command once. Returns true if nothing is left to do.
    async fn run_command(&mut self) -> bool {
        let (id, record) = self.record();
        let end = self.attempt(&id, record.as_ref()).await;
        let finished = RunEvent::RunFinished {
            end,
            exit_code: 0,
            message: None,
            next: Vec::new(),
            commands: None,
        };
        record.emit_synced(finished).expect("recorded");
        end == RunEnd::Done
    }

    async fn attempt(&mut self, run: &str, record: &dyn EventSink) -> RunEnd {
        self.world.wait(run).await;
        if self.world.lock(run, Some(self.name)).is_err() {
            return RunEnd::Refused;
        }
        // This guard is dropped if the process is killed, and the lock then expires by itself.
        let kept = HeldLock(self.world.clone(), run.to_owned());
        let end = self.replace(run, record).await;
        self.world.set_expiry(&kept.1, Some(Instant::now()));
        end
    }

    async fn replace(&mut self, run: &str, record: &dyn EventSink) -> RunEnd {
        let mut model = self.world.lock_world().model.clone();
        model.intent.clone_from(&self.intent);
        let facts = model.facts();
        let all_well =
            |model: &EtcdModel| model.peers.iter().all(|peer| peer.alive && !peer.learner);
        self.world.wait(run).await;

        let plan = match plan(&facts, self.overrides) {
            Ok(plan) => Arc::new(plan),
            // The other operator has already finished the replacement.
            Err(_) if all_well(&model) && model.peers.iter().any(|peer| peer.host == 3) => {
                return RunEnd::Done;
            }
            Err(_) => return RunEnd::Refused,
        };
        self.intent = Some(plan.intent(&facts));

        let steps = plan.steps.iter().map(|planned| {
            let step = SimulatedStep {
                world: self.world.clone(),
                run: run.to_owned(),
                plan: Arc::clone(&plan),
                action: planned.step.id,
            };
            step.bind(&(planned.step.define)(&steps::StepNames::default()))
        });
        let steps: Vec<SharedStep> = steps.collect();

        let planned: Vec<PlannedStep> = steps
            .iter()
            .map(|step| kopsrun_step_engine::planned_step(step.as_ref()))
            .collect();
        let shown = record.emit_synced(RunEvent::Plan {
            title: String::new(),
            notes: Vec::new(),
            details: Vec::new(),
            steps: planned,
        });
        shown.expect("recorded");

        let ended = kopsrun_step_engine::run(
            &steps,
            record,
            &HintCompleter::default(),
            &CancellationToken::new(),
        )
        .await;
        ended.expect("recorded").end
    }

    async fn member_change(mut self) {
        loop {
            let calm = self.world.lock_world().calm;
            // While faults are injected, most runs are killed after a random time.
            let life = Duration::from_millis(self.world.roll(60_000));
            let done = if !calm && self.world.roll(3) > 0 {
                timeout(life, self.run_command()).await.unwrap_or(false)
            } else {
                self.run_command().await
            };
            if done && calm {
                return;
            }
            let pause = self.world.roll(40);
            sleep(Duration::from_secs(1 + pause)).await;
        }
    }
}

/// The lock of a live process. When this guard is dropped, the lock expires after [`TTL`].
struct HeldLock(SharedWorld, String);

impl Drop for HeldLock {
    fn drop(&mut self) {
        self.0.set_expiry(&self.1, Some(Instant::now() + TTL));
    }
}

async fn history(seed: u64, directory: &Path) -> SharedWorld {
    let mut dice = StdRng::seed_from_u64(seed);
    let count = [3, 5][dice.random_range(0..2)];
    let world = SharedWorld(Arc::new(Mutex::new(SimulatedWorld {
        dice,
        model: EtcdModel::new(count, 3, false),
        lock: None,
        history: Vec::new(),
        calm: false,
    })));

    let begin = Instant::now();
    let operators = ["first", "second"].map(|name| {
        let operator = SimulatedOperator {
            world: world.clone(),
            name,
            runs: seed.is_multiple_of(20).then(|| directory.join(name)),
            intent: None,
            overrides: MembershipOverrides {
                discard_data: seed.is_multiple_of(2),
                ..MembershipOverrides::default()
            },
            typed: 0,
        };
        operator.member_change()
    });

    let storm = async {
        while begin.elapsed() < STORM {
            let pause = world.roll(60);
            sleep(Duration::from_secs(1 + pause)).await;
            world.lock_world().inject_fault();
        }
        world.lock_world().end_faults();
    };

    let all = futures::future::join(storm, futures::future::join_all(operators));
    timeout(STORM * 3, all).await.unwrap_or_else(|_| {
        let world = world.lock_world();
        panic!(
            "it doesn't come to its end: {:#?}\n{:#?}",
            world.history, world.model
        )
    });
    world
}

#[test]
fn two_operators_in_a_storm_lose_nothing_and_come_to_an_end() {
    fuzz_support::histories("replacements", simulate_seed);
}

fn simulate_seed(seed: u64) {
    // Use memory instead of a disk, because thousands of records are synced.
    let directory = tempfile::tempdir_in("/dev/shm").expect("a directory");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    let world = runtime.block_on(history(seed, directory.path()));

    let world = world.lock_world();
    let peers = &world.model.peers;
    let all_healthy = peers
        .iter()
        .all(|peer| peer.alive && peer.started && !peer.learner);
    let new = peers
        .iter()
        .filter(|peer| peer.host == 3 && peer.id >= 200)
        .count();
    assert!(
        all_healthy && new == 1,
        "seed {seed}: {:#?}\n{peers:#?}",
        world.history
    );

    for name in ["first", "second"] {
        for run in kopsrun_journal::list(&directory.path().join(name)).expect("runs") {
            let id = &run.meta.id;
            let read = kopsrun_journal::open(&directory.path().join(name), id);
            assert!(read.is_ok(), "seed {seed}, run {id}: {:?}", read.err());
        }
    }
}
