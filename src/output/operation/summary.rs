//! The summary of an operation: its result and the cause, the next steps, the work done and its
//! duration, and the id of the run record.

use crate::journal::{RunEnd, StepOutcome};
use crate::output::color::LineTone;
use crate::step_engine::wording::{count_of, format_duration};

const UNCHANGED: &str = "nothing was changed";

/// Collects the data for the summary.
#[derive(Default)]
pub(super) struct OperationSummary {
    done: usize,
    undone: usize,
    /// Causes and hints are held back until the summary, which repeats most of them anyway. So each
    /// is reported once, at the end, where users look first.
    causes: Vec<String>,
    hints: Vec<String>,
}

impl OperationSummary {
    pub(super) fn add_success(&mut self, outcome: StepOutcome) {
        self.done += usize::from(outcome == StepOutcome::Done);
    }

    pub(super) fn add_undo(&mut self) {
        self.undone += 1;
    }

    pub(super) fn add_failure(&mut self, cause: &str, hints: &[String]) {
        self.causes.push(cause.to_owned());
        self.hints.extend_from_slice(hints);
    }

    pub(super) fn first_cause(&self) -> Option<&str> {
        self.causes.first().map(String::as_str)
    }

    /// Returns the lines for the causes and hints that no text in `mentions` contains. For a run
    /// without an end event, `mentions` is empty and all are returned.
    pub(super) fn failure_lines(&self, mentions: &[&str]) -> Vec<(LineTone, String)> {
        let is_new = |text: &&String| !mentions.iter().any(|other| other.contains(text.as_str()));
        let causes = self.causes.iter().filter(is_new);
        let causes = causes.map(|cause| (LineTone::Bad, format!("error: {cause}")));
        let hints = self.hints.iter().filter(is_new);
        let hints = hints.map(|hint| (LineTone::Plain, format!("  hint: {hint}")));
        causes.chain(hints).collect()
    }

    /// Returns the lines of the summary. `next` lists the next steps for the user.
    pub(super) fn end_lines(
        &self,
        end: RunEnd,
        message: Option<&str>,
        next: &[String],
        run: Option<&str>,
        seconds: f64,
    ) -> Vec<(LineTone, String)> {
        let says_unchanged = message.is_some_and(|text| text.contains(UNCHANGED));
        let (word, tone) = match end {
            RunEnd::Done => ("done", LineTone::Good),
            RunEnd::Refused if says_unchanged => ("refused", LineTone::Bad),
            RunEnd::Refused => ("refused, nothing was changed", LineTone::Bad),
            RunEnd::Stuck => ("STUCK half-way, your decision is needed", LineTone::Bad),
            // A rollback never undoes everything: a new machine keeps its packages. The hint of the
            // operation says what was undone.
            RunEnd::Unwound | RunEnd::Failed => ("failed", LineTone::Bad),
            RunEnd::Interrupted => ("interrupted", LineTone::Warning),
        };

        let mentions: Vec<&str> = next.iter().map(String::as_str).chain(message).collect();
        let mut lines = self.failure_lines(&mentions);
        lines.push(match message {
            Some(message) => (tone, format!("{word}: {message}")),
            None => (tone, word.to_owned()),
        });
        if !next.is_empty() {
            lines.push((LineTone::Plain, "Next steps:".to_owned()));
            lines.extend(
                next.iter()
                    .map(|step| (LineTone::Plain, format!("  - {step}"))),
            );
        }

        // `says_unchanged` counts only for a successful run: a failed task may use the same words
        // about a single file.
        if let Some(run) = run
            && end != RunEnd::Refused
            && !(end == RunEnd::Done && says_unchanged)
        {
            let totals = self.describe_work(seconds);
            lines.push((
                LineTone::Plain,
                format!("{totals}; record: kopsrun runs show {run}"),
            ));
        }
        lines
    }

    fn describe_work(&self, seconds: f64) -> String {
        let done = count_of(self.done, "step");
        let took = format_duration(seconds);
        match (self.done, self.undone) {
            (0, 0) => format!("took {took}"),
            (_, 0) => format!("{done} done in {took}"),
            (_, undone) => format!("{done} done and {undone} undone in {took}"),
        }
    }
}
