//! Draws a plan: its notes, its steps, and the failure tolerance after each.

use super::result_text::escape_control;
use super::terminal::width;
use crate::journal::{PlannedStep, QuorumTolerance};

/// The maximum width of a step title (see STYLE.md). It makes the table 80 columns wide.
pub(super) const TITLE_COLUMNS: usize = 45;
const COLUMNS: usize = 80;
/// Spaces as wide as the number and the mark of a step.
const MARGIN: &str = "       ";
const TOLERANCE_HEAD: &str = "VOTERS  HEALTHY  TOLERANCE";

/// Formats the notes as a list, wrapped for a terminal of `columns`. Without a terminal, each note
/// stays on one line so that it can be searched for.
pub(super) fn draw_notes(notes: &[String], columns: Option<usize>) -> String {
    let room = columns.map_or(usize::MAX, |columns| columns.saturating_sub(4));
    let notes = notes.iter().map(|note| wrap_text(note, room));
    notes
        .map(|lines| format!("  - {}\n", lines.join("\n    ")))
        .collect()
}

/// Formats the step titles as a table. With `details`, the description of each step follows its
/// title. A point of no return is marked with `!`.
pub(super) fn draw_steps(steps: &[PlannedStep], details: bool, columns: Option<usize>) -> String {
    if steps.is_empty() {
        return String::new();
    }

    let mut room = columns.unwrap_or(COLUMNS).saturating_sub(MARGIN.len());
    let sentence_room = columns.map_or(usize::MAX, |_| room.saturating_sub(2));
    let mut head = "";
    if steps.iter().any(|step| step.tolerance.is_some()) {
        head = TOLERANCE_HEAD;
        room = room.saturating_sub(head.len() + 2);
    }
    let longest = steps.iter().map(|step| width(&step.title)).max();
    let room = room.min(longest.unwrap_or(0));

    let row = |margin: &str, title: &str, figures: &str| {
        let gap = " ".repeat(room.saturating_sub(width(title)) + 2);
        format!("{margin}{title}{gap}{figures}")
            .trim_end()
            .to_owned()
    };

    let mut lines = vec![row("  #    ", "STEP", head)];
    for (number, step) in (1..).zip(steps) {
        let mut margin = format!("{number:>3} {:<2} ", mark(step));
        let mut figures = step.tolerance.map(tolerance_cells).unwrap_or_default();
        for part in wrap_text(&step.title, room) {
            lines.push(row(&margin, &part, &figures));
            margin = MARGIN.to_owned();
            figures = String::new();
        }
        if details {
            let parts = wrap_text(&step.sentence, sentence_room).into_iter();
            lines.extend(parts.map(|part| format!("{MARGIN}  {part}")));
        }
    }

    if steps.iter().any(|step| mark(step) == "!") {
        lines.push("    !  point of no return: this step cannot be undone".to_owned());
    }
    format!("\n{}\n\n", lines.join("\n"))
}

fn mark(step: &PlannedStep) -> &'static str {
    match (step.done, step.point_of_no_return) {
        (true, _) => "ok",
        (false, true) => "!",
        (false, false) => "",
    }
}

fn tolerance_cells(after: QuorumTolerance) -> String {
    let voters = match after.learners {
        0 => after.voters.to_string(),
        learners => format!("{}+{learners}", after.voters),
    };
    let tolerance = match after.tolerance {
        ..0 => "NO QUORUM".to_owned(),
        tolerance => tolerance.to_string(),
    };
    format!("{voters:<8}{:<9}{tolerance}", after.healthy)
}

/// Wraps text at `columns`, but only between words, so that names and paths can be copied whole.
fn wrap_text(text: &str, columns: usize) -> Vec<String> {
    super::table::wrap_words(&escape_control(text).replace('\n', " "), columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps() -> [PlannedStep; 3] {
        let step = |title: &str, tolerance, point_of_no_return| PlannedStep {
            id: "id".into(),
            title: title.into(),
            sentence: "the details".into(),
            done: false,
            point_of_no_return,
            tolerance,
            hosts: Vec::new(),
        };
        let after = |learners| QuorumTolerance {
            voters: 2,
            healthy: 2,
            learners,
            quorum: 2,
            tolerance: 0,
        };
        [
            step("Remove the etcd member of node3", Some(after(0)), true),
            step("Start etcd", None, false),
            step(
                "Add control-plane-3.eu-west.example.com as a learner",
                Some(after(1)),
                false,
            ),
        ]
    }

    #[test]
    fn titles_and_the_tolerance_after_each_step_fit_80_columns() {
        insta::assert_snapshot!(draw_steps(&steps(), false, None), @r"
          #    STEP                                           VOTERS  HEALTHY  TOLERANCE
          1 !  Remove the etcd member of node3                2       2        0
          2    Start etcd
          3    Add control-plane-3.eu-west.example.com as a   2+1     2        0
               learner
            !  point of no return: this step cannot be undone
        ");
    }

    #[test]
    fn details_are_shown_on_request() {
        let text = draw_steps(&steps(), true, None);
        assert!(
            text.contains("Start etcd\n         the details\n"),
            "{text}"
        );
    }

    #[test]
    fn notes_are_wrapped_on_a_terminal() {
        let notes = ["node3 does not answer".to_owned()];
        assert_eq!(
            draw_notes(&notes, Some(18)),
            "  - node3 does not\n    answer\n"
        );
        assert_eq!(draw_notes(&notes, None), "  - node3 does not answer\n");
    }
}
