//! Draws a plan: its steps, and what the quorum can bear after each.

use super::color::{AnsiPainter, LineTone};
use super::table::TextTable;
use crate::journal::PlannedStep;

/// The plan as text. A step after which there is only forward is marked with `!`.
pub fn draw(title: &str, notes: &[String], steps: &[PlannedStep], paint: AnsiPainter) -> String {
    let mut text = format!("{}\n", paint.text(LineTone::Strong, title));
    for note in notes {
        text.push_str(&format!("  - {note}\n"));
    }
    text.push('\n');
    text.push_str(&match steps.iter().any(|step| step.tolerance.is_some()) {
        true => with_tolerance(steps),
        false => table_without_quorum(steps),
    });
    if steps
        .iter()
        .any(|step| step.point_of_no_return && !step.done)
    {
        text.push_str("  !  point of no return: this step cannot be undone\n");
    }
    text.push('\n');
    text
}

fn mark(step: &PlannedStep) -> String {
    match (step.done, step.point_of_no_return) {
        (true, _) => "ok",
        (false, true) => "!",
        (false, false) => "",
    }
    .to_owned()
}

/// Without a quorum there is nothing to lose.
fn table_without_quorum(steps: &[PlannedStep]) -> String {
    let mut table = TextTable::new(["  #", "", "STEP"]);
    for (index, step) in steps.iter().enumerate() {
        table.row([
            format!("{:>3}", index + 1),
            mark(step),
            step.sentence.clone(),
        ]);
    }
    table.text()
}

fn with_tolerance(steps: &[PlannedStep]) -> String {
    let mut table = TextTable::new([
        "  #",
        "",
        "STEP",
        "VOTERS",
        "HEALTHY",
        "QUORUM",
        "TOLERANCE",
    ]);
    for (index, step) in steps.iter().enumerate() {
        let (voters, healthy, quorum, spare) = match &step.tolerance {
            Some(t) => (
                if t.learners > 0 {
                    format!("{}+{}", t.voters, t.learners)
                } else {
                    t.voters.to_string()
                },
                t.healthy.to_string(),
                t.quorum.to_string(),
                if t.tolerance < 0 {
                    "NO QUORUM".to_owned()
                } else {
                    t.tolerance.to_string()
                },
            ),
            None => Default::default(),
        };
        table.row([
            format!("{:>3}", index + 1),
            mark(step),
            step.sentence.clone(),
            voters,
            healthy,
            quorum,
            spare,
        ]);
    }
    table.text()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::QuorumTolerance;

    #[test]
    fn shows_the_tolerance_after_each_step() {
        let step = |id: &str, tolerance, point_of_no_return| PlannedStep {
            id: id.into(),
            title: id.into(),
            sentence: format!("{id} node3"),
            done: false,
            point_of_no_return,
            tolerance,
        };
        let bears = |voters, learners, healthy, quorum, tolerance| {
            Some(QuorumTolerance {
                voters,
                healthy,
                learners,
                quorum,
                tolerance,
            })
        };
        let steps = [
            step("remove", bears(2, 0, 2, 2, 0), true),
            step("shape", None, false),
            step("learn", bears(2, 1, 2, 2, 0), false),
            step("promote", bears(3, 0, 3, 2, 1), false),
        ];
        let text = draw(
            "Replace node3",
            &["node3 does not answer".into()],
            &steps,
            AnsiPainter { on: false },
        );
        insta::assert_snapshot!(text, @r"
        Replace node3
          - node3 does not answer

          #     STEP           VOTERS  HEALTHY  QUORUM  TOLERANCE
          1  !  remove node3   2       2        2       0
          2     shape node3
          3     learn node3    2+1     2        2       0
          4     promote node3  3       3        2       1
          !  point of no return: this step cannot be undone
        ");
    }
}
