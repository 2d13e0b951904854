//! Lines that stay, and below them lines that are drawn again and again.
//!
//! The cursor rests at the beginning of the live lines, and everything below it is erased before they change. So nothing
//! that another writer has put on the terminal is ever erased.

use std::io::Write;

/// Moves to the first column, and erases from there to the end of the terminal.
const ERASE_BELOW: &str = "\r\x1b[J";

pub(super) struct LiveScreen<W> {
    out: W,
    live: Vec<String>,
    /// The last line has no end yet.
    is_line_open: bool,
    /// How many others use the terminal now.
    pauses: usize,
    /// Written when they have finished.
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

    /// Whole lines.
    pub(super) fn print(&mut self, text: &str) {
        self.clear();
        self.write(text);
    }

    /// The beginning of a line, which `finish_line` or the next `print` ends.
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

    /// Each line must be narrower than the terminal, and all of them fewer than its rows.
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
        // A reader that went away must not end an operation half-way.
        let _closed = (self.out.write_all(text.as_bytes())).and_then(|()| self.out.flush());
    }
}

fn cursor_up(rows: usize) -> String {
    match rows {
        // Terminals take 0 for 1.
        0 => String::new(),
        rows => format!("\x1b[{rows}A"),
    }
}
