//! The outputs of callbacks: standard output and standard error, with the colours and the width of
//! the terminal.

use super::color::{AnsiPainter, LineTone};
use super::result_text::escape_control;
use std::io::{self, Write};

/// Both outputs of a command.
pub struct TerminalOutput<W> {
    pub out: W,
    pub err: Box<dyn Write + Send>,
    pub paint: AnsiPainter,
    /// Width of banners.
    pub columns: usize,
}

impl<W: Write> TerminalOutput<W> {
    /// Writes text to standard output, and adds a line end unless the text has one.
    pub fn line(&mut self, tone: LineTone, text: &str) -> io::Result<()> {
        write_line(&mut self.out, self.paint, tone, text)
    }

    /// Writes text to standard error, and adds a line end unless the text has one.
    pub fn error(&mut self, tone: LineTone, text: &str) -> io::Result<()> {
        write_line(&mut self.err, self.paint, tone, text)
    }

    /// Writes an empty line, and then the title followed by stars up to the banner width.
    pub fn banner(&mut self, title: &str) -> io::Result<()> {
        let title = title.trim();
        let stars = self.columns.saturating_sub(width(title)).max(3);
        let line = format!("\n{title} {}", "*".repeat(stars));
        self.line(LineTone::Plain, &line)
    }
}

fn write_line(
    out: &mut impl Write,
    paint: AnsiPainter,
    tone: LineTone,
    text: &str,
) -> io::Result<()> {
    let text = escape_control(text);
    let text = paint.text(tone, &text);
    if text.ends_with('\n') {
        write!(out, "{text}")
    } else {
        writeln!(out, "{text}")
    }
}

/// Returns the width of a text in terminal columns. Wide East Asian characters and emoji take two
/// columns. Combining marks and control characters take none.
pub(super) fn width(text: &str) -> usize {
    let char_width = |c: char| match c as u32 {
        0..=0x1f | 0x7f..=0x9f | 0x300..=0x36f | 0x200b..=0x200f | 0xfe00..=0xfe0f => 0,
        0x1100..=0x115f
        | 0x2e80..=0x303e
        | 0x3041..=0xa4cf
        | 0xac00..=0xd7a3
        | 0xf900..=0xfaff
        | 0xfe30..=0xfe6f
        | 0xff00..=0xff60
        | 0xffe0..=0xffe6
        | 0x1f300..=0x1f64f
        | 0x1f900..=0x1f9ff
        | 0x20000..=0x3fffd => 2,
        _ => 1,
    };
    text.chars().map(char_width).sum()
}

/// Returns the text as one line of at most `columns`, without control characters.
pub(super) fn truncate_line(text: &str, columns: usize) -> String {
    let mut line = escape_control(&text.replace(char::is_control, " ")).into_owned();
    if width(&line) <= columns {
        return line;
    }

    let mut used = 0;
    line.retain(|c| {
        used += width(c.encode_utf8(&mut [0; 4]));
        used < columns
    });
    if columns > 0 {
        line.push('…');
    }
    line
}
