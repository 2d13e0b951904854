//! Drawings: where things are put. The templates have the shapes.

use crate::run_details::StepDetails;
use indexmap::IndexSet;
use kopsrun_facts::certs::list_certs::CertificateLine;
use serde::Serialize;

/// What etcd can lose after each step of a plan.
#[derive(Debug, Serialize)]
pub(super) struct ToleranceCurve {
    width: i64,
    height: i64,
    levels: Vec<CurveLevel>,
    points: String,
    dots: Vec<ChartDot>,
    /// For who can't see it.
    said: String,
}

#[derive(Debug, Serialize)]
struct CurveLevel {
    level: i64,
    y: i64,
}

#[derive(Debug, Serialize)]
struct ChartDot {
    /// Of the plan, from 1.
    step: usize,
    level: i64,
    x: i64,
    y: i64,
}

const LEVEL: i64 = 34;
const STEP: i64 = 64;

/// None where no step is about members of etcd.
pub(super) fn curve(steps: &[StepDetails]) -> Option<ToleranceCurve> {
    let known = steps.iter().enumerate().filter_map(|(index, step)| {
        let tolerance = step.planned.tolerance?;
        Some((index + 1, tolerance.tolerance))
    });
    let known: Vec<(usize, i64)> = known.collect();
    let most = known.iter().map(|(_, level)| *level).max()?.max(1);
    let least = known.iter().map(|(_, level)| *level).min()?.min(0);
    let height = (most - least) * LEVEL + 60;
    let y = |level: i64| 20 + (most - level) * LEVEL;
    let dots: Vec<ChartDot> = (1..)
        .zip(&known)
        .map(|(place, &(step, level))| ChartDot {
            step,
            level,
            x: 40 + place * STEP - STEP / 2,
            y: y(level),
        })
        .collect();
    // A step changes it at once: the line goes across, then up or down.
    let mut points = Vec::new();
    let mut before: Option<&ChartDot> = None;
    for dot in &dots {
        if let Some(before) = before {
            points.push(format!("{},{}", dot.x, before.y));
        }
        points.push(format!("{},{}", dot.x, dot.y));
        before = Some(dot);
    }
    let said = dots
        .iter()
        .map(|dot| format!("{} after step {}", dot.level, dot.step));
    Some(ToleranceCurve {
        width: 60 + i64::try_from(dots.len()).unwrap_or(1) * STEP,
        height,
        levels: (least..=most)
            .map(|level| CurveLevel { level, y: y(level) })
            .collect(),
        points: points.join(" "),
        said: said.collect::<Vec<_>>().join(", "),
        dots,
    })
}

/// Certificates by their end: what is near has more room than what is far.
#[derive(Debug, Serialize)]
pub(super) struct CertificateAxis {
    width: i64,
    height: i64,
    marks: Vec<AxisMark>,
    /// Node, and the height of its row.
    rows: Vec<(String, i64)>,
    dots: Vec<CertificateExpiry>,
}

#[derive(Debug, Serialize)]
struct AxisMark {
    x: i64,
    text: &'static str,
}

#[derive(Debug, Serialize)]
struct CertificateExpiry {
    x: i64,
    y: i64,
    class: &'static str,
    /// Of the first to expire.
    days: i64,
    count: usize,
}

const WIDTH: i64 = 900;
const ROW: i64 = 26;
const LABEL: i64 = 180;
const MOST_ROWS: usize = 12;
/// Ten years, as authorities have.
const FAR: f64 = 3650.0;

fn x(days: i64) -> i64 {
    let share = (days.max(0) as f64 / FAR).min(1.0).powf(0.4);
    LABEL + (share * (WIDTH - LABEL - 30) as f64) as i64
}

pub(super) fn axis(certificates: &[CertificateLine]) -> CertificateAxis {
    let mut certificates = Vec::from_iter(certificates);
    certificates.sort_by_key(|line| line.days);
    let nodes = IndexSet::<&String>::from_iter(certificates.iter().map(|line| &line.node));
    let rows = (0..).zip(nodes).take(MOST_ROWS);
    let rows = Vec::from_iter(rows.map(|(row, node)| (node.clone(), 14 + row * ROW)));
    let mut dots: Vec<CertificateExpiry> = Vec::new();
    for &(ref node, y) in &rows {
        for line in certificates.iter().filter(|line| line.node == *node) {
            let (days, x) = (line.days, x(line.days));
            let class = match days {
                ..14 => "bad",
                14..30 => "warn",
                _ => "",
            };
            match dots.last_mut() {
                Some(dot) if dot.y == y && x - dot.x < ROW => dot.count += 1,
                _ => dots.push(CertificateExpiry {
                    x,
                    y,
                    class,
                    days,
                    count: 1,
                }),
            }
        }
    }
    let mark = |(days, text)| AxisMark { x: x(days), text };
    CertificateAxis {
        width: WIDTH,
        height: 30 + i64::try_from(rows.len()).unwrap_or(0) * ROW,
        rows,
        marks: [
            (0, "now"),
            (30, "1 month"),
            (365, "1 year"),
            (1825, "5 years"),
            (3650, "10 years"),
        ]
        .map(mark)
        .into(),
        dots,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_journal::{PlannedStep, QuorumTolerance};

    fn step(tolerance: Option<i64>) -> StepDetails {
        StepDetails {
            planned: PlannedStep {
                id: String::new(),
                title: String::new(),
                sentence: String::new(),
                done: false,
                point_of_no_return: false,
                tolerance: tolerance.map(|tolerance| QuorumTolerance {
                    voters: 3,
                    healthy: 3,
                    learners: 0,
                    quorum: 2,
                    tolerance,
                }),
            },
            state: "waiting",
            message: None,
            hints: Vec::new(),
            seconds: None,
        }
    }

    #[test]
    fn the_curve_has_the_steps_that_are_about_members() {
        assert!(curve(&[step(None)]).is_none());
        let curve = curve(&[step(None), step(Some(0)), step(Some(1))]).expect("a curve");
        assert_eq!(curve.said, "0 after step 2, 1 after step 3");
        assert_eq!(curve.points, "72,54 136,54 136,20");
        assert_eq!(curve.levels.len(), 2);
    }

    #[test]
    fn what_is_near_has_more_room() {
        assert!(x(30) - x(0) > x(3650) - x(3500));
        assert_eq!((x(-5), x(99_999)), (x(0), WIDTH - 30));
    }
}
