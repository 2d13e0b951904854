//! Random histories of a cluster, and the rules that hold in all of them. `make chaos` plays them on real machines, `make test` on a model.
//!
//! After a command has failed, the player does what its hints say. What only a person can do, it does when no hint is left.

use crate::RandomNumbers;
use std::collections::{BTreeMap, BTreeSet};

pub const PLANES: [&str; 3] = ["node1", "node2", "node3"];
pub const WORKERS: [&str; 2] = ["node4", "node5"];
const MOST_HINTS: usize = 5;
/// With these, the operator has agreed to lose pods.
const CONSENT: [&str; 2] = ["--skip-check=downtime", "--abandon-volumes"];
/// They change nothing, so they lead nowhere by themselves.
const READ_ONLY: [&str; 6] = ["status", "doctor", "runs", "list", "exec", "--plan"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChaosFault {
    PowerOff,
    Cable,
    /// An empty machine has its address.
    LostMachine,
    FullDisk,
    StoppedKubelet,
    ExpiredCertificate,
    /// All schedulers get a flag that ends them at their next start.
    SleepingFlag,
    /// An admission webhook for pods without a backend.
    DeadWebhook,
    /// By hand, as the next two.
    Cordon,
    Taint,
    ScaleUp,
}

const FAULTS: [ChaosFault; 11] = [
    ChaosFault::PowerOff,
    ChaosFault::Cable,
    ChaosFault::LostMachine,
    ChaosFault::FullDisk,
    ChaosFault::StoppedKubelet,
    ChaosFault::ExpiredCertificate,
    ChaosFault::SleepingFlag,
    ChaosFault::DeadWebhook,
    ChaosFault::Cordon,
    ChaosFault::Taint,
    ChaosFault::ScaleUp,
];

/// `HOST` is any host, `WORKER` a worker.
const COMMANDS: [&str; 17] = [
    "node drain HOST",
    "node uncordon HOST",
    "patch --reboot always --limit HOST",
    "patch --reboot always --limit kube_node",
    "replace-node HOST",
    "remove-node WORKER",
    "add-node WORKER",
    "certs renew --limit HOST",
    "recover",
    "heal --once",
    "upgrade",
    "backup create",
    "replace-node WORKER --in-place",
    "certs rotate",
    "certs rotate --commit",
    "certs rotate --rollback",
    "apply",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChaosEvent {
    Fault(ChaosFault, &'static str),
    Command(String),
    /// kopsrun is killed when so many steps have begun, and nobody finishes its work.
    KilledCommand(String, usize),
    /// A person removes the faults, and runs `recover`.
    Repair,
}

pub fn generate_history(seed: u64) -> Vec<ChaosEvent> {
    let mut dice = RandomNumbers(seed);
    let (mut worker, mut host) = (WORKERS[0], WORKERS[0]);
    let mut event = |dice: &mut RandomNumbers| {
        // Most faults come from two things that happen to one host.
        if dice.roll(2) == 0 {
            worker = dice.pick(&WORKERS);
            host = if dice.roll(3) == 0 {
                dice.pick(&PLANES)
            } else {
                worker
            };
        }
        let command = dice
            .pick(&COMMANDS)
            .replace("HOST", host)
            .replace("WORKER", worker);
        match dice.roll(11) {
            0..4 => ChaosEvent::Fault(FAULTS[dice.roll(FAULTS.len())], host),
            4..8 => ChaosEvent::Command(command),
            8 | 9 => ChaosEvent::KilledCommand(command, 1 + dice.roll(4)),
            _ => ChaosEvent::Repair,
        }
    };
    (0..8 + dice.roll(7)).map(|_| event(&mut dice)).collect()
}

/// What a cluster is like, by means that aren't kopsrun's.
#[derive(Debug, Clone, Default)]
pub struct ClusterSample {
    pub ready_nodes: BTreeSet<String>,
    /// By application.
    pub ready_pods: BTreeMap<String, usize>,
    /// Of nodes with their cordons, and of running pods. After a refusal each is still there.
    pub identities: BTreeSet<String>,
}

/// How a command has ended.
#[derive(Debug, Clone, Default)]
pub struct ChaosOutcome {
    pub code: i32,
    /// The last lines.
    pub text: String,
    /// For each hint that has commands: their words. Options alone are added to the command.
    pub hints: Vec<Vec<Vec<String>>>,
}

pub trait ChaosWorld {
    fn inject(&mut self, fault: ChaosFault, host: &'static str);

    /// Removes all faults that no kopsrun command can.
    fn repair_by_hand(&mut self);

    /// `words` are those after `kopsrun`. None: it was killed.
    fn run_command(
        &mut self,
        words: &[String],
        kill_at_step: Option<usize>,
    ) -> Option<ChaosOutcome>;

    fn take_sample(&mut self) -> ClusterSample;

    /// After the last repair: the cluster is whole, and has every acknowledged write.
    ///
    /// # Errors
    /// What is wrong.
    fn check_whole(&mut self) -> Result<(), String>;
}

fn split_words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// # Errors
/// The first rule that is broken.
pub fn play_history(world: &mut impl ChaosWorld, history: &[ChaosEvent]) -> Result<(), String> {
    for event in history.iter().chain([&ChaosEvent::Repair]) {
        match event {
            ChaosEvent::Fault(fault, host) => world.inject(*fault, host),
            ChaosEvent::KilledCommand(line, step) => {
                drop(run_checked(world, &split_words(line), Some(*step))?);
            }
            ChaosEvent::Command(line) => {
                if follow_hints(world, &split_words(line))?.is_some() {
                    repair_cluster(world)?;
                    follow_hints(world, &split_words(line))?.map_or(Ok(()), Err)?;
                }
            }
            ChaosEvent::Repair => repair_cluster(world)?,
        }
    }
    world.check_whole()
}

fn repair_cluster(world: &mut impl ChaosWorld) -> Result<(), String> {
    world.repair_by_hand();
    follow_hints(world, &split_words("recover"))?.map_or(Ok(()), Err)
}

fn run_checked(
    world: &mut impl ChaosWorld,
    words: &[String],
    kill_at_step: Option<usize>,
) -> Result<Option<ChaosOutcome>, String> {
    let before = world.take_sample();
    let Some(outcome) = world.run_command(words, kill_at_step) else {
        return Ok(None);
    };
    let after = world.take_sample();
    let has_word = |word: &str| words.iter().any(|own| own == word);
    let mut lost_nodes = before.ready_nodes.difference(&after.ready_nodes);
    let has_fewer =
        |(app, count): (&String, &usize)| after.ready_pods.get(app).unwrap_or(&0) < count;
    let is_worse = lost_nodes.any(|node| !(has_word("remove-node") && has_word(node)))
        || before.ready_pods.iter().any(has_fewer) && !CONSENT.into_iter().any(has_word);
    let broken = match outcome.code {
        0 if is_worse => "exit code 0, and the cluster is worse than before",
        5 | 6 if !before.identities.is_subset(&after.identities) => {
            "a refusal has changed something"
        }
        0 | 2 | 3 | 5 | 6 => return Ok(Some(outcome)),
        _ => "an exit code that no operation has",
    };
    Err(format!(
        "{}: {broken}\n{outcome:?}\nbefore: {before:?}\nafter: {after:?}",
        words.join(" ")
    ))
}

/// None: the goal is reached, or refused for good. Otherwise why the hints don't lead out.
fn follow_hints(world: &mut impl ChaosWorld, goal: &[String]) -> Result<Option<String>, String> {
    let (mut goal, mut tried) = (goal.to_vec(), Vec::new());
    let mut next = vec![goal.clone()];
    loop {
        let mut failed = None;
        for words in next {
            let outcome = run_checked(world, &words, None)?.unwrap_or_default();
            if outcome.code != 0 {
                failed = Some((words, outcome));
                break;
            }
            if words[0] == "resume" || words.starts_with(&goal) {
                return Ok(None);
            }
        }
        let Some((words, outcome)) = failed else {
            next = vec![goal.clone()];
            continue;
        };
        let complete = |hint: &Vec<String>| match hint.split_first() {
            Some((first, rest)) if first == "kopsrun" => rest.to_vec(),
            _ => {
                // It takes the place of the same option.
                let own = words.iter().position(|word| Some(word) == hint.first());
                let mut words = words.clone();
                if let Some(own) = own {
                    words.drain(own..words.len().min(own + hint.len()));
                }
                [&words[..], hint].concat()
            }
        };
        let hints = outcome
            .hints
            .iter()
            .map(|commands| Vec::from_iter(commands.iter().map(complete)));
        let changes_something = |commands: &Vec<Vec<String>>| {
            commands
                .iter()
                .any(|words| !words.iter().any(|word| READ_ONLY.contains(&word.as_str())))
        };
        let hints = Vec::from_iter(hints.filter(changes_something));
        let Some(hint) = hints
            .iter()
            .find(|hint| !tried.contains(*hint))
            .filter(|_| tried.len() < MOST_HINTS)
        else {
            // "node4 is no node" needs no way out, if nothing is broken.
            let is_final = outcome.code == 5 && hints.is_empty() && goal[0] != "recover";
            return Ok((!is_final).then(|| {
                format!(
                    "{}: these hints don't lead out: {tried:?}\n{}",
                    goal.join(" "),
                    outcome.text
                )
            }));
        };
        let is_narrower = hint[0][0] == goal[0] && hint[0].iter().any(|word| word == "--limit");
        if hint[0].starts_with(&goal) || is_narrower {
            goal.clone_from(&hint[0]);
        }
        next = hint.clone();
        tried.push(hint.clone());
    }
}

/// Leaves out every event without which it still fails.
pub fn shrink_history(
    mut history: Vec<ChaosEvent>,
    mut fails: impl FnMut(&[ChaosEvent]) -> bool,
) -> Vec<ChaosEvent> {
    for index in (0..history.len()).rev() {
        let shorter = [&history[..index], &history[index + 1..]].concat();
        if fails(&shorter) {
            history = shorter;
        }
    }
    history
}
