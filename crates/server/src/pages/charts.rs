//! The geometry of the drawings. The templates have the shapes.
//!
//! Horizontal places are percentages of a lane's width. So a drawing fits any screen without a
//! script, and its text keeps its size.

use indexmap::IndexSet;
use jiff::Timestamp;
use kopsrun_facts::certs::list_certs::CertificateListing;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write;

/// The meaning of a colour. The worst is first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum StatusTone {
    Bad,
    Warn,
    /// An operation is working on it.
    Busy,
    Unknown,
    Good,
}

impl StatusTone {
    pub(super) fn from_run_state(state: &str) -> Self {
        match state {
            "done" => Self::Good,
            "running" => Self::Busy,
            "interrupted" | "refused" => Self::Warn,
            _ => Self::Bad,
        }
    }

    pub(super) fn from_days_left(days: i64) -> Self {
        match days {
            ..14 => Self::Bad,
            14..30 => Self::Warn,
            _ => Self::Good,
        }
    }
}

#[derive(Debug, PartialEq, Serialize)]
pub(super) struct AxisTick {
    pub(super) x: f64,
    pub(super) text: String,
}

/// A period on a lane.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct TimeBar<K> {
    pub(super) x: f64,
    pub(super) width: f64,
    /// It becomes the class of the shape.
    pub(super) kind: K,
    /// The tooltip.
    pub(super) title: String,
}

/// The width of a bar for a moment, so that it can still be seen.
const NARROWEST_BAR: f64 = 0.5;

#[derive(Debug, Clone, Copy)]
pub(super) struct TimeAxis {
    pub(super) begin: Timestamp,
    pub(super) seconds: f64,
}

fn round_percent(percent: f64) -> f64 {
    (percent * 100.0).round() / 100.0
}

impl TimeAxis {
    /// A time outside of the axis is placed at its nearest end.
    pub(super) fn place_time(self, time: Timestamp) -> f64 {
        let share = time.duration_since(self.begin).as_secs_f64() / self.seconds;
        round_percent(100.0 * share.clamp(0.0, 1.0))
    }

    pub(super) fn place_bar<K>(
        self,
        from: Timestamp,
        to: Timestamp,
        kind: K,
        title: String,
    ) -> TimeBar<K> {
        let x = self.place_time(from).min(100.0 - NARROWEST_BAR);
        let width = round_percent(self.place_time(to) - x).max(NARROWEST_BAR);
        TimeBar {
            x,
            width,
            kind,
            title,
        }
    }

    /// Divides the axis evenly. `label` gets the number of the tick, from 0 to `parts`.
    pub(super) fn list_ticks(parts: u32, label: impl Fn(u32) -> String) -> Vec<AxisTick> {
        let tick = |number| AxisTick {
            x: round_percent(100.0 * f64::from(number) / f64::from(parts)),
            text: label(number),
        };
        (0..=parts).map(tick).collect()
    }
}

/// The number of nodes of each tone.
pub(super) type ToneCounts = BTreeMap<StatusTone, usize>;

pub(super) fn count_tones(tones: impl IntoIterator<Item = StatusTone>) -> ToneCounts {
    let mut counts = ToneCounts::new();
    for tone in tones {
        *counts.entry(tone).or_default() += 1;
    }
    counts
}

/// A part of a ring whose length is 100.
#[derive(Debug, Serialize)]
pub(super) struct RingArc {
    tone: StatusTone,
    begin: f64,
    length: f64,
}

/// One failed node of 5,000 must still be seen.
const SHORTEST_ARC: f64 = 3.0;

pub(super) fn draw_ring(counts: &ToneCounts) -> Vec<RingArc> {
    let total: usize = counts.values().sum();
    let weigh = |count: &usize| (100.0 * *count as f64 / total as f64).max(SHORTEST_ARC);
    let scale = 100.0 / counts.values().map(weigh).sum::<f64>();

    let mut begin = 0.0;
    let mut arcs = Vec::new();
    for (tone, count) in counts {
        let length = weigh(count) * scale;
        arcs.push(RingArc {
            tone: *tone,
            begin: round_percent(begin),
            length: round_percent(length),
        });
        begin += length;
    }
    arcs
}

/// A square for each node, the worst first. A row of squares is one dashed line, so thousands of
/// nodes take a few hundred bytes.
#[derive(Debug, Serialize)]
pub(super) struct NodeGrid {
    columns: usize,
    rows: usize,
    /// The SVG path of each tone.
    paths: Vec<(StatusTone, String)>,
}

/// Returns the number of columns that makes a grid about `ratio` times as wide as high.
pub(super) fn count_columns(nodes: usize, ratio: usize) -> usize {
    (nodes * ratio).isqrt().max(8 * ratio)
}

pub(super) fn draw_grid(counts: &ToneCounts, columns: usize) -> NodeGrid {
    let mut next = 0;
    let mut paths = Vec::new();
    for (tone, count) in counts {
        let end = next + count;
        let mut path = String::new();
        while next < end {
            let length = (columns - next % columns).min(end - next);
            write!(path, "M{} {}.5h{length}", next % columns, next / columns).ok();
            next += length;
        }
        paths.push((*tone, path));
    }
    NodeGrid {
        columns,
        rows: next.div_ceil(columns),
        paths,
    }
}

/// The certificates of some nodes by their expiry. The near future has more room than the far one.
#[derive(Debug, Serialize)]
pub(super) struct CertificatePlot {
    ticks: Vec<AxisTick>,
    /// A server that can't be read has a row without certificates.
    rows: Vec<(String, Vec<CertificateExpiry>)>,
}

/// Certificates of one node that expire at about the same time.
#[derive(Debug, Serialize)]
struct CertificateExpiry {
    x: f64,
    tone: StatusTone,
    /// Of the first to expire.
    days: i64,
    count: usize,
}

const MOST_ROWS: usize = 8;
/// Ten years, as CAs have.
const LAST_DAY: f64 = 3650.0;
/// The distance below which two dots would overlap on a phone.
const DOT_WIDTH: f64 = 7.0;

fn place_days(days: i64) -> f64 {
    round_percent(100.0 * (days.max(0) as f64 / LAST_DAY).min(1.0).powf(0.4))
}

/// Draws the nodes whose certificates expire first. Those that no client verifies are left out.
pub(super) fn draw_certificates(listing: &CertificateListing) -> CertificatePlot {
    let mut certificates: Vec<_> = listing.certificates.iter().collect();
    certificates.retain(|line| line.is_relied_on());
    certificates.sort_by_key(|line| (line.days, &line.node));
    let unread = listing.unread.iter().map(|(node, _)| node);
    let nodes: IndexSet<&String> = unread
        .chain(certificates.iter().map(|line| &line.node))
        .collect();

    let mut rows = Vec::new();
    for node in nodes.into_iter().take(MOST_ROWS) {
        let mut dots: Vec<CertificateExpiry> = Vec::new();
        for line in certificates.iter().filter(|line| line.node == *node) {
            let x = place_days(line.days);
            match dots.last_mut() {
                Some(dot) if x - dot.x < DOT_WIDTH => dot.count += 1,
                _ => dots.push(CertificateExpiry {
                    x,
                    tone: StatusTone::from_days_left(line.days),
                    days: line.days,
                    count: 1,
                }),
            }
        }
        rows.push((node.clone(), dots));
    }

    let marks = [
        (0, "now"),
        (30, "30 d"),
        (365, "1 year"),
        (1825, "5 y"),
        (3650, "10 y"),
    ];
    let ticks = marks.map(|(days, text)| AxisTick {
        x: place_days(days),
        text: text.to_owned(),
    });
    CertificatePlot {
        ticks: ticks.into(),
        rows,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::SignedDuration;

    #[test]
    fn a_bar_stays_on_its_lane_and_can_be_seen() {
        let second = |number| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(number);
        let axis = TimeAxis {
            begin: second(100),
            seconds: 200.0,
        };
        let place = |from, to| {
            let bar = axis.place_bar(second(from), second(to), (), String::new());
            (bar.x, bar.width)
        };
        assert_eq!(place(150, 200), (25.0, 25.0));
        assert_eq!(place(0, 400), (0.0, 100.0));
        assert_eq!(place(300, 300), (99.5, 0.5));
    }

    #[test]
    fn one_failed_node_of_thousands_is_seen() {
        let counts = ToneCounts::from([(StatusTone::Good, 4999), (StatusTone::Bad, 1)]);
        assert!(draw_ring(&counts)[0].length > 2.0);

        let grid = draw_grid(&counts, 100);
        assert_eq!(grid.paths[0], (StatusTone::Bad, "M0 0.5h1".to_owned()));
        assert!(grid.paths[1].1.starts_with("M1 0.5h99M0 1.5h100"));
        assert_eq!(grid.rows, 50);
    }

    #[test]
    fn the_near_future_has_more_room() {
        assert!(place_days(30) - place_days(0) > place_days(3650) - place_days(3500));
        assert_eq!([place_days(-5), place_days(99_999)], [0.0, 100.0]);
    }
}
