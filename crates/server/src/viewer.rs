//! What viewers see of runs, schedules and drift. It is built from the fields that are listed here, so a new field stays hidden.
//!
//! Messages, notes and command lines are left out: any of them can quote a task's output or a password.

use super::drift_cache::DriftSnapshot;
use super::http::users::{AuthenticatedUser, UserRole};
use super::run_details::RunRow;
use super::scheduler::JobResult;
use super::service::ScheduleStatus;
use jiff::Timestamp;
use kopsrun_journal::{EventRecord, RunEvent, shorten_line};
use kopsrun_operations::apply::{ClusterDrift, DifferenceKind, HostDifference};
use serde::{Deserialize, Serialize};

/// A line of a run's record. The names are those of [`RunEvent`].
#[derive(Serialize, Deserialize)]
struct ViewerRecord {
    seq: u64,
    time: Timestamp,
    #[serde(flatten)]
    event: ViewerEvent,
}

/// Text that a reader of events expects, and a viewer doesn't get.
#[derive(Default, Serialize)]
struct HiddenText(&'static str);

#[derive(Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum ViewerEvent {
    Plan {
        title: String,
        #[serde(default)]
        steps: Vec<kopsrun_journal::PlannedStep>,
    },
    StepStarted {
        step: String,
        title: String,
    },
    StepSucceeded {
        step: String,
        outcome: kopsrun_journal::StepOutcome,
        duration: f64,
    },
    StepFailed {
        step: String,
        #[serde(skip_deserializing)]
        message: HiddenText,
        duration: f64,
    },
    NodePhase {
        host: String,
        phase: kopsrun_journal::RolloutPhase,
    },
    UndoFinished {
        step: String,
    },
    PlayStarted {
        name: String,
        hosts: Vec<String>,
    },
    TaskStarted {
        name: String,
        role: Option<String>,
    },
    HostResult {
        host: String,
        task: String,
        status: kopsrun_journal::TaskStatus,
        duration: f64,
    },
    Stats {
        hosts: indexmap::IndexMap<String, kopsrun_journal::HostRecap>,
    },
    RunFinished {
        end: kopsrun_journal::RunEnd,
        exit_code: u8,
    },
}

pub(crate) fn run_row(row: RunRow) -> RunRow {
    RunRow {
        id: row.id,
        line: shorten_line(&row.line),
        by: row.by,
        started: row.started,
        seconds: row.seconds,
        state: row.state,
        elsewhere: row.elsewhere,
        plan_only: row.plan_only,
        is_child: row.is_child,
    }
}

/// None: viewers see nothing of this kind of event.
pub(crate) fn event_line(line: &str) -> Option<String> {
    serde_json::to_string(&serde_json::from_str::<ViewerRecord>(line).ok()?).ok()
}

pub(crate) fn records(all: &[EventRecord]) -> Vec<EventRecord> {
    // A run that was resumed has no end until its next one.
    let resumed = all
        .iter()
        .rposition(|record| matches!(record.event, RunEvent::RunResumed { .. }));
    let is_over = |(at, record): &(usize, &EventRecord)| {
        Some(*at) < resumed && matches!(record.event, RunEvent::RunFinished { .. })
    };
    let visible = |(_, record): (usize, &EventRecord)| {
        serde_json::from_str(&event_line(&serde_json::to_string(record).ok()?)?).ok()
    };
    all.iter()
        .enumerate()
        .filter(|one| !is_over(one))
        .filter_map(visible)
        .collect()
}

/// The latest comparison as this user may see it.
pub(crate) fn drift(user: &AuthenticatedUser, latest: &DriftSnapshot) -> DriftSnapshot {
    let mut shown = latest.clone();
    if user.role == UserRole::Viewer {
        shown.drift = hide_values(shown.drift);
    }
    shown
}

/// A setting's value may be a URL with a password, and a problem or a note may quote one.
fn hide_values(drift: ClusterDrift) -> ClusterDrift {
    let hide = |one: HostDifference| match one.kind {
        DifferenceKind::Configure | DifferenceKind::Manual => HostDifference {
            text: "settings differ; an operator sees which".to_owned(),
            ..one
        },
        DifferenceKind::Create
        | DifferenceKind::Encrypt
        | DifferenceKind::Endpoint
        | DifferenceKind::Join
        | DifferenceKind::Relabel
        | DifferenceKind::Remove
        | DifferenceKind::Renew
        | DifferenceKind::Upgrade => one,
    };
    let mut differences: Vec<HostDifference> = drift.differences.into_iter().map(hide).collect();
    differences.dedup();

    let problem = (!drift.problems.is_empty())
        .then(|| "the comparison has problems; an operator sees which".to_owned());
    ClusterDrift {
        differences,
        problems: problem.into_iter().map(Into::into).collect(),
        notes: Vec::new(),
    }
}

/// The schedules as this user may see them.
pub(crate) fn schedules(user: &AuthenticatedUser, all: Vec<ScheduleStatus>) -> Vec<ScheduleStatus> {
    match user.role {
        UserRole::Operator => all,
        UserRole::Viewer => all.into_iter().map(schedule).collect(),
    }
}

fn schedule(status: ScheduleStatus) -> ScheduleStatus {
    let result = |done: JobResult| JobResult {
        moment: done.moment,
        began: done.began,
        ended: done.ended,
        code: done.code,
        run: done.run,
        by: done.by,
        said: String::new(),
    };
    ScheduleStatus {
        name: status.name,
        run: shorten_line(&status.run),
        at: status.at,
        tz: status.tz,
        next: status.next,
        running: status.running,
        paused: status.paused,
        history: status.history.into_iter().map(result).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_viewer_sees_no_value_of_a_setting() {
        let text = "--oidc-issuer-url=https://a:hunter2@example.org".to_owned();
        let difference = |kind| HostDifference {
            host: "node1".to_owned(),
            kind,
            text: text.clone(),
        };
        let shown = hide_values(ClusterDrift {
            differences: [DifferenceKind::Configure, DifferenceKind::Manual]
                .map(difference)
                .into(),
            problems: vec![text.clone().into()],
            notes: vec![text.clone()],
        });

        assert_eq!((shown.differences.len(), shown.problems.len()), (2, 1));
        assert!(!format!("{shown:?}").contains("hunter2"));
    }
}
