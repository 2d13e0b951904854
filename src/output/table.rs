//! Tables for what people compare: columns as wide as their widest cell, two spaces between them. On a terminal that is too
//! narrow for that, the widest cells are broken into several lines, between words only: what can be copied stays whole.

use super::terminal::width;
use std::sync::OnceLock;

/// Columns of the terminal that tables are printed on; unset, they may be as wide as they are.
static ROOM: OnceLock<usize> = OnceLock::new();

/// Tells all tables how many columns there are. Only the first call counts.
pub fn fit_to(columns: usize) {
    ROOM.get_or_init(|| columns);
}

const GAP: usize = 2;

/// Rows under a line of headings. Cells are single lines; a short row is filled with empty cells.
#[derive(Debug, Default)]
pub struct TextTable {
    head: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl TextTable {
    pub fn new<const N: usize>(head: [&str; N]) -> Self {
        Self {
            head: head.iter().map(|&cell| cell.to_owned()).collect(),
            rows: Vec::new(),
        }
    }

    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.into());
    }

    /// The table as text, each line ended by a line break and free of trailing spaces.
    pub fn text(&self) -> String {
        self.render_within(ROOM.get().copied().unwrap_or(usize::MAX))
    }

    fn render_within(&self, room: usize) -> String {
        let rows = || std::iter::once(&self.head).chain(&self.rows);
        let mut widths = vec![0; self.head.len()];
        let mut longest_words = widths.clone();
        for row in rows() {
            for (at, cell) in row.iter().enumerate() {
                let word = cell.split(' ').map(width).max().unwrap_or(0);
                widths[at] = widths[at].max(width(cell));
                longest_words[at] = longest_words[at].max(word);
            }
        }
        shrink(&mut widths, &longest_words, room);
        let mut text = String::new();
        for row in rows() {
            let cells: Vec<Vec<String>> = row
                .iter()
                .zip(&widths)
                .map(|(cell, width)| wrap_cell(cell, *width))
                .collect();
            for at in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
                let mut line = String::new();
                for (cell, columns) in cells.iter().zip(&widths) {
                    let part = cell.get(at).map_or("", String::as_str);
                    line.push_str(part);
                    line.push_str(&" ".repeat(columns + GAP - width(part)));
                }
                text.push_str(line.trim_end());
                text.push('\n');
            }
        }
        text
    }
}

/// Takes columns from the widest until all fit into `room`; none becomes narrower than its longest word.
fn shrink(widths: &mut [usize], longest_words: &[usize], room: usize) {
    let gaps = GAP * widths.len().saturating_sub(1);
    while widths.iter().sum::<usize>() + gaps > room {
        let can_give = (0..widths.len()).filter(|at| widths[*at] > longest_words[*at]);
        match can_give.max_by_key(|at| widths[*at]) {
            Some(widest) => widths[widest] -= 1,
            None => return,
        }
    }
}

/// The cell in lines of at most `columns`, broken between words. What fits stays as it is.
fn wrap_cell(cell: &str, columns: usize) -> Vec<String> {
    if width(cell) <= columns {
        return vec![cell.to_owned()];
    }
    let mut lines = vec![String::new()];
    for word in cell.split(' ') {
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
        let narrowest = table.render_within(10);
        assert_eq!(narrowest, table.render_within(49), "words stay whole");
        assert_eq!(table.render_within(58), table.render_within(usize::MAX));
    }
}
