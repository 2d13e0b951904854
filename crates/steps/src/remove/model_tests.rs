//! Plays the histories of `make chaos` on a model of a cluster. The real rules of kopsrun decide
//! on refusals, hints and exit codes. The model has its own scheduler.
//!
//! The model has the two workers and their pods. It has no hosts, etcd or certificates, and it
//! skips every check that needs a live cluster.

use super::losses::NodeLosses;
use super::plan::check_rules;
use super::{RemoveFacts, RemoveGoal, RemoveOptions};
use crate::outcome::{ClusterHealth, report_outcome};
use fuzz_support::chaos::{
    ChaosEvent, ChaosFault, ChaosOutcome, ChaosWorld, ClusterSample, WORKERS, generate_history,
    play_history, shrink_history,
};
use kopsrun_cluster::kube::{Node, Pod};
use kopsrun_facts::node::selector::HOSTNAME;
use kopsrun_facts::placement::PodPlacement;
use kopsrun_facts::pod_census::PodCensus;
use kopsrun_facts::test_objects::{make_node, make_pod, make_volume, use_claim};
use kopsrun_facts::volumes::ClaimedVolumes;
use kopsrun_facts::workloads::WorkloadSet;
use kopsrun_step_engine::hint::{list_commands, suggest_command};
use kopsrun_step_engine::report::OperationReport;
use kopsrun_step_engine::{OperationError, PlanEffects};
use serde_json::json;
use std::sync::LazyLock;

const APPS: [&str; 2] = ["db", "web"];

/// For each worker, its node without and with a taint. These objects are built once, because
/// parsing them for each command would take most of the test's time.
static NODES: LazyLock<[[Node; 2]; 2]> = LazyLock::new(|| {
    let tainted = json!({ "taints": [{ "key": "chaos", "effect": "NoSchedule" }] });
    WORKERS.map(|name| [json!({}), tainted.clone()].map(|spec| make_node(name, spec)))
});

/// For each worker, one pod of each application, in the order of `APPS`.
static PODS: LazyLock<[[Pod; 2]; 2]> = LazyLock::new(|| {
    WORKERS.map(|name| {
        [
            make_pod("db", name, use_claim()),
            make_pod("web", name, json!({})),
        ]
    })
});

static VOLUMES: LazyLock<ClaimedVolumes> = LazyLock::new(|| {
    ClaimedVolumes::new(vec![make_volume(
        json!({ "local": { "path": "/srv/db" } }),
        HOSTNAME,
        WORKERS[0],
    )])
});

#[derive(Debug, Clone, Copy, Default)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "faults don't depend on each other"
)]
struct ModelWorker {
    /// The number of times that the worker has joined the cluster again.
    generation: u32,
    is_removed: bool,
    is_cordoned: bool,
    is_tainted: bool,
    is_off: bool,
    is_lost: bool,
}

impl ModelWorker {
    fn is_ready(self) -> bool {
        !self.is_removed && !self.is_off && !self.is_lost
    }
}

struct ClusterModel {
    workers: [ModelWorker; 2],
    /// For each pod, the indices of its application and its worker (`None` while it is Pending).
    pods: Vec<(usize, Option<usize>)>,
    can_start_pods: bool,
    /// True if the first worker has the database's directory.
    has_data: bool,
    /// A simulated defect of kopsrun that the histories must find, or empty for no defect.
    defect: &'static str,
}

impl ClusterModel {
    fn new(defect: &'static str) -> Self {
        Self {
            workers: Default::default(),
            pods: vec![(0, Some(0)), (1, Some(0)), (1, Some(1))],
            can_start_pods: true,
            has_data: true,
            defect,
        }
    }

    fn schedule(&mut self) {
        let is_open =
            |worker: ModelWorker| worker.is_ready() && !worker.is_cordoned && !worker.is_tainted;
        for (app, at) in self
            .pods
            .iter_mut()
            .filter(|(_, at)| at.is_none() && self.can_start_pods)
        {
            *at = (0..=*app).rev().find(|index| is_open(self.workers[*index]));
        }
    }

    fn evict(&mut self, worker: usize) {
        self.workers[worker].is_cordoned = true;
        for (_, at) in &mut self.pods {
            *at = at.filter(|at| *at != worker);
        }
        self.schedule();
    }

    fn join(&mut self, index: usize) {
        let old = self.workers[index];
        self.workers[index] = ModelWorker {
            generation: old.generation + 1,
            is_tainted: old.is_tainted,
            ..ModelWorker::default()
        };
        self.schedule();
    }

    fn is_running(&self, app: usize, at: Option<usize>) -> bool {
        at.is_some_and(|at| self.workers[at].is_ready()) && (app != 0 || self.has_data)
    }

    fn list_objects(&self) -> (Vec<Node>, Vec<Pod>) {
        let registered = self
            .workers
            .iter()
            .enumerate()
            .filter(|(_, worker)| !worker.is_removed);
        let nodes = registered.map(|(index, worker)| {
            let mut node = NODES[index][usize::from(worker.is_tainted)].clone();
            node.spec.get_or_insert_default().unschedulable = Some(worker.is_cordoned);
            if !worker.is_ready() {
                node.status = None;
            }
            node
        });

        let pods = self.pods.iter().map(|&(app, at)| {
            let mut pod = PODS[at.unwrap_or(0)][app].clone();
            if !self.is_running(app, at) {
                pod.status = None;
            }
            let spec = pod.spec.get_or_insert_default();
            if at.is_none() {
                spec.node_name = None;
            }
            pod
        });

        (nodes.collect(), pods.collect())
    }

    fn read_health(&self) -> ClusterHealth {
        let (nodes, pods) = self.list_objects();
        let registered = WORKERS
            .iter()
            .zip(self.workers)
            .filter(|(_, worker)| !worker.is_removed);
        ClusterHealth {
            nodes: registered
                .map(|(name, worker)| ((*name).to_owned(), worker.is_ready()))
                .collect(),
            workloads: WorkloadSet::count_pods(&pods, &Default::default(), &nodes),
            ..ClusterHealth::default()
        }
    }

    /// Applies the real rules to a drain, a removal or a replacement. Returns the effects of the
    /// plan, or the refusal.
    fn plan_leaving(&self, index: usize, words: &[String]) -> Result<PlanEffects, OperationError> {
        let name = WORKERS[index];
        let worker = self.workers[index];

        let has = |word: &str| words.iter().any(|given| given == word);
        let mut options = RemoveOptions {
            node: name.to_owned(),
            goal: if has("drain") {
                RemoveGoal::Drain
            } else {
                RemoveGoal::Remove
            },
            fenced: has("--fenced"),
            abandon_volumes: has("--abandon-volumes"),
            replaced: has("replace-node"),
            ..RemoveOptions::default()
        };
        options.drain.allow_downtime =
            has("--skip-check=downtime") || self.defect == "consent is assumed";

        let (nodes, pods) = self.list_objects();
        let own_pods = pods
            .iter()
            .filter(|pod| kopsrun_cluster::kube::node_of(pod) == Some(name));
        let evicted: Vec<_> = own_pods.cloned().collect();
        let census = PodCensus::from_pods(&pods);
        let placement = PodPlacement::new(&nodes, &census, &VOLUMES);
        let leaves = options.goal == RemoveGoal::Remove;
        let facts = RemoveFacts {
            there: !worker.is_removed,
            ready: if worker.is_ready() { "True" } else { "Unknown" }.to_owned(),
            unreachable: (leaves && worker.is_off).then(|| OperationError::new("no route")),
            other_machine: leaves && worker.is_lost && !worker.is_off,
            at_stake: NodeLosses::find(
                &options, name, &nodes, &pods, &VOLUMES, &placement, &evicted,
            ),
            ..RemoveFacts::for_test(name)
        };

        check_rules(&facts, &options).map_err(OperationError::from)?;
        Ok(facts.list_effects(&options))
    }

    /// Applies the command in `words` to one worker. `steps` is the number of steps that finish
    /// before kopsrun is killed.
    fn change_worker(
        &mut self,
        index: usize,
        words: &[String],
        steps: usize,
    ) -> Result<PlanEffects, OperationError> {
        let worker = self.workers[index];
        let verb = words[usize::from(words[0] == "node")].as_str();

        let mut effects = PlanEffects::default();
        match verb {
            "uncordon" => self.workers[index].is_cordoned = false,
            "add-node" if worker.is_removed && !worker.is_off => self.join(index),
            "patch" if worker.is_ready() => {
                self.evict(index);
                self.workers[index].is_cordoned = worker.is_cordoned || steps < 2;
            }
            "drain" | "remove-node" | "replace-node"
                if !(worker.is_removed || verb == "replace-node" && worker.is_off) =>
            {
                self.workers[index].is_cordoned |=
                    self.defect == "the cordon comes before the rules";
                effects = self.plan_leaving(index, words)?;
                self.evict(index);
                self.workers[index].is_removed = verb != "drain" && steps > 1;
                if verb == "replace-node" && steps > 2 {
                    self.join(index);
                }
            }
            _ => return Err(OperationError::new("the worker is in no state for that")),
        }

        self.schedule();
        Ok(effects)
    }
}

fn to_outcome(code: u8, why: OperationError) -> ChaosOutcome {
    let hints = list_commands(&why.hints).into_iter();
    ChaosOutcome {
        code: code.into(),
        hints: hints.map(|command| vec![command.argv]).collect(),
        text: why.message,
    }
}

impl ChaosWorld for ClusterModel {
    fn inject(&mut self, fault: ChaosFault, host: &'static str) {
        let Some(index) = WORKERS.iter().position(|name| *name == host) else {
            return;
        };

        let worker = &mut self.workers[index];
        match fault {
            ChaosFault::PowerOff | ChaosFault::Cable => worker.is_off = true,
            ChaosFault::LostMachine => {
                worker.is_lost = true;
                self.has_data &= index != 0;
            }
            ChaosFault::SleepingFlag | ChaosFault::DeadWebhook => self.can_start_pods = false,
            ChaosFault::Cordon => worker.is_cordoned = true,
            ChaosFault::Taint => worker.is_tainted = true,
            ChaosFault::ScaleUp => self.pods.push((1, None)),
            _ => {}
        }

        self.schedule();
    }

    fn repair_by_hand(&mut self) {
        for worker in &mut self.workers {
            worker.is_off = false;
            worker.is_cordoned = false;
            worker.is_tainted = false;
        }
        self.can_start_pods = true;
        self.has_data = true;
        self.schedule();
    }

    fn run_command(
        &mut self,
        words: &[String],
        kill_at_step: Option<usize>,
    ) -> Option<ChaosOutcome> {
        let Some(index) = WORKERS
            .iter()
            .position(|name| words.iter().any(|word| word == name))
        else {
            for index in 0..WORKERS.len() {
                let worker = self.workers[index];
                if words[0] == "recover" && !worker.is_off && !worker.is_ready() {
                    self.join(index);
                }
            }
            return Some(ChaosOutcome::default());
        };

        let before = self.read_health();
        let effects = match self.change_worker(index, words, kill_at_step.unwrap_or(usize::MAX)) {
            Ok(_) if kill_at_step.is_some() => return None,
            Ok(effects) => effects,
            Err(mut why) => {
                if self.defect == "a hint names the same command" {
                    let mut same = suggest_command("try this", "kopsrun");
                    for word in words {
                        same = same.words(word.clone().leak());
                    }
                    why.hints = vec![same];
                }
                return Some(to_outcome(5, why));
            }
        };

        let mut worse = self.read_health().find_regressions(&before, &effects);
        if self.defect == "the steps are believed" {
            worse.clear();
        }
        let report = report_outcome(OperationReport::done(""), worse, Vec::new());
        Some(to_outcome(report.exit_code, report.to_failure()))
    }

    fn take_sample(&mut self) -> ClusterSample {
        let workers = || WORKERS.iter().zip(self.workers);
        let count = |app| {
            self.pods
                .iter()
                .filter(|pod| pod.0 == app && self.is_running(pod.0, pod.1))
                .count()
        };

        ClusterSample {
            ready_nodes: workers()
                .filter(|(_, worker)| worker.is_ready())
                .map(|(name, _)| (*name).to_owned())
                .collect(),
            ready_pods: APPS
                .iter()
                .enumerate()
                .map(|(app, name)| ((*name).to_owned(), count(app)))
                .collect(),
            identities: workers()
                .map(|(name, one)| format!("{name} {} {}", one.generation, one.is_cordoned))
                .collect(),
        }
    }

    fn check_whole(&mut self) -> Result<(), String> {
        if self.pods.iter().all(|&(app, at)| self.is_running(app, at)) {
            Ok(())
        } else {
            Err(format!("{:?} on {:?}", self.pods, self.workers))
        }
    }
}

/// Plays the history of `seed`. If it breaks a rule, returns the shrunk history and the reason.
fn find_failure(seed: u64, defect: &'static str) -> Option<(Vec<ChaosEvent>, String)> {
    let play = |history: &[ChaosEvent]| play_history(&mut ClusterModel::new(defect), history).err();
    let history = generate_history(seed);
    play(&history)?;
    let history = shrink_history(history, |shorter| play(shorter).is_some());
    let why = play(&history)?;
    Some((history, why))
}

#[test]
fn no_history_breaks_a_rule() {
    fuzz_support::histories("chaos", |seed| assert_eq!(find_failure(seed, ""), None));
}

#[test]
fn each_rule_finds_its_defect_in_a_short_history() {
    for (defect, rule) in [
        ("consent is assumed", "worse than before"),
        ("the steps are believed", "worse than before"),
        ("the cordon comes before the rules", "a refusal has changed"),
        ("a hint names the same command", "don't lead out"),
    ] {
        let (history, why) = (0..200)
            .find_map(|seed| find_failure(seed, defect))
            .expect(defect);
        assert!(
            why.contains(rule) && history.len() <= 3,
            "{defect}: {history:?}: {why}"
        );
    }
}
