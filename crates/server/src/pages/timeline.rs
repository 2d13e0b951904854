//! A plan and its steps as a timeline: a bar for each step and node, and the waits in it. No I/O.

use super::charts::{self, AxisTick, NodeGrid, StatusTone, TimeAxis, TimeBar};
use crate::run_details::{PlanDetails, RunDetails, StepDetails};
use jiff::{SignedDuration, Timestamp};
use kopsrun_journal::RolloutPhase;
use kopsrun_step_engine::wording::format_duration;
use serde::Serialize;
use std::collections::BTreeMap;

/// The lengths of a quarter of the axis, in seconds. With round lengths, the bars of a running
/// operation keep their places for a while.
const QUARTERS: [u32; 16] = [
    1, 2, 5, 10, 15, 30, 45, 60, 120, 180, 300, 600, 900, 1800, 3600, 7200,
];
/// The nodes of one step that get a row.
const MOST_NODE_ROWS: usize = 20;
/// With more nodes than this, a rollout is drawn as a grid.
const MOST_NODE_NAMES: usize = 30;
/// Shorter waits are drawn, but not named.
const SHORTEST_NAMED_WAIT: f64 = 2.0;

/// The drawing of one plan of a run.
#[derive(Debug, Serialize)]
pub(super) struct PlanTimeline {
    /// Empty if no step has begun.
    ticks: Vec<AxisTick>,
    /// One for each step of the plan.
    rows: Vec<StepRow>,
    rollout: Option<RolloutSummary>,
}

#[derive(Debug, Default, Serialize)]
struct StepRow {
    bar: Option<TimeBar<StatusTone>>,
    seconds: Option<f64>,
    /// The phases of the step's node, if it has only one.
    phases: Vec<TimeBar<RolloutPhase>>,
    waits: Vec<TimeBar<()>>,
    /// The thing that the step has waited for longest, and the seconds.
    longest_wait: Option<(String, f64)>,
    /// The step's nodes that have begun, if it has several.
    nodes: Vec<NodeRow>,
    /// The number of those that have no row.
    more_nodes: usize,
}

#[derive(Debug, Serialize)]
struct NodeRow {
    host: String,
    tone: StatusTone,
    state: &'static str,
    phases: Vec<TimeBar<RolloutPhase>>,
    seconds: f64,
}

/// The nodes of a rollout that are done, in work and next.
#[derive(Debug, Serialize)]
struct RolloutSummary {
    total: usize,
    counts: charts::ToneCounts,
    /// All nodes in their order. In a big rollout, those that are in work or have failed, and the
    /// next ones.
    nodes: Vec<(String, StatusTone, &'static str)>,
    grid: Option<NodeGrid>,
}

/// Returns one timeline for each plan of the run, the earliest first.
pub(super) fn draw_timelines(run: &RunDetails) -> Vec<PlanTimeline> {
    let mut timelines: Vec<_> = run
        .earlier_plans
        .iter()
        .map(|plan| draw_plan(plan, None))
        .collect();
    let now = (run.run.state == "running").then(Timestamp::now);
    timelines.extend(run.plan.iter().map(|plan| draw_plan(plan, now)));
    timelines
}

/// `now` is `None` if nobody works on the plan any more.
fn draw_plan(plan: &PlanDetails, now: Option<Timestamp>) -> PlanTimeline {
    let rollout = summarize_rollout(plan, now.is_some());
    let Some(begin) = plan.steps.iter().find_map(|step| step.started) else {
        return PlanTimeline {
            ticks: Vec::new(),
            rows: plan.steps.iter().map(|_| StepRow::default()).collect(),
            rollout,
        };
    };

    let end = now.unwrap_or(plan.last_event);
    let needed = end.duration_since(begin).as_secs_f64() / 4.0;
    let mut quarters = QUARTERS.into_iter();
    let quarter = quarters.find(|quarter| f64::from(*quarter) >= needed);
    let quarter = quarter.map_or_else(|| (needed / 3600.0).ceil() * 3600.0, f64::from);
    let axis = TimeAxis {
        begin,
        seconds: 4.0 * quarter,
    };

    let draw = |step| draw_step(step, axis, end, now.is_some());
    PlanTimeline {
        ticks: TimeAxis::list_ticks(4, |number| label_tick(quarter, number)),
        rows: plan.steps.iter().map(draw).collect(),
        rollout,
    }
}

fn label_tick(quarter: f64, number: u32) -> String {
    let seconds = quarter * f64::from(number);
    match quarter {
        _ if number == 0 => "0".to_owned(),
        ..60.0 => format!("{seconds} s"),
        ..3600.0 => format!("{} min", seconds / 60.0),
        _ => format!("{} h", seconds / 3600.0),
    }
}

fn draw_step(step: &StepDetails, axis: TimeAxis, last: Timestamp, is_live: bool) -> StepRow {
    let Some(began) = step.started else {
        return StepRow::default();
    };
    let duration = step.seconds.map(SignedDuration::try_from_secs_f64);
    let end = duration.and_then(|duration| began.checked_add(duration.ok()?).ok());
    let end = end.unwrap_or(last);
    let seconds = end.duration_since(began).as_secs_f64();
    let tone = match step.state {
        "done" => StatusTone::Good,
        "running" if is_live => StatusTone::Busy,
        "running" | "undone" => StatusTone::Warn,
        "failed" => StatusTone::Bad,
        _ => StatusTone::Unknown,
    };

    let mut waits = Vec::new();
    let mut totals = BTreeMap::<&str, f64>::new();
    for wait in &step.waits {
        let until = wait.ended.unwrap_or(end);
        let seconds = until.duration_since(wait.began).as_secs_f64();
        *totals.entry(&wait.what).or_default() += seconds;
        let title = format!("waited {} for {}", format_duration(seconds), wait.what);
        waits.push(axis.place_bar(wait.began, until, (), title));
    }
    totals.retain(|_, seconds| *seconds >= SHORTEST_NAMED_WAIT);
    let longest = totals.into_iter().max_by(|a, b| a.1.total_cmp(&b.1));

    let mut row = StepRow {
        bar: Some(axis.place_bar(began, end, tone, format_duration(seconds))),
        seconds: Some(seconds),
        waits,
        longest_wait: longest.map(|(what, seconds)| (what.to_owned(), seconds)),
        ..StepRow::default()
    };
    let nodes = step.phases.iter();
    let mut nodes: Vec<_> = nodes
        .map(|(host, phases)| draw_node(host, phases, axis, end, is_live))
        .collect();
    if step.planned.hosts.len() == 1 {
        row.phases = nodes.pop().map(|node| node.phases).unwrap_or_default();
        return row;
    }

    // The nodes that were done first lose their rows.
    let mut excess = nodes.len().saturating_sub(MOST_NODE_ROWS);
    row.more_nodes = excess;
    nodes.retain(|node| {
        let is_dropped = excess > 0 && node.tone == StatusTone::Good;
        excess -= usize::from(is_dropped);
        !is_dropped
    });
    nodes.truncate(MOST_NODE_ROWS);
    row.nodes = nodes;
    row
}

fn describe_phase(phase: RolloutPhase, is_live: bool) -> (StatusTone, &'static str) {
    match phase {
        RolloutPhase::Done => (StatusTone::Good, "done"),
        RolloutPhase::Failed => (StatusTone::Bad, "failed"),
        _ if !is_live => (StatusTone::Warn, "stopped"),
        RolloutPhase::Drain => (StatusTone::Busy, "draining"),
        RolloutPhase::Change => (StatusTone::Busy, "changing"),
        RolloutPhase::Verify => (StatusTone::Busy, "verifying"),
        RolloutPhase::Soak => (StatusTone::Busy, "soaking"),
    }
}

fn draw_node(
    host: &str,
    phases: &[(RolloutPhase, Timestamp)],
    axis: TimeAxis,
    end: Timestamp,
    is_live: bool,
) -> NodeRow {
    let mut row = NodeRow {
        host: host.to_owned(),
        tone: StatusTone::Unknown,
        state: "",
        phases: Vec::new(),
        seconds: 0.0,
    };
    let ends = phases.iter().skip(1).map(|(_, began)| *began).chain([end]);
    for (&(phase, began), ended) in phases.iter().zip(ends) {
        (row.tone, row.state) = describe_phase(phase, is_live);
        if matches!(phase, RolloutPhase::Done | RolloutPhase::Failed) {
            continue;
        }
        let seconds = ended.duration_since(began).as_secs_f64();
        let title = format!(
            "{}: {}",
            describe_phase(phase, true).1,
            format_duration(seconds)
        );
        row.phases.push(axis.place_bar(began, ended, phase, title));
        row.seconds += seconds;
    }
    row
}

/// Returns each node of the plan's rollout with its state, in the order of the plan.
pub(super) fn list_rollout_nodes(
    plan: &PlanDetails,
    is_live: bool,
) -> Vec<(String, StatusTone, &'static str)> {
    let mut nodes = Vec::new();
    for step in &plan.steps {
        for host in &step.planned.hosts {
            let phase = step.phases.get(host).and_then(|phases| phases.last());
            let (tone, state) = match phase {
                Some((phase, _)) => describe_phase(*phase, is_live),
                None if step.state == "true already" => (StatusTone::Good, "done"),
                None => (StatusTone::Unknown, "not begun"),
            };
            nodes.push((host.clone(), tone, state));
        }
    }
    nodes
}

fn summarize_rollout(plan: &PlanDetails, is_live: bool) -> Option<RolloutSummary> {
    let mut nodes = list_rollout_nodes(plan, is_live);
    let total = nodes.len();
    if total < 2 {
        return None;
    }

    let counts = charts::count_tones(nodes.iter().map(|(_, tone, _)| *tone));
    let mut grid = None;
    if total > MOST_NODE_NAMES {
        grid = Some(charts::draw_grid(&counts, charts::count_columns(total, 10)));
        nodes.retain(|(_, tone, _)| *tone != StatusTone::Good);
        nodes.sort_by_key(|(_, tone, _)| *tone);
        nodes.truncate(MOST_NODE_NAMES);
    }
    Some(RolloutSummary {
        total,
        counts,
        nodes,
        grid,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run_details::{from_events, read_finished_run};
    use kopsrun_journal::{RunEnd, RunMeta};

    /// An event follows the one before it by a second.
    const ROLLOUT: &str = r#"
        {"event":"plan","title":"Patch 3 nodes","steps":[
            {"id":"patch","title":"Patch","sentence":"","hosts":["node4","node5","node6"]}]}
        {"event":"step_started","step":"patch","title":"Patch"}
        {"event":"node_phase","host":"node4","phase":"drain"}
        {"event":"progress","text":"waiting for the pods to leave: 2 are left"}
        {"event":"progress","text":"waiting for the pods to leave: 1 is left"}
        {"event":"progress","text":""}
        {"event":"node_phase","host":"node4","phase":"change"}
        {"event":"node_phase","host":"node4","phase":"done"}
        {"event":"node_phase","host":"node5","phase":"drain"}
        {"event":"progress","text":""}"#;

    #[test]
    fn a_rollout_shows_its_nodes_their_phases_and_its_waits() {
        let meta = RunMeta::new("patch", &[], Vec::new());
        let (run, records) = read_finished_run(meta, ROLLOUT, RunEnd::Interrupted);
        let timeline = draw_timelines(&from_events(&run, &records)).remove(0);

        let nodes = timeline.rollout.expect("a rollout").nodes;
        let states: Vec<_> = nodes.iter().map(|(_, _, state)| *state).collect();
        assert_eq!(states, ["done", "stopped", "not begun"]);

        let row = &timeline.rows[0];
        assert_eq!(
            row.longest_wait,
            Some(("the pods to leave".to_owned(), 2.0))
        );
        let bars = row.nodes[0]
            .phases
            .iter()
            .map(|bar| (bar.kind, bar.x, bar.width));
        assert_eq!(
            bars.collect::<Vec<_>>(),
            [
                (RolloutPhase::Drain, 12.5, 50.0),
                (RolloutPhase::Change, 62.5, 12.5)
            ]
        );
        assert_eq!(timeline.ticks[4].text, "8 s");
    }
}
