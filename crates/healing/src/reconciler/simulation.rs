//! A simulation in virtual time, with random faults, operators who cordon and uncordon, and two
//! daemons that die, freeze or are cut off at any moment. The invariants in `must_hold` must always
//! hold, and in the end all changes of healing must be undone.

use super::*;
use crate::leader_election::{LeaderStatus, LeaseStore, PendingElection};
use crate::policy::{ApiStatus, CheckResult, CordonStatus, EtcdCount, FleetState, SshStatus};
use crate::settings::{RemedyKind, StepKind};
use futures::future::{BoxFuture, ready};
use kopsrun_cluster::kube::{KubeError, Lease, WriteResult};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

const WORKERS: usize = 9;
const CONTROL_PLANE_COUNT: usize = 3;
const DAEMONS: usize = 2;
const SETTINGS: &str = r#"{
  "mode": "act", "every": "15s",
  "brake": {"cooldown": "3m", "per_hour": 6},
  "rules": [
    {"name": "workers", "nodes": "worker", "grace": "1m", "healthy_for": "1m",
     "checks": [{"kind": "condition", "for": "1m"}, {"kind": "script", "run": "check", "fail_after": 2}],
     "isolate": {"taint": "unhealthy=true:NoSchedule", "drain": {}},
     "steps": [{"restart-service": "kubelet", "wait": "1m"}, {"reboot": {"cloud": "c"}, "wait": "3m"}, {"replace": "c", "wait": "5m"}],
     "attempts": {"max": 5, "within": "1h", "backoff": "1m", "backoff_max": "5m"}},
    {"name": "planes", "nodes": "plane", "grace": "1m", "healthy_for": "1m",
     "checks": [{"kind": "condition", "for": "1m"}],
     "steps": [{"restart-service": "kubelet", "wait": "1m"}, {"reboot": {"cloud": "c"}, "wait": "3m"}]}
  ],
  "clouds": {"c": {}}
}"#;

#[derive(Debug, Clone, Default)]
struct SimulatedNode {
    machine_dead: bool,
    kubelet_dead: bool,
    check_bad: bool,
    check_broken: bool,
    boot: u32,
    /// The time at which a reboot ends.
    down_until: Option<Instant>,
    cordon: Option<&'static str>,
    taint: bool,
    record: Option<NodeIncident>,
}

#[derive(Debug, Default)]
struct SimulatedCluster {
    nodes: BTreeMap<String, SimulatedNode>,
    fleet_state: FleetState,
    api_down: bool,
    /// True if the kubelets can't reach the API server, while all other clients can.
    balancer_down: bool,
    /// True if the daemons can't reach the hosts.
    cut_off: bool,
    /// The daemons that can't reach the API server, but still reach the hosts and the cloud.
    without_api: BTreeSet<usize>,
    lease: Option<Lease>,
    version: u64,
    /// The daemon that is running an action, by node.
    acting: BTreeMap<String, usize>,
    /// The offset of the wall clock, in seconds.
    clock: i64,
    acts: usize,
    /// The time of the last random event. A daemon that acts at that instant can't know of it.
    changed: Option<Instant>,
    broken: Vec<String>,
}

const OURS: &str = "healing";
const PERSON: &str = "alice";

impl SimulatedNode {
    fn is_up(&self) -> bool {
        !self.machine_dead && self.down_until.is_none_or(|until| until <= Instant::now())
    }

    fn is_ready(&self, cluster: &SimulatedCluster) -> bool {
        self.is_up() && !self.kubelet_dead && !cluster.balancer_down
    }

    fn mend(&mut self) {
        self.machine_dead = false;
        self.kubelet_dead = false;
        self.check_bad = false;
        self.check_broken = false;
    }
}

struct SimulatedEnvironment {
    settings: Arc<HealSettings>,
    cluster: Arc<Mutex<SimulatedCluster>>,
    rng: Mutex<StdRng>,
    begin: Instant,
    daemon: usize,
    leader_status: LeaderStatus,
}

/// The connection of one daemon, given by its index, to the Lease.
struct SimulatedLeaseLink(Arc<Mutex<SimulatedCluster>>, usize);

impl SimulatedLeaseLink {
    fn ask<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut SimulatedCluster) -> T,
    ) -> BoxFuture<'_, Result<T, KubeError>> {
        let mut cluster = self.0.lock().expect("no panic");
        let answer = if cluster.api_down || cluster.without_api.contains(&self.1) {
            Err(KubeError::Config("no answer".to_owned()))
        } else {
            Ok(change(&mut cluster))
        };
        Box::pin(ready(answer))
    }
}

fn write(cluster: &mut SimulatedCluster, mut lease: Lease) -> WriteResult<Lease> {
    let known = cluster.lease.as_ref();
    let known = known.and_then(|lease| lease.metadata.resource_version.clone());
    if known != lease.metadata.resource_version {
        return WriteResult::Conflict;
    }
    cluster.version += 1;
    lease.metadata.resource_version = Some(cluster.version.to_string());
    cluster.lease = Some(lease.clone());
    WriteResult::Done(lease)
}

impl LeaseStore for SimulatedLeaseLink {
    fn get(&self) -> BoxFuture<'_, Result<Option<Lease>, KubeError>> {
        self.ask(|cluster| cluster.lease.clone())
    }

    fn create(&self, lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>> {
        self.ask(|cluster| write(cluster, lease))
    }

    fn replace(&self, lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>> {
        self.ask(|cluster| write(cluster, lease))
    }
}

fn is_control_plane(node: &str) -> bool {
    node.starts_with("plane")
}

impl SimulatedEnvironment {
    fn cluster(&self) -> MutexGuard<'_, SimulatedCluster> {
        self.cluster.lock().expect("no panic")
    }

    /// Locks the cluster. Fails if this daemon can't reach the API server.
    fn api(&self) -> Result<MutexGuard<'_, SimulatedCluster>, String> {
        let cluster = self.cluster();
        if cluster.api_down || cluster.without_api.contains(&self.daemon) {
            Err("no answer".to_owned())
        } else {
            Ok(cluster)
        }
    }

    fn dice(&self, percent: u32) -> bool {
        self.rng.lock().expect("no panic").random_range(0..100) < percent
    }

    fn seconds(&self, most: u64) -> Duration {
        Duration::from_secs(self.rng.lock().expect("no panic").random_range(0..most))
    }

    fn read_simulated_node(&self, cluster: &SimulatedCluster, name: &str) -> Option<NodeReading> {
        let node = cluster.nodes.get(name)?;
        let ready = node.is_ready(cluster);
        let ssh = if cluster.cut_off || !node.is_up() {
            SshStatus::Closed("no route".to_owned())
        } else {
            SshStatus::Open {
                boot: node.boot.to_string(),
                kubelet: !node.kubelet_dead,
                reaches_api: !cluster.balancer_down,
            }
        };

        let condition = if ready {
            CheckResult::Fine
        } else {
            CheckResult::Bad("Ready is Unknown".to_owned())
        };
        let script = match (&ssh, node.check_broken, node.check_bad) {
            (SshStatus::Closed(_), ..) | (_, true, _) => {
                CheckResult::Broken("it says nothing".to_owned())
            }
            (_, _, true) => CheckResult::Bad("exit code 1".to_owned()),
            _ => CheckResult::Fine,
        };
        let mut check_results = vec![Some((condition.clone(), None))];
        if !is_control_plane(name) {
            check_results.push(Some((script, None)));
        }

        Some(NodeReading {
            ready: (condition, None),
            observation: NodeObservation {
                node: name.to_owned(),
                rule: usize::from(is_control_plane(name)),
                zone: String::new(),
                control_plane: is_control_plane(name),
                member: is_control_plane(name).then_some(node.is_up()),
                created: None,
                api: if ready {
                    ApiStatus::Ready
                } else {
                    ApiStatus::Silent
                },
                is_long_unready: false,
                ssh,
                findings: Vec::new(),
                cordon: match node.cordon {
                    None => CordonStatus::None,
                    Some(OURS) => CordonStatus::Ours,
                    Some(by) => CordonStatus::Others(by.to_owned()),
                },
                has_other_daemon: false,
                skip_reason: None,
            },
            check_results,
        })
    }

    /// Checks the invariants at the start of an action, and records violations and the action.
    fn must_hold(&self, name: &str, record: &NodeIncident, act: HealingAction) {
        let mut cluster = self.cluster();
        let rule = &self.settings.rules[usize::from(is_control_plane(name))];
        let mut broken = Vec::new();
        let known = cluster.changed != Some(Instant::now());
        let mut must = |holds: bool, rule: &str| {
            if known && !holds {
                broken.push(format!("{rule}: {act:?} on {name}, {record:?}"));
            }
        };

        let node = &cluster.nodes[name];
        must(
            node.record.as_ref() == Some(record),
            "the intent is written before the act",
        );
        let blind = cluster.api_down || cluster.without_api.contains(&self.daemon);
        must(!blind, "nothing is done without the API server");
        let mut others = cluster.acting.iter().filter(|(node, _)| *node != name);
        must(
            others.clone().all(|(_, daemon)| *daemon == self.daemon),
            "two daemons never act at once",
        );
        must(
            !cluster.acting.contains_key(name),
            "a node is worked on once",
        );

        if act != HealingAction::Undo {
            must(
                node.cordon != Some(PERSON),
                "a node that a person has cordoned is left alone",
            );
            must(
                !cluster.cut_off,
                "nothing is done by a machine that is cut off",
            );
            must(
                !cluster.balancer_down || node.kubelet_dead || !node.is_up(),
                "a network that is broken is no node's fault",
            );
            must(
                !others.any(|(other, _)| is_control_plane(other) == is_control_plane(name)),
                "one node of a rule at a time",
            );
        }

        let disruptive = act
            .kind(rule)
            .is_some_and(|kind| [StepKind::Reboot, StepKind::Replace].contains(&kind));
        if is_control_plane(name) && disruptive {
            let control_plane_nodes = cluster
                .nodes
                .iter()
                .filter(|(node, _)| is_control_plane(node));
            let up = control_plane_nodes.filter(|(node, state)| *node != name && state.is_up());
            must(
                up.count() * 2 > CONTROL_PLANE_COUNT,
                "etcd keeps its majority",
            );
        }

        cluster.broken.extend(broken);
        cluster.acts += 1;
        cluster.acting.insert(name.to_owned(), self.daemon);
    }
}

/// A guard that removes the node from `acting` on drop, also if the daemon dies during the action.
struct ActionInProgress<'a>(&'a SimulatedEnvironment, &'a str);

impl Drop for ActionInProgress<'_> {
    fn drop(&mut self) {
        self.0.cluster().acting.remove(self.1);
    }
}

impl Environment for SimulatedEnvironment {
    fn now(&self) -> Timestamp {
        let passed = i64::try_from(self.begin.elapsed().as_secs()).expect("short");
        Timestamp::from_second(1_800_000_000 + passed + self.cluster().clock).expect("a time")
    }

    fn monotonic_now(&self) -> Duration {
        self.begin.elapsed()
    }

    fn leadership_left(&self) -> Option<SignedDuration> {
        SignedDuration::try_from(self.leader_status.time_left()?).ok()
    }

    async fn leadership_lost(&self) {
        self.leader_status.wait_deposed().await;
    }

    async fn read_cluster(&self) -> Result<ClusterReading, String> {
        let cluster = self.api()?;
        let control_plane_nodes = cluster
            .nodes
            .iter()
            .filter(|(name, _)| is_control_plane(name));
        let records = cluster.nodes.iter();
        Ok(ClusterReading {
            nodes: cluster
                .nodes
                .keys()
                .filter_map(|name| self.read_simulated_node(&cluster, name))
                .collect(),
            records: records
                .filter_map(|(n, node)| Some((n.clone(), node.record.clone()?)))
                .collect(),
            fleet_state: cluster.fleet_state.clone(),
            busy: None,
            unsure: None,
            gate: Ok(()),
            etcd: Some(EtcdCount {
                total: CONTROL_PLANE_COUNT,
                healthy: control_plane_nodes.filter(|(_, node)| node.is_up()).count(),
                learners: 0,
            }),
            backup: Ok(()),
        })
    }

    async fn reread_node(&self, node: &str) -> Result<Option<NodeReading>, String> {
        let cluster = self.api()?;
        Ok(self.read_simulated_node(&cluster, node))
    }

    async fn write(
        &self,
        node: &str,
        before: Option<&NodeIncident>,
        record: Option<&NodeIncident>,
    ) -> Result<bool, String> {
        let mut cluster = self.api()?;
        let node = cluster.nodes.get_mut(node).expect("a node");
        if node.record.as_ref() != before {
            return Ok(false);
        }
        node.record = record.cloned();
        Ok(true)
    }

    async fn update_fleet_state(
        &self,
        change: impl Fn(&mut FleetState) + Send + Sync,
    ) -> Result<(), String> {
        let mut cluster = self.api()?;
        change(&mut cluster.fleet_state);
        Ok(())
    }

    async fn perform_action(
        &self,
        name: &str,
        record: &NodeIncident,
        act: HealingAction,
    ) -> ActionResult {
        self.must_hold(name, record, act);
        let _acting = ActionInProgress(self, name);
        let rule = &self.settings.rules[usize::from(is_control_plane(name))];
        let with = |change: &mut dyn FnMut(&mut SimulatedNode)| {
            change(self.cluster().nodes.get_mut(name).expect("a node"));
        };

        match act {
            HealingAction::Undo => {
                with(&mut |node| {
                    node.cordon = node.cordon.filter(|by| *by != OURS || !record.ours.cordon);
                    node.taint &= record.ours.taint.is_none();
                });
                ActionResult::Done
            }
            HealingAction::Isolate => {
                with(&mut |node| {
                    node.cordon = node.cordon.or(Some(OURS));
                    node.taint = true;
                });
                sleep(self.seconds(120)).await;
                if self.cluster().nodes[name].cordon.is_none() {
                    return ActionResult::Vetoed;
                }
                if self.dice(20) {
                    with(&mut |node| {
                        node.cordon = node.cordon.filter(|by| *by != OURS);
                        node.taint = false;
                    });
                    ActionResult::GivenUp("a budget".to_owned())
                } else {
                    ActionResult::Done
                }
            }
            HealingAction::Step(step) => {
                sleep(self.seconds(60)).await;
                let helps = self.dice(60);
                match &rule.steps[step].remedy {
                    RemedyKind::Reboot(_) => with(&mut |node| {
                        node.boot += 1;
                        node.down_until = Some(Instant::now() + Duration::from_secs(60));
                        if helps {
                            node.mend();
                        }
                    }),
                    RemedyKind::Replace(_) => {
                        with(&mut |node| *node = SimulatedNode::default());
                        return ActionResult::Replaced;
                    }
                    _ => with(&mut |node| node.kubelet_dead &= !helps),
                }
                if self.dice(10) {
                    ActionResult::Failed("no answer".to_owned())
                } else {
                    ActionResult::Done
                }
            }
        }
    }

    fn report(&self, _news: HealingEvent<'_>) {}
}

/// Applies one random event: a fault, a recovery, or an operator's cordon or uncordon.
fn happen(cluster: &mut SimulatedCluster, rng: &mut StdRng) {
    cluster.changed = Some(Instant::now());
    let names: Vec<String> = cluster.nodes.keys().cloned().collect();
    let name = &names[rng.random_range(0..names.len())];
    let event = rng.random_range(0..44);
    let node = cluster.nodes.get_mut(name).expect("a node");

    match event {
        0..8 => node.kubelet_dead = true,
        8..13 => node.machine_dead = true,
        13..18 => node.check_bad = true,
        18 => node.check_broken = true,
        19..24 => node.mend(),
        24 if node.cordon.is_none() => node.cordon = Some(PERSON),
        25 | 26 => node.cordon = None,
        27..29 => cluster.api_down = true,
        29 => cluster.balancer_down = true,
        30 => cluster.cut_off = true,
        31 => cluster
            .nodes
            .values_mut()
            .for_each(|node| node.check_bad = true),
        32 => cluster.clock += rng.random_range(-7200..7200),
        33 => {
            let many = cluster.nodes.values_mut().take(7);
            many.for_each(|node| node.kubelet_dead = true);
        }
        34..37 => {
            cluster.without_api.insert(rng.random_range(0..DAEMONS));
        }
        37..39 => cluster.without_api.clear(),
        _ => {
            let calm = [
                &mut cluster.api_down,
                &mut cluster.balancer_down,
                &mut cluster.cut_off,
            ];
            calm.into_iter().for_each(|fault| *fault = false);
        }
    }
}

/// Runs one daemon for the time `long`, and then drops it at any point, like `kill -9`.
async fn life(
    settings: &Arc<HealSettings>,
    cluster: &Arc<Mutex<SimulatedCluster>>,
    begin: Instant,
    daemon: usize,
    rng: &mut StdRng,
    long: Duration,
) {
    let line = Arc::new(SimulatedLeaseLink(Arc::clone(cluster), daemon));
    let clock = Arc::new(move || begin.elapsed());
    let election = PendingElection::by_clock(line, &daemon.to_string(), clock);
    let world = SimulatedEnvironment {
        settings: Arc::clone(settings),
        cluster: Arc::clone(cluster),
        rng: Mutex::new(StdRng::seed_from_u64(rng.random())),
        begin,
        daemon,
        leader_status: election.leader_status(),
    };

    let mut healer = Reconciler::new(Arc::clone(settings), Arc::new(world));
    let stop = CancellationToken::new();
    tokio::select! {
        () = healer.run(&stop) => {}
        () = election.run(stop.clone()) => {}
        () = sleep(long) => {}
    }
}

/// Runs one random history. Returns the number of actions and the violated invariants.
async fn history(seed: u64) -> (usize, Vec<String>) {
    let settings: Arc<HealSettings> = Arc::new(serde_json::from_str(SETTINGS).expect("settings"));
    let workers = (1..=WORKERS).map(|n| format!("worker{n}"));
    let names = workers.chain((1..=CONTROL_PLANE_COUNT).map(|n| format!("plane{n}")));
    let cluster = Arc::new(Mutex::new(SimulatedCluster {
        nodes: names.map(|name| (name, SimulatedNode::default())).collect(),
        ..SimulatedCluster::default()
    }));

    let begin = Instant::now();
    let lives = async |daemon: usize| {
        let mut rng = StdRng::seed_from_u64(seed * 10 + daemon as u64);
        loop {
            let long = Duration::from_secs(rng.random_range(60..3600));
            life(&settings, &cluster, begin, daemon, &mut rng, long).await;
            sleep(Duration::from_secs(rng.random_range(0..60))).await;
        }
    };
    let days = async {
        let mut rng = StdRng::seed_from_u64(seed);
        for _ in 0..rng.random_range(10..60) {
            sleep(Duration::from_secs(rng.random_range(5..240))).await;
            happen(&mut cluster.lock().expect("no panic"), &mut rng);
        }
    };
    tokio::select! {
        () = lives(0) => {}
        () = lives(1) => {}
        () = days => {}
    }

    // Repair all faults, and let one daemon run undisturbed for two hours.
    {
        let mut cluster = cluster.lock().expect("no panic");
        cluster.api_down = false;
        cluster.balancer_down = false;
        cluster.cut_off = false;
        cluster.without_api.clear();
        cluster.nodes.values_mut().for_each(SimulatedNode::mend);
    }
    let mut rng = StdRng::seed_from_u64(seed);
    life(
        &settings,
        &cluster,
        begin,
        0,
        &mut rng,
        Duration::from_secs(7200),
    )
    .await;

    let cluster = cluster.lock().expect("no panic");
    let mut broken = cluster.broken.clone();
    for (name, node) in &cluster.nodes {
        if node.cordon == Some(OURS) || node.taint || node.record.is_some() {
            broken.push(format!(
                "everything of ours is undone after recovery: {name} {node:?}"
            ));
        }
    }
    (cluster.acts, broken)
}

#[test]
fn whatever_happens_the_rules_hold() {
    let acts = AtomicUsize::new(0);
    fuzz_support::histories("healing", |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        let (done, broken) = runtime.block_on(history(seed));
        assert!(broken.is_empty(), "seed {seed}:\n{}", broken.join("\n"));
        acts.fetch_add(done, Ordering::Relaxed);
    });
    let acts = acts.into_inner();
    assert!(acts > 0, "it did nothing");
}
