//! Terminal output with permanent lines and, below them, live lines that are redrawn.
//!
//! The cursor stays at the start of the live lines, and only the area below it is erased before
//! they change. So the output of other writers is never erased.

use std::io::Write;

/// Moves to the first column, and erases from there to the end of the terminal.
const ERASE_BELOW: &str = "\r\x1b[J";

pub(super) struct LiveScreen<W> {
    out: W,
    live: Vec<String>,
    /// True if the last line has not been ended yet.
    is_line_open: bool,
    /// The number of other writers that currently use the terminal.
    pauses: usize,
    /// Output that is held back until the other writers have finished.
    deferred: String,
}

impl<W: Write> LiveScreen<W> {
    pub(super) fn new(out: W) -> Self {
        Self {
            out,
            live: Vec::new(),
            is_line_open: false,
            pauses: 0,
            deferred: String::new(),
        }
    }

    /// Prints permanent text, which should consist of whole lines.
    pub(super) fn print(&mut self, text: &str) {
        self.clear();
        self.write(text);
    }

    /// Prints the start of a line. `finish_line` or the next `print` ends it.
    pub(super) fn open_line(&mut self, text: &str) {
        self.print(text);
        self.is_line_open = true;
    }

    pub(super) fn is_line_open(&self) -> bool {
        self.is_line_open
    }

    pub(super) fn finish_line(&mut self, rest: &str) {
        if std::mem::take(&mut self.is_line_open) {
            self.write(&format!("{rest}\n"));
        }
    }

    /// Replaces the live lines. Each must be narrower than the terminal, and there must be fewer
    /// lines than the terminal has rows.
    pub(super) fn show_live(&mut self, lines: Vec<String>) {
        if self.pauses > 0 || lines == self.live {
            return;
        }
        let up = cursor_up(lines.len().saturating_sub(1));
        self.write(&format!("{ERASE_BELOW}{}{up}\r", lines.join("\n")));
        self.live = lines;
    }

    /// Erases the last lines that were printed.
    pub(super) fn erase_lines(&mut self, count: usize) {
        self.print(&format!("{}{ERASE_BELOW}", cursor_up(count)));
    }

    /// Leaves the cursor at the beginning of an empty line, with nothing below.
    pub(super) fn clear(&mut self) {
        self.finish_line("");
        if !std::mem::take(&mut self.live).is_empty() {
            self.write(ERASE_BELOW);
        }
    }

    pub(super) fn pause(&mut self) {
        self.clear();
        self.pauses += 1;
    }

    pub(super) fn resume(&mut self) {
        self.pauses = self.pauses.saturating_sub(1);
        let deferred = std::mem::take(&mut self.deferred);
        self.write(&deferred);
    }

    fn write(&mut self, text: &str) {
        if self.pauses > 0 {
            return self.deferred.push_str(text);
        }
        // A closed pipe must not end an operation half-way.
        let _closed = self
            .out
            .write_all(text.as_bytes())
            .and_then(|()| self.out.flush());
    }
}

fn cursor_up(rows: usize) -> String {
    match rows {
        // Terminals treat a count of 0 as 1.
        0 => String::new(),
        rows => format!("\x1b[{rows}A"),
    }
}
