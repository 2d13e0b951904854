//! Simulates several candidates for one lease under faults: requests are lost, late, or executed
//! without a response, processes pause, clocks run at different speeds, and the lease is deleted.
//! Time is virtual, so the test is fast, and a failing seed can be run again.

use super::kubernetes::{LeaseCandidate, LeaseStore};
use super::lease_state::LeaseTiming;
use super::monotonic_clock::MonotonicClock;
use super::status::{LeaderStatus, LeaderStatusSender};
use futures::future::BoxFuture;
use kopsrun_cluster::kube::{KubeError, Lease, WriteResult};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const STEP: Duration = Duration::from_millis(100);

/// A simulated API server with one lease, and the network to it.
struct SimulatedLease {
    /// The lease and its last resource version.
    lease: Mutex<(Option<Lease>, u64)>,
    random: Mutex<StdRng>,
    /// True while faults are injected.
    trouble: AtomicBool,
}

impl SimulatedLease {
    fn chance(&self, percent: u32) -> bool {
        self.trouble.load(Ordering::Relaxed) && self.random_below(100) < u64::from(percent)
    }

    fn random_below(&self, limit: u64) -> u64 {
        self.random
            .lock()
            .expect("unpoisoned")
            .random_range(0..limit)
    }

    async fn travel(&self) {
        let limit = if self.chance(25) { 8000 } else { 60 };
        sleep(Duration::from_millis(self.random_below(limit))).await;
    }

    fn write(&self, mut lease: Lease) -> WriteResult<Lease> {
        let mut stored = self.lease.lock().expect("unpoisoned");
        let known = stored
            .0
            .as_ref()
            .and_then(|l| l.metadata.resource_version.clone());
        if known != lease.metadata.resource_version {
            return WriteResult::Conflict;
        }
        stored.1 += 1;
        lease.metadata.resource_version = Some(stored.1.to_string());
        stored.0 = Some(lease.clone());
        WriteResult::Done(lease)
    }
}

struct SimulatedLink(Arc<SimulatedLease>);

impl SimulatedLink {
    /// Sends a request. It may still be executed after the caller has stopped waiting for it.
    fn request<T: Send + 'static>(
        &self,
        change: impl FnOnce(&SimulatedLease) -> T + Send + 'static,
    ) -> BoxFuture<'_, Result<T, KubeError>> {
        let world = Arc::clone(&self.0);
        let sent = tokio::spawn(async move {
            world.travel().await;
            if world.chance(15) {
                return None;
            }
            let answer = change(&world);
            world.travel().await;
            (!world.chance(15)).then_some(answer)
        });
        Box::pin(async {
            match sent.await {
                Ok(Some(answer)) => Ok(answer),
                _ => pending().await,
            }
        })
    }
}

impl LeaseStore for SimulatedLink {
    fn get(&self) -> BoxFuture<'_, Result<Option<Lease>, KubeError>> {
        self.request(|world| world.lease.lock().expect("unpoisoned").0.clone())
    }

    fn create(&self, lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>> {
        self.request(|world| world.write(lease))
    }

    fn replace(&self, lease: Lease) -> BoxFuture<'_, Result<WriteResult<Lease>, KubeError>> {
        self.request(|world| world.write(lease))
    }
}

struct SimulatedCandidate {
    leader_status: LeaderStatus,
    stop: CancellationToken,
    running: JoinHandle<()>,
}

fn start(world: &Arc<SimulatedLease>, name: &str) -> SimulatedCandidate {
    // The clock runs up to 10% too fast or too slow.
    let offset = world.random_below(100_000);
    let speed = 90 + world.random_below(21);
    let begin = Instant::now();
    let clock: MonotonicClock = Arc::new(move || {
        let speed = u32::try_from(speed).expect("small");
        Duration::from_secs(offset) + begin.elapsed() * speed / 100
    });

    let link = Arc::new(SimulatedLink(Arc::clone(world)));
    let status_sender = LeaderStatusSender::new(clock);
    let candidate =
        LeaseCandidate::new(link, name.to_owned(), LeaseTiming::default(), status_sender);
    let leader_status = candidate.status_sender.leader_status();
    let stop = CancellationToken::new();

    let run = candidate.run(stop.clone());
    let world = Arc::clone(world);
    let running = tokio::spawn(async move {
        let mut run = pin!(run);
        // Simulate a paused process: the election makes no progress while it is not polled.
        while timeout(Duration::from_secs(1 + world.random_below(30)), &mut run)
            .await
            .is_err()
        {
            if world.chance(50) {
                sleep(Duration::from_secs(world.random_below(60))).await;
            }
        }
    });
    SimulatedCandidate {
        leader_status,
        stop,
        running,
    }
}

/// Returns the index of the leader, or `None` if there is none. Asserts that at most one candidate
/// leads, and that each term has only one leader.
fn leader(
    processes: &[SimulatedCandidate],
    terms: &mut BTreeMap<u64, usize>,
    seed: u64,
) -> Option<usize> {
    let leads = |(index, process): (usize, &SimulatedCandidate)| {
        process
            .leader_status
            .time_left()
            .map(|_| (index, process.leader_status.term()))
    };
    let all: Vec<(usize, u64)> = processes.iter().enumerate().filter_map(leads).collect();
    assert!(
        all.len() < 2,
        "seed {seed}: {all:?} lead at the same moment"
    );
    let (index, term) = all.first().copied()?;
    let first_leader = *terms.entry(term).or_insert(index);
    assert_eq!(
        first_leader, index,
        "seed {seed}: two have led in term {term}"
    );
    Some(index)
}

/// Waits until a candidate leads, and returns how long that took.
async fn until_led(
    processes: &[SimulatedCandidate],
    terms: &mut BTreeMap<u64, usize>,
    seed: u64,
) -> Duration {
    let begin = Instant::now();
    while leader(processes, terms, seed).is_none() {
        sleep(STEP).await;
        let limit = Duration::from_secs(120);
        assert!(begin.elapsed() < limit, "seed {seed}: nobody leads");
    }
    begin.elapsed()
}

/// Runs the simulation with one seed, and returns the number of terms.
async fn simulate_election(seed: u64) -> usize {
    let world = Arc::new(SimulatedLease {
        lease: Mutex::default(),
        random: Mutex::new(StdRng::seed_from_u64(seed)),
        trouble: AtomicBool::new(true),
    });
    let count = 2 + usize::try_from(seed % 3).expect("small");
    let names = (0..count).map(|index| format!("process{index}"));
    let mut processes: Vec<SimulatedCandidate> = names.map(|name| start(&world, &name)).collect();
    let mut terms = BTreeMap::new();

    for _ in 0..6000 {
        leader(&processes, &mut terms, seed);
        sleep(STEP).await;
    }

    world.trouble.store(false, Ordering::Relaxed);
    // Wait until late requests have arrived and paused processes have resumed.
    for _ in 0..600 {
        leader(&processes, &mut terms, seed);
        sleep(STEP).await;
    }
    until_led(&processes, &mut terms, seed).await;

    // After a crash, a new leader follows once the lease has expired on the slowest clock, plus one
    // retry interval.
    let dead = leader(&processes, &mut terms, seed).expect("just seen");
    processes[dead].running.abort();
    processes[dead] = start(&world, "reborn");
    terms.clear();
    let took = until_led(&processes, &mut terms, seed).await;
    assert!(
        took < Duration::from_secs(29),
        "seed {seed}: {took:?} after a crash"
    );

    // After an orderly stop, the next candidate that reads the lease takes it.
    let old = leader(&processes, &mut terms, seed).expect("just seen");
    processes[old].stop.cancel();
    sleep(STEP).await;
    let took = until_led(&processes, &mut terms, seed).await;
    assert!(
        took < Duration::from_secs(6),
        "seed {seed}: {took:?} after a farewell"
    );

    // An operator deletes the lease. Terms continue from the highest that the new leader has seen.
    world.lease.lock().expect("unpoisoned").0 = None;
    for _ in 0..500 {
        leader(&processes, &mut BTreeMap::new(), seed);
        sleep(STEP).await;
    }
    until_led(&processes, &mut BTreeMap::new(), seed).await;
    let lease = world.lease.lock().expect("unpoisoned").0.clone();
    let transitions = lease.and_then(|lease| lease.spec?.lease_transitions);
    usize::try_from(transitions.unwrap_or_default()).expect("not negative")
}

#[test]
fn never_two_lead_and_soon_one_does() {
    let mut terms = 0;
    for seed in 0..15 {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        terms += runtime.block_on(simulate_election(seed));
    }
    assert!(
        terms > 75,
        "only {terms} changes of leaders: too little went wrong"
    );
}
