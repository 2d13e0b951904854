//! The past on one line of time: incidents, runs, backups and their drills, and the size of etcd.

use super::charts::{self, AxisTick, StatusTone, TimeAxis, TimeBar};
use super::format::shorten_command;
use super::request::{PageRequest, SHORT};
use crate::backup_cache::BackupSummary;
use crate::history::{ClusterHistory, ClusterIncident, EtcdSize, SAMPLE_INTERVAL};
use crate::run_details::RunRow;
use axum::response::Response;
use jiff::{SignedDuration, Timestamp};
use kopsrun_reports::cluster_status::QUORUM_LOST;
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde::Serialize;
use std::collections::BTreeSet;

/// The runs that are drawn. A schedule may start one every minute.
const MOST_RUNS: usize = 1000;
/// A problem that begins later is a new failure, also if the earlier one still lasts.
const SAME_FAILURE: SignedDuration = SignedDuration::from_mins(5);
/// The points of the plot of etcd's size.
const MOST_POINTS: usize = 360;

#[derive(Debug, Clone, Copy, Serialize)]
struct HistoryPeriod {
    /// The value of the parameter `period`.
    name: &'static str,
    title: &'static str,
    hours: i64,
    /// The parts of the axis, each of `part` times `unit`.
    parts: u32,
    part: u32,
    unit: &'static str,
}

#[rustfmt::skip]
const PERIODS: [HistoryPeriod; 4] = [
    HistoryPeriod { name: "1h", title: "Hour", hours: 1, parts: 4, part: 15, unit: "min" },
    HistoryPeriod { name: "24h", title: "Day", hours: 24, parts: 4, part: 6, unit: "h" },
    HistoryPeriod { name: "7d", title: "Week", hours: 7 * 24, parts: 7, part: 1, unit: "d" },
    HistoryPeriod { name: "30d", title: "Month", hours: 30 * 24, parts: 6, part: 5, unit: "d" },
];

impl HistoryPeriod {
    /// Returns the shortest period that has all that the daemon has watched, but at most a day.
    fn from_history(history: &ClusterHistory, now: Timestamp) -> Self {
        let first = history.watched.first();
        let is_young = first.is_none_or(|(began, _)| now.duration_since(*began).as_hours() < 1);
        PERIODS[usize::from(!is_young)]
    }

    fn to_axis(self, now: Timestamp) -> TimeAxis {
        let length = SignedDuration::from_hours(self.hours);
        TimeAxis {
            begin: now - length,
            seconds: length.as_secs_f64(),
        }
    }

    fn list_ticks(self) -> Vec<AxisTick> {
        TimeAxis::list_ticks(self.parts, |number| match self.parts - number {
            0 => "now".to_owned(),
            left => format!("−{} {}", left * self.part, self.unit),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum HistoryLane {
    Incidents,
    Runs,
    Backups,
    Drills,
}

impl HistoryLane {
    const ALL: [(Self, &'static str); 4] = [
        (Self::Incidents, "Incidents"),
        (Self::Runs, "Runs"),
        (Self::Backups, "Backups"),
        (Self::Drills, "Drills"),
    ];
}

#[derive(Debug, Serialize)]
struct HistoryEntry {
    kind: HistoryLane,
    began: Timestamp,
    /// `None` for a moment.
    seconds: Option<f64>,
    #[serde(skip)]
    ended: Timestamp,
    text: String,
    /// The other messages of an incident.
    symptoms: Vec<String>,
    link: Option<String>,
    tone: StatusTone,
    state: &'static str,
}

impl HistoryEntry {
    /// Returns one entry for the problems of one failure, or `None` if there are none. A lost
    /// quorum gives the text, or else the first problem that names a node.
    fn from_incidents(group: &[&ClusterIncident], now: Timestamp) -> Option<Self> {
        let first = group.first()?;
        let quorum = group.iter().find(|one| one.message == QUORUM_LOST);
        let of_node = group.iter().find(|one| one.node.is_some());
        let main = quorum.or(of_node).unwrap_or(first);
        let ended = group.iter().map(|one| one.ended.unwrap_or(now)).max()?;
        let is_resolved = group.iter().all(|one| one.ended.is_some());
        let others = group.iter().filter(|one| *one != main);
        Some(Self {
            kind: HistoryLane::Incidents,
            began: first.began,
            seconds: Some(ended.duration_since(first.began).as_secs_f64()),
            ended,
            text: main.message.clone(),
            symptoms: others.map(|one| one.message.clone()).collect(),
            link: main.node.as_ref().map(|node| format!("/nodes/{node}")),
            tone: StatusTone::Bad,
            state: if is_resolved { "resolved" } else { "ongoing" },
        })
    }

    fn from_run(run: &RunRow) -> Self {
        let duration = SignedDuration::try_from_secs_f64(run.seconds).unwrap_or_default();
        Self {
            kind: HistoryLane::Runs,
            began: run.started,
            seconds: Some(run.seconds),
            ended: run.started.checked_add(duration).unwrap_or(run.started),
            text: shorten_command(&run.line),
            symptoms: Vec::new(),
            link: (!run.elsewhere).then(|| format!("/runs/{}", run.id)),
            tone: StatusTone::from_run_state(run.state),
            state: run.state,
        }
    }

    /// Returns the entry of the backup, and that of its drill if it had one.
    fn from_backup(backup: &BackupSummary) -> impl Iterator<Item = Self> {
        let entry = |kind, at, tone, state| Self {
            kind,
            began: at,
            seconds: None,
            ended: at,
            text: backup.set.clone(),
            symptoms: Vec::new(),
            link: Some(format!("/backups/{}", backup.set)),
            tone,
            state,
        };
        let taken = if backup.missing.is_empty() && !backup.lacks_control_plane {
            entry(
                HistoryLane::Backups,
                backup.taken,
                StatusTone::Good,
                "taken",
            )
        } else {
            entry(
                HistoryLane::Backups,
                backup.taken,
                StatusTone::Warn,
                "incomplete",
            )
        };
        let state = if backup.etcd_only {
            "verified (etcd only)"
        } else {
            "verified"
        };
        let drill = backup.verified.as_ref();
        let drill =
            drill.map(|drill| entry(HistoryLane::Drills, drill.at, StatusTone::Good, state));
        std::iter::once(taken).chain(drill)
    }
}

/// Joins the problems of one failure: a dead machine fails several checks, one after the other.
/// `incidents` has the oldest first.
fn group_incidents(incidents: &[ClusterIncident]) -> Vec<Vec<&ClusterIncident>> {
    let mut groups: Vec<Vec<&ClusterIncident>> = Vec::new();
    for incident in incidents {
        let is_open =
            |other: &&ClusterIncident| other.ended.is_none_or(|ended| ended >= incident.began);
        match groups.last_mut() {
            Some(group)
                if incident.began.duration_since(group[0].began) < SAME_FAILURE
                    && group.iter().any(is_open) =>
            {
                group.push(incident);
            }
            _ => groups.push(vec![incident]),
        }
    }
    groups
}

/// Returns the entries that reach into the axis, the newest first.
fn list_entries(
    history: &ClusterHistory,
    runs: &[RunRow],
    backups: &[BackupSummary],
    axis: TimeAxis,
    now: Timestamp,
) -> Vec<HistoryEntry> {
    let groups = group_incidents(&history.incidents);
    let mut entries: Vec<_> = groups
        .iter()
        .filter_map(|group| HistoryEntry::from_incidents(group, now))
        .chain(runs.iter().map(HistoryEntry::from_run))
        .chain(backups.iter().flat_map(HistoryEntry::from_backup))
        .filter(|entry| entry.ended >= axis.begin)
        .collect();
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.began));
    entries
}

/// Bars that would cover each other are drawn once, and the worst are drawn last.
fn draw_lane(
    entries: &[HistoryEntry],
    kind: HistoryLane,
    axis: TimeAxis,
) -> Vec<TimeBar<StatusTone>> {
    let mut places = BTreeSet::new();
    let mut bars = Vec::new();
    for entry in entries.iter().filter(|entry| entry.kind == kind) {
        let title = format!("{}: {}", entry.text, entry.state);
        let bar = axis.place_bar(entry.began, entry.ended, entry.tone, title);
        if places.insert(((bar.x * 2.0) as u32, (bar.width * 2.0) as u32, bar.kind)) {
            bars.push(bar);
        }
    }
    bars.sort_by_key(|bar| std::cmp::Reverse(bar.kind));
    bars
}

fn draw_lanes(
    history: &ClusterHistory,
    entries: &[HistoryEntry],
    kinds: &[(HistoryLane, &str)],
    period: HistoryPeriod,
    now: Timestamp,
) -> Value {
    let axis = period.to_axis(now);
    let mut watched = history.watched.clone();
    // The last period ends with the latest check, which is a few seconds old.
    if let Some((_, until)) = watched.last_mut() {
        *until = now;
    }
    watched.retain(|(_, until)| *until >= axis.begin);
    let watched = watched.into_iter();
    let watched = watched.map(|(from, to)| axis.place_bar(from, to, (), String::new()));

    let lanes = kinds.iter().map(|(kind, title)| {
        let count = entries.iter().filter(|entry| entry.kind == *kind).count();
        let bars = draw_lane(entries, *kind, axis);
        context! { kind => Serde(kind), title => *title, count => count, bars => Serde(bars) }
    });
    context! {
        period => Serde(period),
        ticks => Serde(period.list_ticks()),
        watched => Serde(watched.collect::<Vec<_>>()),
        lanes => lanes.collect::<Vec<_>>(),
    }
}

/// Draws the recent incidents and runs, for the first page.
pub(super) fn draw_recent(history: &ClusterHistory, runs: &[RunRow]) -> Value {
    let now = Timestamp::now();
    let period = HistoryPeriod::from_history(history, now);
    let entries = list_entries(history, runs, &[], period.to_axis(now), now);
    draw_lanes(history, &entries, &HistoryLane::ALL[..2], period, now)
}

/// Returns the times in Unix seconds, the sizes, and the bytes in use. A gap in the samples has a
/// point without values, so that no line is drawn across it.
fn list_points(samples: &[EtcdSize]) -> [Vec<Option<i64>>; 3] {
    let mut columns: [Vec<Option<i64>>; 3] = Default::default();
    let mut add_point = |point: [Option<i64>; 3]| {
        for (column, value) in columns.iter_mut().zip(point) {
            column.push(value);
        }
    };

    let group = samples.len().div_ceil(MOST_POINTS).max(1);
    for stretch in samples.chunk_by(|a, b| b.at.duration_since(a.at) < 3 * SAMPLE_INTERVAL) {
        let peaks = stretch.chunks(group);
        let peaks = peaks.filter_map(|some| some.iter().max_by_key(|sample| sample.size));
        for peak in peaks {
            add_point([peak.at.as_second(), peak.size, peak.in_use].map(Some));
        }
        add_point([
            stretch.last().map(|last| last.at.as_second() + 1),
            None,
            None,
        ]);
    }
    columns
}

pub(super) async fn show(page: PageRequest) -> Response {
    let service = &page.service;
    let (runs, backups) = tokio::join!(
        service.list_runs(MOST_RUNS, false, &page.user),
        service.backups()
    );
    let unread: Vec<_> = [("runs", runs.is_err()), ("backups", backups.is_err())]
        .into_iter()
        .filter_map(|(part, is_unread)| is_unread.then_some(part))
        .collect();
    let runs = runs.unwrap_or_default();
    let backups = &backups.unwrap_or_default().sets;
    let seen = service.cluster_cache.latest();
    let history = service.history.lock().clone();

    let now = Timestamp::now();
    let mut periods = PERIODS.into_iter();
    let period = periods.find(|period| period.name == page.parameter("period"));
    let period = period.unwrap_or_else(|| HistoryPeriod::from_history(&history, now));
    let axis = period.to_axis(now);

    let mut entries = list_entries(&history, &runs, backups, axis, now);
    let lanes = draw_lanes(&history, &entries, &HistoryLane::ALL, period, now);
    let mut kinds = HistoryLane::ALL.into_iter();
    let only = kinds.find(|(_, title)| title.eq_ignore_ascii_case(page.parameter("only")));
    entries.retain(|entry| only.is_none_or(|(kind, _)| entry.kind == kind));
    let more = entries.len().saturating_sub(SHORT);
    entries.truncate(SHORT);

    let size = seen.as_deref().and_then(EtcdSize::from_snapshot);
    let mut samples = history.etcd_sizes;
    samples.retain(|sample| sample.at >= axis.begin && size.is_none_or(|size| sample.at < size.at));
    samples.extend(size);
    let etcd = seen.as_ref().and_then(|seen| seen.overview.etcd.as_ref());
    let plot = serde_json::json!({
        "from": axis.begin.as_second(),
        "to": now.as_second(),
        "quota": etcd.map(|etcd| etcd.quota),
        "points": list_points(&samples),
    });

    let certificates = seen.as_ref().map(|seen| &seen.certificates);
    let values = context! {
        history => lanes,
        periods => Serde(PERIODS),
        only => Serde(only.map(|(kind, _)| kind)),
        entries => Serde(entries),
        more => more,
        unread => unread,
        has_all_runs => runs.len() < MOST_RUNS || runs.last().is_some_and(|run| run.started < axis.begin),
        size => Serde(size),
        quota => etcd.map(|etcd| etcd.quota),
        plot => (!samples.is_empty()).then(|| plot.to_string()),
        certificates => Serde(certificates.map(charts::draw_certificates)),
    };
    page.render("history.html", values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_problem_does_not_hide_a_later_failure() {
        let incident = |minute: i64| {
            let began = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minute);
            let fields = serde_json::json!({ "source": "node", "message": "", "began": began });
            serde_json::from_value(fields).expect("an incident")
        };
        let incidents = [0, 1, 60].map(incident);
        let sizes: Vec<_> = group_incidents(&incidents).iter().map(Vec::len).collect();
        assert_eq!(sizes, [2, 1]);
    }

    #[test]
    fn no_line_crosses_a_time_without_samples() {
        let sample = |minute: i64| EtcdSize {
            at: Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minute),
            size: minute,
            in_use: 0,
        };
        let [_, sizes, _] = list_points(&[0, 5, 60, 65].map(sample));
        assert_eq!(sizes, [Some(0), Some(5), None, Some(60), Some(65), None]);

        let month: Vec<_> = (0..8640).map(|number| sample(5 * number)).collect();
        assert!(list_points(&month)[0].len() <= MOST_POINTS + 1);
    }
}
