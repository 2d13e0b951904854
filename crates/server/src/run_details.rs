//! A run as it is reported in one line, and on one page: what it is going to do, how far it came, what went wrong and what can follow.

use super::run_registry;
use indexmap::IndexMap;
use jiff::{SignedDuration, Timestamp};
use kopsrun_journal::{
    EventRecord, HostRecap, MessageLevel, PlannedStep, RolloutPhase, RunEvent, RunMeta, RunState,
    RunSummary, TaskStatus,
};
use serde::Serialize;

/// Results that are reported one by one in each task; the others are counted.
const TOLD: usize = 40;
/// The waits of one step that are kept. A step for thousands of nodes has many more.
const MOST_WAITS: usize = 200;

/// One line of the list of runs.
#[derive(Debug, Serialize)]
pub struct RunRow {
    pub id: String,
    /// What was typed, as far as it may be written down.
    pub line: String,
    pub by: String,
    pub started: Timestamp,
    pub seconds: f64,
    pub state: &'static str,
    /// It runs, or ran, on another controller.
    pub elsewhere: bool,
    pub plan_only: bool,
    /// It is a part of another run, which shows its steps too.
    #[serde(skip)]
    pub is_child: bool,
}

impl RunRow {
    pub fn from_local_run(run: &RunSummary) -> Self {
        let last = if run.state == RunState::Running {
            Timestamp::now()
        } else {
            run.last
        };
        Self::from_meta(&run.meta, last, run.state.name(), false)
    }

    /// When a run of this controller stopped changing things. None while it runs, and for a plan.
    pub fn end_of_changes(&self) -> Option<Timestamp> {
        let has_ended =
            !(self.plan_only || self.elsewhere || self.state == RunState::Running.name());
        let duration = SignedDuration::try_from_secs_f64(self.seconds).ok()?;
        self.started
            .checked_add(duration)
            .ok()
            .filter(|end| has_ended && *end <= Timestamp::now())
    }

    pub fn from_shared_run(reported: &run_registry::SharedRun, now: Timestamp) -> Self {
        let state = if reported.is_lost(now) {
            "lost"
        } else {
            "running"
        };
        Self::from_meta(&reported.meta, reported.seen, state, true)
    }

    fn from_meta(meta: &RunMeta, last: Timestamp, state: &'static str, elsewhere: bool) -> Self {
        Self {
            id: meta.id.clone(),
            line: meta.line(),
            by: format!("{}@{}", meta.user, meta.host),
            started: meta.started,
            seconds: last.duration_since(meta.started).as_secs_f64(),
            state,
            elsewhere,
            plan_only: meta.only_plans(),
            is_child: meta.parent.is_some(),
        }
    }
}

#[derive(Debug, Serialize)]
pub struct RunDetails {
    #[serde(flatten)]
    pub run: RunRow,
    /// Its process is gone, or it is stuck: somebody can go on with it.
    pub resumable: bool,
    pub exit_code: Option<u8>,
    pub message: Option<String>,
    /// What can follow, a sentence or a command each.
    pub next: Vec<String>,
    /// The latest plan.
    pub plan: Option<PlanDetails>,
    /// The plans before it, the earliest first: a resumed run plans again, and a recovery has a plan
    /// for each of its operations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_plans: Vec<PlanDetails>,
    pub plays: Vec<PlayDetails>,
    pub recap: IndexMap<String, HostRecap>,
    pub notes: Vec<RunNote>,
    /// How far something long is.
    pub progress: Option<String>,
    #[serde(skip)]
    latest_step: Option<String>,
    /// The place of the running step in the latest plan.
    #[serde(skip)]
    running_step: Option<usize>,
}

#[derive(Debug, Serialize)]
pub struct PlanDetails {
    pub title: String,
    pub notes: Vec<String>,
    pub details: Vec<String>,
    pub steps: Vec<StepDetails>,
    /// The time of the latest event of its steps.
    #[serde(skip)]
    pub last_event: Timestamp,
}

#[derive(Debug, Serialize)]
pub struct StepDetails {
    #[serde(flatten)]
    pub planned: PlannedStep,
    /// `waiting`, `running`, `done`, `true already`, `failed`, `undone`.
    pub state: &'static str,
    pub message: Option<String>,
    pub hints: Vec<String>,
    pub started: Option<Timestamp>,
    pub seconds: Option<f64>,
    #[serde(skip)]
    pub waits: Vec<StepWait>,
    /// The phases of each host of a rollout, with their beginnings.
    #[serde(skip)]
    pub phases: IndexMap<String, Vec<(RolloutPhase, Timestamp)>>,
}

#[derive(Debug)]
pub struct StepWait {
    /// The words after "waiting for".
    pub what: String,
    pub began: Timestamp,
    /// `None` if it lasts as long as the step.
    pub ended: Option<Timestamp>,
}

impl StepDetails {
    /// Follows the progress line, which names each wait as `waiting for WHAT: REASON`.
    fn track_wait(&mut self, progress: &str, time: Timestamp) {
        let wait = progress.split_once("waiting for ").map(|(_, rest)| rest);
        let what = wait.and_then(|wait| wait.split(": ").next());
        if let Some(last) = self.waits.last_mut().filter(|last| last.ended.is_none()) {
            if what == Some(&last.what) {
                return;
            }
            last.ended = Some(time);
        }
        if let Some(what) = what
            && self.waits.len() < MOST_WAITS
        {
            self.waits.push(StepWait {
                what: what.to_owned(),
                began: time,
                ended: None,
            });
        }
    }
}

#[derive(Debug, Default, Serialize)]
pub struct PlayDetails {
    pub name: String,
    pub hosts: usize,
    /// The id of the step that has run it.
    pub step: Option<String>,
    /// The number of the run's plans before that of its step.
    pub plan: usize,
    pub tasks: Vec<TaskDetails>,
}

#[derive(Debug, Default, Serialize)]
pub struct TaskDetails {
    pub name: String,
    pub ok: usize,
    pub changed: usize,
    pub skipped: usize,
    pub failed: usize,
    /// What is worth a word: changes, failures, and what a task says.
    pub results: Vec<HostOutcome>,
    /// More of the kind.
    pub more: usize,
}

#[derive(Debug, Serialize)]
pub struct HostOutcome {
    pub host: String,
    pub status: TaskStatus,
    pub item: Option<String>,
    pub message: Option<String>,
    pub hints: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct RunNote {
    pub level: MessageLevel,
    pub text: String,
    pub host: Option<String>,
}

/// Tell a run from its record.
pub fn from_events(run: &RunSummary, records: &[EventRecord]) -> RunDetails {
    // The summary was read first, and the run may have ended since.
    let mut run = run.clone();
    if let Some(RunEvent::RunFinished { end, .. }) = records.last().map(|last| &last.event) {
        run.state = kopsrun_journal::RunState::Ended(*end);
    }
    let mut details = RunDetails {
        run: RunRow::from_local_run(&run),
        resumable: run.is_unfinished(),
        exit_code: None,
        message: None,
        next: Vec::new(),
        plan: None,
        earlier_plans: Vec::new(),
        plays: Vec::new(),
        recap: IndexMap::new(),
        notes: Vec::new(),
        progress: None,
        latest_step: None,
        running_step: None,
    };
    for record in records {
        details.apply_event(&record.event);
        details.track_time(record);
    }
    if run.state != RunState::Running {
        details.progress = None;
    }
    details
}

impl RunDetails {
    fn apply_event(&mut self, event: &RunEvent) {
        match event {
            RunEvent::Plan {
                title,
                notes,
                details,
                steps,
            } => self.begin_plan(title, notes, details, steps),
            RunEvent::StepStarted { step, .. } => {
                self.step(step, |step| step.state = "running");
                self.latest_step = Some(step.clone());
                self.progress = None;
            }
            RunEvent::StepSucceeded {
                step,
                outcome,
                message,
                duration,
            } => self.step(step, |step| {
                step.state = match outcome {
                    kopsrun_journal::StepOutcome::Done => "done",
                    kopsrun_journal::StepOutcome::AlreadyTrue => "true already",
                };
                step.message.clone_from(message);
                step.seconds = Some(*duration);
            }),
            RunEvent::StepFailed {
                step,
                message,
                hints,
                duration,
            } => self.step(step, |step| {
                step.state = "failed";
                step.message = Some(message.clone());
                step.hints.clone_from(hints);
                step.seconds = Some(*duration);
            }),
            RunEvent::UndoFinished { step, message } => self.step(step, |step| {
                step.state = "undone";
                if message.is_some() {
                    step.message.clone_from(message);
                }
            }),
            RunEvent::PlayStarted { name, hosts, .. } => self.plays.push(PlayDetails {
                name: name.clone(),
                hosts: hosts.len(),
                step: self.latest_step.clone(),
                plan: self.earlier_plans.len(),
                tasks: Vec::new(),
            }),
            RunEvent::TaskStarted { name, role, .. } => {
                let name = match role {
                    Some(role) => format!("{role} : {name}"),
                    None => name.clone(),
                };
                self.play().tasks.push(TaskDetails {
                    name,
                    ..TaskDetails::default()
                });
            }
            RunEvent::HostResult {
                host,
                task,
                status,
                item,
                message,
                hints,
                ..
            } => {
                let reported = HostOutcome {
                    host: host.clone(),
                    status: *status,
                    item: item.clone(),
                    message: message.clone(),
                    hints: hints.clone(),
                };
                self.find_task(task).count(reported);
            }
            RunEvent::Stats { hosts, .. } => {
                for (host, counts) in hosts {
                    self.recap.insert(host.clone(), *counts);
                }
            }
            RunEvent::Note { level, text, host } if *level != MessageLevel::Debug => {
                self.notes.push(RunNote {
                    level: *level,
                    text: text.clone(),
                    host: host.clone(),
                });
            }
            RunEvent::Progress {
                text, done, total, ..
            } => {
                let share = done.zip(*total).filter(|(_, total)| *total > 0);
                self.progress = Some(match share {
                    Some((done, total)) => format!("{text} ({} %)", done * 100 / total),
                    None => text.clone(),
                })
                .filter(|text| !text.is_empty());
            }
            RunEvent::RunResumed { .. } => {
                self.exit_code = None;
                self.message = None;
                self.next.clear();
            }
            RunEvent::RunFinished {
                exit_code,
                message,
                next,
                ..
            } => {
                self.exit_code = Some(*exit_code);
                self.message.clone_from(message);
                self.next.clone_from(next);
            }
            _ => {}
        }
    }

    fn begin_plan(
        &mut self,
        title: &str,
        notes: &[String],
        details: &[String],
        steps: &[PlannedStep],
    ) {
        let step = |planned: &PlannedStep| StepDetails {
            state: if planned.done {
                "true already"
            } else {
                "waiting"
            },
            planned: planned.clone(),
            message: None,
            hints: Vec::new(),
            started: None,
            seconds: None,
            waits: Vec::new(),
            phases: IndexMap::new(),
        };
        self.earlier_plans.extend(self.plan.replace(PlanDetails {
            title: title.to_owned(),
            notes: notes.to_vec(),
            details: details.to_vec(),
            steps: steps.iter().map(step).collect(),
            last_event: self.run.started,
        }));
        self.latest_step = None;
    }

    /// Notes when steps, waits and the phases of nodes begin.
    fn track_time(&mut self, record: &EventRecord) {
        let Some(plan) = &mut self.plan else {
            return;
        };
        match &record.event {
            RunEvent::StepStarted { step: id, .. } => {
                self.running_step = plan.steps.iter().position(|step| step.planned.id == *id);
            }
            RunEvent::Plan { .. } | RunEvent::RunResumed { .. } => self.running_step = None,
            _ => {}
        }
        let Some(step) = self
            .running_step
            .and_then(|index| plan.steps.get_mut(index))
        else {
            return;
        };

        plan.last_event = record.time;
        match &record.event {
            RunEvent::StepStarted { .. } => step.started = Some(record.time),
            RunEvent::Progress { text, .. } => step.track_wait(text, record.time),
            RunEvent::NodePhase { host, phase } => {
                let phases = step.phases.entry(host.clone()).or_default();
                phases.push((*phase, record.time));
            }
            RunEvent::StepSucceeded { .. } | RunEvent::StepFailed { .. } => {
                self.running_step = None;
            }
            _ => {}
        }
    }

    fn step(&mut self, id: &str, change: impl FnOnce(&mut StepDetails)) {
        let steps = self.plan.iter_mut().flat_map(|plan| &mut plan.steps);
        if let Some(step) = steps.into_iter().find(|step| step.planned.id == id) {
            change(step);
        }
    }

    /// A run of one task has no play of its own.
    fn play(&mut self) -> &mut PlayDetails {
        if self.plays.last().is_none_or(|play| {
            play.step != self.latest_step || play.plan != self.earlier_plans.len()
        }) {
            self.plays.push(PlayDetails {
                step: self.latest_step.clone(),
                plan: self.earlier_plans.len(),
                ..PlayDetails::default()
            });
        }
        let last = self.plays.len() - 1;
        &mut self.plays[last]
    }

    /// In an operation, hosts run different tasks at once, and a change that kopsrun makes itself has only a result.
    fn find_task(&mut self, name: &str) -> &mut TaskDetails {
        let play = self.play();
        let known = play
            .tasks
            .iter()
            .rposition(|task| play.step.is_none() || task.name.ends_with(name));
        let index = known.unwrap_or_else(|| {
            play.tasks.push(TaskDetails {
                name: name.to_owned(),
                ..TaskDetails::default()
            });
            play.tasks.len() - 1
        });
        &mut play.tasks[index]
    }
}

impl TaskDetails {
    fn count(&mut self, reported: HostOutcome) {
        match reported.status {
            TaskStatus::Ok => self.ok += 1,
            TaskStatus::Changed => self.changed += 1,
            TaskStatus::Skipped => self.skipped += 1,
            TaskStatus::Failed
            | TaskStatus::Unreachable
            | TaskStatus::Rescued
            | TaskStatus::Ignored => {
                self.failed += 1;
            }
        }
        let is_plain = matches!(reported.status, TaskStatus::Ok | TaskStatus::Skipped)
            && reported.message.is_none();
        match (is_plain, self.results.len() < TOLD) {
            (true, _) => {}
            (false, true) => self.results.push(reported),
            (false, false) => self.more += 1,
        }
    }
}

/// A run that has ended, from the lines of its record. Its events are a second apart.
#[cfg(test)]
pub(super) fn read_finished_run(
    meta: kopsrun_journal::RunMeta,
    lines: &str,
    end: kopsrun_journal::RunEnd,
) -> (RunSummary, Vec<EventRecord>) {
    let events = serde_json::Deserializer::from_str(lines).into_iter::<RunEvent>();
    let record = |(seq, event): (usize, Result<RunEvent, _>)| EventRecord {
        seq: seq as u64,
        time: meta.started + SignedDuration::from_secs(seq as i64),
        event: event.expect("an event"),
    };
    let records = events.enumerate().map(record).collect();
    let run = RunSummary {
        last: meta.started,
        state: RunState::Ended(end),
        meta,
    };
    (run, records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_journal::{RunEnd, RunMeta};

    #[test]
    fn run_details_come_from_the_record() {
        let meta = RunMeta::new("remove-node", &["node4".to_owned()], Vec::new());
        let lines = r#"
            {"event":"plan","title":"Remove node4","steps":[
                {"id":"cordon","title":"Cordon","sentence":"No new pods","done":false,"point_of_no_return":false},
                {"id":"delete","title":"Delete","sentence":"It is gone","done":false,"point_of_no_return":true}]}
            {"event":"step_started","step":"cordon","title":"Cordon"}
            {"event":"step_succeeded","step":"cordon","outcome":"done","duration":0.5}
            {"event":"step_started","step":"delete","title":"Delete"}
            {"event":"task_started","name":"Stop the kubelet"}
            {"event":"host_result","host":"node4","task":"Remove a file","status":"changed","duration":0.1}
            {"event":"host_result","host":"node4","task":"Stop the kubelet","status":"ok","duration":0.1}
            {"event":"step_failed","step":"delete","message":"it came back","hints":["stop it"],"duration":1.5}
            {"event":"run_finished","end":"stuck","exit_code":3,"message":"stuck","next":["kopsrun resume"]}"#;
        let (run, records) = read_finished_run(meta, lines, RunEnd::Stuck);
        let details = from_events(&run, &records);
        assert!(details.resumable);
        let just_before = RunSummary {
            state: kopsrun_journal::RunState::Running,
            ..run
        };
        assert_eq!(from_events(&just_before, &records).run.state, "stuck");
        let PlayDetails { step, tasks, .. } = &details.plays[0];
        assert_eq!(
            (step.as_deref(), tasks[0].ok, tasks[1].changed),
            (Some("delete"), 1, 1)
        );
        let plan = details.plan.expect("a plan");
        let states: Vec<&str> = plan.steps.iter().map(|step| step.state).collect();
        assert_eq!(states, ["done", "failed"]);
        assert_eq!(plan.steps[1].hints, ["stop it"]);
        assert_eq!((details.exit_code, details.next.len()), (Some(3), 1));
    }
}
