//! Has done what is due: once, by whoever leads, whatever dies in between.
//!
//! A moment is written down as begun before anything is done, and as settled after it, each only if nobody else has written in the
//! meantime. So whoever leads next knows what is open.

use super::schedule::{JobSchedule, NextRun, ScheduleState, ScheduledRun};
use super::store::{self, ScheduleStore};
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Between two looks, at the most: people ask for things at the pages of other daemons.
const LOOK: Duration = Duration::from_secs(10);
/// How many ends of a schedule are kept.
const KEPT: usize = 50;
/// Another run has the cluster's lock: it is tried again after so long.
const LOCKED: Duration = Duration::from_secs(20);
const LOCKED_CODE: i32 = 6;

/// How a moment came to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobResult {
    pub moment: Timestamp,
    pub began: Timestamp,
    pub ended: Timestamp,
    /// None: it was not carried out, or a signal ended its process.
    pub code: Option<i32>,
    /// The record of its run, where it made one, on that daemon's machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    pub by: String,
    /// The end of what was said.
    pub said: String,
}

impl JobResult {
    pub fn has_succeeded(&self) -> bool {
        self.code == Some(0)
    }
}

/// What the keeper needs of the world.
pub trait JobRunner: Send + Sync + 'static {
    fn now(&self) -> Timestamp;

    /// Whether this daemon leads now.
    fn is_leader(&self) -> bool;

    /// Returns when it leads no more.
    fn leadership_lost(&self) -> BoxFuture<'static, ()>;

    /// Carry a command line out, for a person if one has asked for it. Once `stop` is cancelled it ends after the step that it is in.
    fn carry_out(
        &self,
        words: &[String],
        by: Option<&str>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, CommandOutcome>;
}

/// How a command line ended.
#[derive(Debug, Clone, Default)]
pub struct CommandOutcome {
    pub code: Option<i32>,
    pub run: Option<String>,
    pub said: String,
}

pub struct JobScheduler<H> {
    pub job_runner: H,
    pub store: Arc<dyn ScheduleStore>,
    pub schedules: Vec<JobSchedule>,
    /// This process, unlike any other.
    pub who: String,
    /// The cluster, by which jitter differs.
    pub salt: String,
    /// Woken when a person has asked for something.
    pub wake: Arc<Notify>,
    /// Schedules that this process works on now.
    pub busy: Mutex<BTreeSet<String>>,
    /// The last turn of each that it has begun.
    pub begun: Mutex<BTreeMap<String, ScheduledRun>>,
}

/// What a look at a schedule says.
enum DueState {
    Begin(ScheduledRun),
    /// Nothing before that.
    Wait(Timestamp),
}

pub fn memory(name: &str) -> String {
    format!("schedules/{name}")
}

pub fn history(name: &str) -> String {
    format!("history/{name}")
}

impl<H: JobRunner> JobScheduler<H> {
    /// Returns when it is cancelled and everything that ran has ended.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut working = JoinSet::new();
        while !cancel.is_cancelled() {
            let pause = if self.job_runner.is_leader() {
                self.run_due_jobs(&mut working, &cancel).await
            } else {
                // Whoever leads next begins soon.
                LOOK / 10
            };
            tokio::select! {
                () = cancel.cancelled() => {}
                () = self.wake.notified() => {}
                () = tokio::time::sleep(pause) => {}
                Some(_) = working.join_next() => {}
            }
        }
        while working.join_next().await.is_some() {}
    }

    async fn run_due_jobs(
        self: &Arc<Self>,
        working: &mut JoinSet<()>,
        cancel: &CancellationToken,
    ) -> Duration {
        let mut pause = LOOK;
        for index in 0..self.schedules.len() {
            let name = &self.schedules[index].name;
            match self.next_due(index).await {
                Ok(DueState::Begin(turn)) => {
                    let (job_scheduler, cancel, name) =
                        (Arc::clone(self), cancel.clone(), name.clone());
                    job_scheduler.busy().insert(name.clone());
                    job_scheduler
                        .lock_begun()
                        .insert(name.clone(), turn.clone());
                    working.spawn(async move {
                        job_scheduler.run_job(index, turn, cancel).await;
                        job_scheduler.busy().remove(&name);
                    });
                }
                Ok(DueState::Wait(until)) => {
                    let left = until.duration_since(self.job_runner.now());
                    pause = pause.min(left.try_into().unwrap_or_default());
                }
                Err(why) => tracing::warn!("schedule {name} is delayed: {why}"),
            }
        }
        pause.max(Duration::from_millis(20))
    }

    fn busy(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.busy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_begun(&self) -> MutexGuard<'_, BTreeMap<String, ScheduledRun>> {
        self.begun.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is to be done now, written down already.
    async fn next_due(&self, index: usize) -> Result<DueState, String> {
        let schedule = &self.schedules[index];
        if self.busy().contains(&schedule.name) {
            return Ok(DueState::Wait(Timestamp::MAX));
        }
        let key = memory(&schedule.name);
        let (mut memory, before): (ScheduleState, _) =
            store::read(self.store.as_ref(), &key).await?;
        let now = self.job_runner.now();
        let begun = self.lock_begun().get(&schedule.name).cloned();
        let next = schedule.next(&memory, begun.as_ref(), &self.who, &self.salt, now)?;
        let turn = match next {
            NextRun::Wait(until) => return Ok(DueState::Wait(until)),
            // It was written down, and the answer was lost.
            NextRun::Ours => return Ok(memory.turn.map_or(DueState::Wait(now), DueState::Begin)),
            NextRun::Begin(turn) => {
                memory.asked = None;
                memory.turn = Some(turn.clone());
                Some(turn)
            }
            NextRun::LetGo(moment, why) => {
                memory.turn = None;
                let ahead = memory.settled.filter(|settled| *settled > moment);
                memory.ahead = memory.ahead.max(ahead);
                memory.settled = Some(moment);
                if !why.is_empty() && why != "paused" {
                    tracing::warn!("schedule {}: {why}", schedule.name);
                    let done = JobResult {
                        moment,
                        began: now,
                        ended: now,
                        code: None,
                        run: None,
                        by: self.who.clone(),
                        said: why,
                    };
                    self.note(&schedule.name, done).await?;
                }
                None
            }
        };
        let after = serde_json::to_string(&memory).map_err(|error| error.to_string())?;
        // A deposed leader may still think that it leads: it can't write where the next one has.
        let ours = self
            .store
            .put(&key, before.as_deref(), Some(&after))
            .await?;
        Ok(match turn {
            Some(turn) if ours => DueState::Begin(turn),
            _ => DueState::Wait(now),
        })
    }

    async fn run_job(&self, index: usize, turn: ScheduledRun, cancel: CancellationToken) {
        let schedule = &self.schedules[index];
        tracing::info!(
            "schedule {} started: kopsrun {}",
            schedule.name,
            kopsrun_journal::scrub(&schedule.run).join(" ")
        );
        let outcome = loop {
            let stop = CancellationToken::new();
            let mut due_jobs =
                self.job_runner
                    .carry_out(&schedule.run, turn.asked.as_deref(), stop.clone());
            let outcome = tokio::select! {
                outcome = &mut due_jobs => outcome,
                () = self.job_runner.leadership_lost() => {
                    // Another one may do it now. Ours is waited for, so that it never runs twice from here.
                    stop.cancel();
                    let outcome = due_jobs.await;
                    if outcome.code != Some(0) {
                        return;
                    }
                    outcome
                }
            };
            if outcome.code != Some(LOCKED_CODE) || cancel.is_cancelled() {
                break outcome;
            }
            tokio::select! {
                () = tokio::time::sleep(LOCKED) => {}
                () = self.job_runner.leadership_lost() => return,
                () = cancel.cancelled() => return,
            }
        };
        // The daemon is being stopped, and its child with it: the next one does it again.
        if cancel.is_cancelled() && outcome.code != Some(0) {
            return;
        }
        let ended = self.job_runner.now();
        let done = JobResult {
            moment: turn.moment,
            began: turn.began,
            ended,
            code: outcome.code,
            run: outcome.run,
            by: self.who.clone(),
            said: outcome.said,
        };
        if done.has_succeeded() {
            tracing::info!("schedule {} succeeded", schedule.name);
        } else {
            tracing::error!(
                "schedule {} failed: {}",
                schedule.name,
                done.said.trim_end()
            );
        }
        // A store that can't be written for ever doesn't hold up the end of the daemon.
        let too_late = async {
            cancel.cancelled().await;
            tokio::time::sleep(LOCKED).await;
        };
        tokio::select! {
            () = self.record_result(schedule, &turn, done) => {}
            () = too_late => {}
        }
    }

    /// Until both are written, however long the store can't be reached: otherwise it would be done again, or forgotten. That needs no
    /// lead, because nothing is written where somebody else has begun the turn anew.
    async fn record_result(&self, schedule: &JobSchedule, turn: &ScheduledRun, done: JobResult) {
        let key = memory(&schedule.name);
        let settle = |memory: &mut ScheduleState| {
            if memory.turn.as_ref() == Some(turn) {
                memory.turn = None;
                memory.settled = memory.settled.max(Some(turn.moment));
            }
            // Also when the answer to a first try was lost.
            memory.turn.is_none() && memory.settled >= Some(turn.moment)
        };
        loop {
            let written = async {
                if store::update_value(self.store.as_ref(), &key, settle).await? {
                    self.note(&schedule.name, done.clone()).await
                } else {
                    // Another daemon does it again.
                    Ok(())
                }
            };
            match written.await {
                Ok(()) => return,
                Err(why) => {
                    let name = &schedule.name;
                    tracing::warn!("cannot save the result of schedule {name}, will retry: {why}");
                }
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn note(&self, name: &str, done: JobResult) -> Result<(), String> {
        let add = |all: &mut Vec<JobResult>| {
            if !all.contains(&done) {
                all.push(done.clone());
                let over = all.len().saturating_sub(KEPT);
                all.drain(..over);
            }
        };
        store::update_value(self.store.as_ref(), &history(name), add).await
    }
}

/// How long it took.
pub fn job_duration(done: &JobResult) -> SignedDuration {
    done.ended.duration_since(done.began)
}

#[cfg(test)]
#[path = "scheduler_tests.rs"]
mod tests;
