//! The end of an operation: how it ended and why, what to do next, what was done in which time, and where the record is.

use crate::journal::{RunEnd, StepOutcome};
use crate::operations::wording::{count_of, format_duration};
use crate::output::color::LineTone;

const UNCHANGED: &str = "nothing was changed";

/// Collects what the end reports.
#[derive(Default)]
pub(super) struct OperationSummary {
    done: usize,
    undone: usize,
    /// Causes and hints wait for the end, which names most of them anyway: each is reported once, where people look first.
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

    /// The failures that none of these texts mentions. All of them for a run that has no end.
    pub(super) fn failure_lines(&self, mentions: &[&str]) -> Vec<(LineTone, String)> {
        let is_new = |text: &&String| !mentions.iter().any(|other| other.contains(text.as_str()));
        let causes = self.causes.iter().filter(is_new);
        let causes = causes.map(|cause| (LineTone::Bad, format!("error: {cause}")));
        let hints = self.hints.iter().filter(is_new);
        let hints = hints.map(|hint| (LineTone::Plain, format!("  hint: {hint}")));
        causes.chain(hints).collect()
    }

    pub(super) fn end_lines(
        &self,
        (end, message, next): (RunEnd, Option<&str>, &[String]),
        run: &str,
        seconds: f64,
    ) -> Vec<(LineTone, String)> {
        let says_unchanged = message.is_some_and(|text| text.contains(UNCHANGED));
        let (word, tone) = match end {
            RunEnd::Done => ("done", LineTone::Good),
            RunEnd::Refused if says_unchanged => ("refused", LineTone::Bad),
            RunEnd::Refused => ("refused, nothing was changed", LineTone::Bad),
            RunEnd::Stuck => ("STUCK half-way, your decision is needed", LineTone::Bad),
            // Not all is ever taken back: a new machine keeps its packages. The operation's hint says what was.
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
            lines.extend((next.iter()).map(|step| (LineTone::Plain, format!("  - {step}"))));
        }
        // A task that failed can say the same, of its own file.
        if end != RunEnd::Refused && !(end == RunEnd::Done && says_unchanged) {
            let totals = self.describe_work(seconds);
            lines.push((
                LineTone::Plain,
                format!("{totals}; record: kopsrun runs show {run}"),
            ));
        }
        lines
    }

    fn describe_work(&self, seconds: f64) -> String {
        let (done, took) = (count_of(self.done, "step"), format_duration(seconds));
        match (self.done, self.undone) {
            (0, 0) => format!("took {took}"),
            (_, 0) => format!("{done} done in {took}"),
            (_, undone) => format!("{done} done and {undone} undone in {took}"),
        }
    }
}
