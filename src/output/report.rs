//! The text output of reporting commands: lines that fit the terminal, in which each state has its
//! own colour.
//!
//! Nothing is ever cut off. For a pipe nothing is wrapped either, so that `grep` finds whole records.

use super::color::{AnsiPainter, LineTone};
use super::table::{self, TextTable, wrap_words};
use super::terminal::width;
use jiff::Timestamp;

/// A part of a line.
pub type TextSpan = (LineTone, String);

/// The width of the labels in front of values, as in `kopsrun status`.
const LABEL_COLUMNS: usize = 14;

#[derive(Debug)]
pub struct ReportText {
    room: usize,
    pub lines: Vec<Vec<TextSpan>>,
}

impl Default for ReportText {
    /// Returns an empty report with the width of standard output.
    fn default() -> Self {
        Self::with_width(table::room())
    }
}

impl ReportText {
    pub fn with_width(room: usize) -> Self {
        Self {
            room,
            lines: Vec::new(),
        }
    }

    pub fn table(&mut self, table: &TextTable) {
        self.lines.extend(table.lay_out(self.room));
    }

    /// Adds an empty line between two parts, unless there is one already.
    pub fn gap(&mut self) {
        if self.lines.last().is_some_and(|line| !line.is_empty()) {
            self.lines.push(Vec::new());
        }
    }

    pub fn line(&mut self, tone: LineTone, text: &str) {
        self.paragraph(Vec::new(), tone, text);
    }

    /// Adds a value after its label.
    pub fn field(&mut self, name: &str, tone: LineTone, text: &str) {
        self.paragraph(vec![(tone, format!("{name:<LABEL_COLUMNS$}"))], tone, text);
    }

    /// Adds `text` after `lead`. Wrapped lines are indented by the width of `lead`.
    pub fn paragraph(&mut self, mut lead: Vec<TextSpan>, tone: LineTone, text: &str) {
        let indent: usize = lead.iter().map(|(_, part)| width(part)).sum();
        for part in wrap_sentence(text, self.room.saturating_sub(indent)) {
            let blank = vec![(LineTone::Plain, " ".repeat(indent))];
            let mut line = std::mem::replace(&mut lead, blank);
            line.push((tone, part));
            self.lines.push(line);
        }
    }

    pub fn paint(&self, painter: AnsiPainter) -> String {
        let paint = |(tone, text): &TextSpan| match text.as_str() {
            "" => String::new(),
            text => painter.text(*tone, text),
        };
        let lines = self.lines.iter();
        lines
            .map(|line| line.iter().map(paint).collect::<String>() + "\n")
            .collect()
    }
}

/// Wraps text between clauses where possible. A command in a hint is one clause, so it stays whole
/// and can be copied.
fn wrap_sentence(text: &str, columns: usize) -> Vec<String> {
    let text = text.trim().replace('\n', " ");
    let mut lines = vec![String::new()];
    let clauses = text
        .split_inclusive("; ")
        .flat_map(|part| part.split_inclusive(": "));
    for clause in clauses {
        let line = lines.pop().unwrap_or_default();
        let longer = format!("{line}{clause}");
        let must_stay_whole = width(clause.trim_end()) <= columns || clause.starts_with("kopsrun ");
        // Continue the line, or begin a new one, or else break the clause between its words.
        if width(longer.trim_end()) <= columns || line.is_empty() && must_stay_whole {
            lines.push(longer);
        } else if must_stay_whole {
            lines.extend([line, clause.to_owned()]);
        } else {
            lines.extend(wrap_words(longer.trim_end(), columns));
            if let Some(last) = lines.last_mut() {
                // Restore the space before the next clause.
                last.push(' ');
            }
        }
    }
    lines
        .iter()
        .map(|line| line.trim_end().to_owned())
        .collect()
}

/// Formats an age for a table column as kubectl does: `40s`, `5m`, `30h`, `12d`.
pub fn format_age(then: Timestamp, now: Timestamp) -> String {
    match now.duration_since(then).as_secs().max(0) {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7_200 => format!("{}m", seconds / 60),
        seconds @ ..172_800 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_wrapped_and_commands_stay_whole() {
        let mut report = ReportText::with_width(40);
        let advice = "there is none on this controller; create one: kopsrun backup create";
        report.field("backup", LineTone::Bad, advice);
        insta::assert_snapshot!(report.paint(AnsiPainter { on: false }), @"
        backup        there is none on this
                      controller; create one:
                      kopsrun backup create
        ");
    }
}
