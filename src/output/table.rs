//! Text tables. Each column is as wide as its widest cell, with two spaces between columns.
//!
//! If the terminal is too narrow, the widest cells are wrapped, but only between words, so that
//! names and paths can be copied whole. If that is not enough, the last columns move below their
//! rows.

use super::color::{AnsiPainter, LineTone};
use super::report::{ReportText, TextSpan};
use super::terminal::width;
use std::sync::OnceLock;

/// The width of the terminal in columns. If it is not set, tables have no width limit.
static TERMINAL_COLUMNS: OnceLock<usize> = OnceLock::new();

/// Sets the available width for all tables. Only the first call has an effect.
pub fn fit_to(columns: usize) {
    TERMINAL_COLUMNS.get_or_init(|| columns);
}

/// Returns the width that a table may use, in terminal columns.
pub(super) fn room() -> usize {
    TERMINAL_COLUMNS.get().copied().unwrap_or(usize::MAX)
}

const GAP_COLUMNS: usize = 2;
/// The minimum width of a wrapped column. A narrower one would have one word in each line.
const MIN_WRAPPED_COLUMNS: usize = 16;

/// Rows under a line of headings. Cells are single lines; a short row is filled with empty cells.
#[derive(Debug, Default)]
pub struct TextTable {
    head: Vec<TextSpan>,
    rows: Vec<Vec<TextSpan>>,
}

impl TextTable {
    pub fn new<const N: usize>(head: [&str; N]) -> Self {
        Self {
            head: head.map(|cell| (LineTone::Strong, cell.to_owned())).into(),
            rows: Vec::new(),
        }
    }

    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows
            .push(cells.map(|cell| (LineTone::Plain, cell)).into());
    }

    /// Gives a tone to the cell under `heading` in the last row.
    pub fn set_tone(&mut self, heading: &str, tone: LineTone) {
        let column = self.head.iter().position(|(_, text)| text == heading);
        let cell = column.and_then(|at| self.rows.last_mut()?.get_mut(at));
        if let Some(cell) = cell {
            cell.0 = tone;
        }
    }

    /// Removes a column from the headings and from the rows that were added so far.
    pub fn remove_column(&mut self, heading: &str) {
        if let Some(at) = self.head.iter().position(|(_, text)| text == heading) {
            let rows = std::iter::once(&mut self.head).chain(&mut self.rows);
            for row in rows.filter(|row| at < row.len()) {
                row.remove(at);
            }
        }
    }

    /// Returns the table as text without colours or trailing spaces. Each line ends with a line
    /// break.
    pub fn text(&self) -> String {
        self.render_within(room())
    }

    fn render_within(&self, room: usize) -> String {
        let mut report = ReportText::with_width(room);
        report.table(self);
        report.paint(AnsiPainter { on: false })
    }

    pub(super) fn lay_out(&self, room: usize) -> Vec<Vec<TextSpan>> {
        let widths = self.column_widths(room);
        let mut report = ReportText::with_width(room);
        report.lines.extend(lay_out_row(&self.head, &widths));
        for row in &self.rows {
            report.lines.extend(lay_out_row(row, &widths));
            let below = self.head.iter().zip(row).skip(widths.len());
            for ((_, heading), (tone, cell)) in below.filter(|(_, (_, cell))| !cell.is_empty()) {
                let lead = format!("  {}: ", heading.to_lowercase());
                report.paragraph(vec![(LineTone::Dim, lead)], *tone, cell);
            }
        }
        report.lines
    }

    /// Returns the widths of as many columns as fit into `room`. No column becomes narrower than
    /// its longest word.
    fn column_widths(&self, room: usize) -> Vec<usize> {
        let mut widths = vec![0; self.head.len()];
        let mut min_widths = widths.clone();
        for row in std::iter::once(&self.head).chain(&self.rows) {
            for (at, (_, cell)) in row.iter().enumerate() {
                let word = cell.split(' ').map(width).max().unwrap_or(0);
                widths[at] = widths[at].max(width(cell));
                min_widths[at] = min_widths[at]
                    .max(word)
                    .max(width(cell).min(MIN_WRAPPED_COLUMNS));
            }
        }

        let total = |widths: &[usize]| widths.iter().map(|w| w + GAP_COLUMNS).sum::<usize>();
        // `total` counts a gap after the last column too, which is never printed.
        let room = room.saturating_add(GAP_COLUMNS);
        while min_widths.len() > 1 && total(&min_widths) > room {
            min_widths.pop();
        }
        widths.truncate(min_widths.len());

        while total(&widths) > room {
            let can_give = (0..widths.len()).filter(|at| widths[*at] > min_widths[*at]);
            match can_give.max_by_key(|at| widths[*at]) {
                Some(widest) => widths[widest] -= 1,
                None => break,
            }
        }
        widths
    }
}

fn lay_out_row(row: &[TextSpan], widths: &[usize]) -> Vec<Vec<TextSpan>> {
    let mut lines: Vec<Vec<TextSpan>> = Vec::new();
    let mut start = 0;
    for ((tone, cell), columns) in row.iter().zip(widths) {
        for (at, part) in wrap_words(cell, *columns).into_iter().enumerate() {
            if at == lines.len() {
                lines.push(Vec::new());
            }
            if !part.trim().is_empty() {
                let used: usize = lines[at].iter().map(|(_, text)| width(text)).sum();
                let padding = " ".repeat(start - used);
                let part = part.trim_end().to_owned();
                lines[at].extend([(LineTone::Plain, padding), (*tone, part)]);
            }
        }
        start += columns + GAP_COLUMNS;
    }
    lines
}

/// Wraps text between words into lines of at most `columns`. Text that fits is not changed.
pub(super) fn wrap_words(text: &str, columns: usize) -> Vec<String> {
    if width(text) <= columns {
        return vec![text.to_owned()];
    }
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let line = lines.last_mut().expect("there is one from the start");
        if line.is_empty() {
            line.push_str(word);
        } else if width(line) + 1 + width(word) <= columns {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let mut table = TextTable::new(["NODE", "STATE"]);
        table.row(["node10".into(), "ok".into()]);
        table.row(["n1".into(), String::new()]);
        insta::assert_snapshot!(table.text(), @r"
        NODE    STATE
        node10  ok
        n1
        ");
    }

    #[test]
    fn a_narrow_terminal_breaks_the_widest_cells_between_words() {
        let mut table = TextTable::new(["WHERE", "HOW IT STANDS"]);
        let id = "8e9e05c52164694d".to_owned();
        table.row([id, "the clock is 14 s behind that of node1".into()]);
        table.row([
            "node2".into(),
            "/etc/kubernetes/pki/etcd/ca.crt ends".into(),
        ]);
        insta::assert_snapshot!(table.render_within(50), @"
        WHERE             HOW IT STANDS
        8e9e05c52164694d  the clock is 14 s behind that of
                          node1
        node2             /etc/kubernetes/pki/etcd/ca.crt
                          ends
        ");
        insta::assert_snapshot!(table.render_within(48), @"
        WHERE
        8e9e05c52164694d
          how it stands: the clock is 14 s behind that
                         of node1
        node2
          how it stands: /etc/kubernetes/pki/etcd/ca.crt
                         ends
        ");
        assert_eq!(table.render_within(58), table.render_within(usize::MAX));
    }
}
