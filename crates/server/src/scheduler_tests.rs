//! Two daemons, one store, and nights in which everything dies: virtual time, many seeds.

use super::*;
use crate::schedule::MissedRunPolicy;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// How long others respect a leader that is silent, and how long he believes in himself.
const RESPECTED: Duration = Duration::from_secs(20);
const BELIEVED: Duration = Duration::from_secs(15);

/// In each night; 200 in all.
const KILLS: u64 = 4;

/// What both daemons share.
struct SchedulerWorld {
    texts: Mutex<BTreeMap<String, String>>,
    leader: Mutex<Option<(String, Instant)>>,
    random: Mutex<StdRng>,
    epoch: Instant,
    /// Who works now, and what came to its end: who, when.
    working: Mutex<Vec<String>>,
    done: Mutex<Vec<(String, Timestamp)>>,
    /// Who began while somebody else worked.
    overlaps: Mutex<Vec<String>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SchedulerWorld {
    fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            texts: Mutex::default(),
            leader: Mutex::default(),
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            epoch: Instant::now(),
            working: Mutex::default(),
            done: Mutex::default(),
            overlaps: Mutex::default(),
        })
    }

    fn roll(&self, below: u64) -> u64 {
        lock(&self.random).random_range(0..below)
    }

    fn now(&self) -> Timestamp {
        let start: Timestamp = "2026-12-18T00:30:00Z".parse().expect("a time");
        let passed = self.epoch.elapsed().try_into().expect("a day");
        start.checked_add::<SignedDuration>(passed).expect("a time")
    }

    fn leads(&self, who: &str) -> bool {
        let leader = lock(&self.leader);
        leader
            .as_ref()
            .is_some_and(|(name, at)| name == who && at.elapsed() < BELIEVED)
    }

    async fn stand(self: Arc<Self>, who: String) {
        loop {
            {
                let mut leader = lock(&self.leader);
                let free = leader
                    .as_ref()
                    .is_none_or(|(name, at)| *name == who || at.elapsed() > RESPECTED);
                if free {
                    *leader = Some((who.clone(), Instant::now()));
                }
            }
            sleep(Duration::from_secs(3)).await;
        }
    }
}

/// A store that is slow, fails now and then, and loses answers.
struct FlakyStore(Arc<SchedulerWorld>);

impl FlakyStore {
    async fn trouble(&self) -> Option<bool> {
        sleep(Duration::from_millis(self.0.roll(50))).await;
        match self.0.roll(40) {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }
}

impl ScheduleStore for FlakyStore {
    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<String>, String>> {
        Box::pin(async move {
            match self.trouble().await {
                Some(_) => Err("no answer".to_owned()),
                None => Ok(lock(&self.0.texts).get(key).cloned()),
            }
        })
    }

    fn list<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, String>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn put<'a>(
        &'a self,
        key: &'a str,
        before: Option<&'a str>,
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(async move {
            let trouble = self.trouble().await;
            if trouble == Some(false) {
                return Err("not reached".to_owned());
            }
            let mut texts = lock(&self.0.texts);
            let fits = texts.get(key).map(String::as_str) == before;
            if fits && let Some(after) = after {
                texts.insert(key.to_owned(), after.to_owned());
            }
            match trouble {
                Some(_) => Err("the answer is lost".to_owned()),
                None => Ok(fits),
            }
        })
    }
}

struct SimulatedScheduler {
    world: Arc<SchedulerWorld>,
    who: String,
}

/// Says that nobody works any more, also when its process is killed.
struct WorkInProgress(Arc<SchedulerWorld>, String);

impl Drop for WorkInProgress {
    fn drop(&mut self) {
        lock(&self.0.working).retain(|who| *who != self.1);
    }
}

impl JobRunner for SimulatedScheduler {
    fn now(&self) -> Timestamp {
        self.world.now()
    }

    fn is_leader(&self) -> bool {
        self.world.leads(&self.who)
    }

    fn leadership_lost(&self) -> BoxFuture<'static, ()> {
        let (world, who) = (Arc::clone(&self.world), self.who.clone());
        Box::pin(async move {
            while world.leads(&who) {
                sleep(Duration::from_secs(1)).await;
            }
        })
    }

    fn carry_out(
        &self,
        _: &[String],
        _: Option<&str>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, CommandOutcome> {
        let (world, who) = (Arc::clone(&self.world), self.who.clone());
        Box::pin(async move {
            {
                let mut working = lock(&world.working);
                if !working.is_empty() {
                    lock(&world.overlaps).push(format!("{who} begins while {working:?} works"));
                }
                working.push(who.clone());
            }
            let _working = WorkInProgress(Arc::clone(&world), who.clone());
            let future = sleep(Duration::from_secs(1 + world.roll(300)));
            if stop.run_until_cancelled(future).await.is_none() {
                return CommandOutcome::default();
            }
            let now = world.now();
            lock(&world.done).push((who, now));
            CommandOutcome {
                code: Some(0),
                ..CommandOutcome::default()
            }
        })
    }
}

/// One process: its election and its keeper, gone together.
fn start(world: &Arc<SchedulerWorld>, who: String) -> JoinHandle<()> {
    let job_scheduler = JobScheduler {
        job_runner: SimulatedScheduler {
            world: Arc::clone(world),
            who: who.clone(),
        },
        store: Arc::new(FlakyStore(Arc::clone(world))),
        schedules: vec![JobSchedule {
            name: "hourly".to_owned(),
            run: vec!["backup".to_owned()],
            cron: "0 * * * *".to_owned(),
            tz: "UTC".to_owned(),
            jitter: SignedDuration::from_mins(1),
            missed: MissedRunPolicy::Once,
            window: None,
        }],
        who: who.clone(),
        salt: String::new(),
        wake: Arc::default(),
        busy: Mutex::default(),
        begun: Mutex::default(),
    };
    let world = Arc::clone(world);
    tokio::spawn(async move {
        tokio::select! {
            () = world.stand(who) => {}
            () = Arc::new(job_scheduler).run(CancellationToken::new()) => {}
        }
    })
}

/// A night with a kill an hour, mostly of the leader and mostly while it works.
async fn a_night(seed: u64) {
    let world = SchedulerWorld::new(seed);
    let mut processes: Vec<(String, JoinHandle<()>)> = Vec::new();
    for name in ["a", "b"] {
        processes.push((name.to_owned(), start(&world, name.to_owned())));
    }
    let mut excused = 0;
    for hour in 0..KILLS {
        let until_full = 1800 + hour * 3600;
        let moment = until_full + world.roll(400);
        sleep(Duration::from_secs(moment).saturating_sub(world.epoch.elapsed())).await;
        let victim = match lock(&world.working).first() {
            Some(who) => processes.iter().position(|(name, _)| name == who),
            None => None,
        };
        let victim = victim.unwrap_or_else(|| usize::try_from(world.roll(2)).expect("an index"));
        let (name, process) = &processes[victim];
        // Work that has ended and isn't written down yet is done again: nobody can know of it.
        let ended = lock(&world.done)
            .iter()
            .filter(|(who, _)| who == name)
            .count();
        let noted = history_of(&world)
            .iter()
            .filter(|done| done.by == *name)
            .count();
        excused += ended.saturating_sub(noted);
        process.abort();
        let name = format!("{}{hour}", &name[..1]);
        sleep(Duration::from_secs(world.roll(60))).await;
        processes[victim] = (name.clone(), start(&world, name));
    }
    sleep(Duration::from_secs(3600)).await;
    for (_, process) in processes {
        process.abort();
    }
    assert!(
        lock(&world.overlaps).is_empty(),
        "seed {seed}: {:?}",
        lock(&world.overlaps)
    );
    let done = lock(&world.done).clone();
    for hour in 1..=KILLS {
        let from: Timestamp = format!("2026-12-18T{hour:02}:00:00Z")
            .parse()
            .expect("a time");
        let to = from
            .checked_add(SignedDuration::from_hours(1))
            .expect("a time");
        let times = done
            .iter()
            .filter(|(_, at)| from <= *at && *at < to)
            .count();
        assert!(times >= 1, "seed {seed}: {hour}:00 was missed: {done:?}");
    }
    // Counted in what was done: the history may lack a job that ended in the night's last second.
    let hours: BTreeSet<_> = done.iter().map(|(_, at)| at.as_second() / 3600).collect();
    let doubles = done.len() - hours.len();
    let noted = history_of(&world).len();
    assert!(
        noted + excused >= KILLS as usize,
        "seed {seed}: {noted} are in the history"
    );
    assert!(
        doubles <= excused,
        "seed {seed}: {doubles} were done twice, {excused} excused"
    );
}

fn history_of(world: &SchedulerWorld) -> Vec<JobResult> {
    let texts = lock(&world.texts);
    let text = texts.get(&history("hourly"));
    text.map_or_else(Vec::new, |text| {
        serde_json::from_str(text).expect("a history")
    })
}

fn play(seed: u64) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(a_night(seed));
}

#[test]
fn nothing_is_missed_or_doubled_whoever_dies() {
    fuzz_support::histories("nights of a keeper", play);
}

#[test]
fn a_job_may_end_as_the_night_does() {
    play(17_783_952_139_878_415);
}
