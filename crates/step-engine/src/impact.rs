//! The notes of a plan that the operator consents to: what is lost, down, rebooted or drained, and
//! for how long. Each begins with a label, and a plan shows them before all other notes.
//!
//! The label is a part of the text, so it reaches the terminal, the web page, the run record and the
//! plan of a parent operation in the same form.
//!
//! ```
//! use kopsrun_step_engine::PlanImpact;
//!
//! let mut notes = [
//!     "node4 has 12 updates".to_owned(),
//!     PlanImpact::Drain.describe("node4"),
//!     PlanImpact::Reboot.describe("node4"),
//! ];
//! PlanImpact::sort_notes(&mut notes);
//! assert_eq!(notes, ["REBOOT: node4", "DRAIN: node4", "node4 has 12 updates"]);
//! ```

use crate::wording::count_of;
use std::fmt::Display;

/// A consequence of a plan. The order is that in the plan: the worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlanImpact {
    /// Data or credentials are gone for good.
    Lost,
    /// Something does not answer for a while.
    Downtime,
    /// The cluster tolerates fewer failures, for a while or afterwards.
    Risk,
    Reboot,
    Drain,
    /// Components restart, and their clients reconnect.
    Restart,
    /// The duration of the whole plan.
    Time,
}

const LABELS: [(PlanImpact, &str); 7] = [
    (PlanImpact::Lost, "LOST: "),
    (PlanImpact::Downtime, "DOWNTIME: "),
    (PlanImpact::Risk, "RISK: "),
    (PlanImpact::Reboot, "REBOOT: "),
    (PlanImpact::Drain, "DRAIN: "),
    (PlanImpact::Restart, "RESTART: "),
    (PlanImpact::Time, "TIME: "),
];

impl PlanImpact {
    /// Returns the note `LABEL: TEXT`.
    pub fn describe(self, text: impl Display) -> String {
        format!("{}{text}", LABELS[self as usize].1)
    }

    /// Returns the note about the duration of a plan. It is a round figure for small clusters and
    /// fast downloads, so that the operator knows whether to wait.
    pub fn estimate_time(minutes: usize) -> String {
        Self::Time.describe(format!("about {}", format_minutes(minutes)))
    }

    /// Returns the impact of a note and the text after its label, or `None` for another note.
    pub fn split_note(note: &str) -> Option<(Self, &str)> {
        let mut labels = LABELS.iter();
        labels.find_map(|(impact, label)| Some((*impact, note.strip_prefix(label)?)))
    }

    /// Returns `SUBJECT: NOTE`. A label stays at the beginning.
    pub fn name_subject(subject: &str, note: &str) -> String {
        match Self::split_note(note) {
            Some((impact, text)) => impact.describe(format!("{subject}: {text}")),
            None => format!("{subject}: {note}"),
        }
    }

    /// Moves the impacts to the front. Notes of the same kind keep their order.
    pub fn sort_notes(notes: &mut [String]) {
        notes.sort_by_key(|note| {
            let impact = Self::split_note(note).map(|(impact, _)| impact);
            (impact.is_none(), impact)
        });
    }
}

/// Formats minutes as `3 minutes` or `2 h 24 min`.
fn format_minutes(minutes: usize) -> String {
    if minutes < 120 {
        return count_of(minutes, "minute");
    }
    format!("{} h {} min", minutes / 60, minutes % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_impact_is_recognised_by_its_label() {
        for (impact, _) in LABELS {
            let note = impact.describe("node4");
            assert_eq!(PlanImpact::split_note(&note), Some((impact, "node4")));
        }
    }

    #[test]
    fn a_subject_does_not_hide_the_label() {
        let name = |note| PlanImpact::name_subject("Remove node4", note);
        assert_eq!(name("LOST: a volume"), "LOST: Remove node4: a volume");
        assert_eq!(name("it is cordoned"), "Remove node4: it is cordoned");
    }
}
