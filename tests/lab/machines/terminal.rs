//! kopsrun on a pseudo-terminal, and what a person would see there.

use super::{FinishedCommand, TestLab};
use std::io::{Read, Write};
use std::process::Stdio;
use std::time::Instant;

const COLUMNS: usize = 80;
const ROWS: usize = 40;

impl TestLab {
    /// Answers every question with yes, or with its default. `stdout` is what the terminal and its scrollback show in the end, `stderr` all that was written.
    pub fn run_on_terminal(&self, words: &[&str]) -> FinishedCommand {
        self.run_and_answer(words, || {})
    }

    /// Like [`Self::run_on_terminal`], but calls `before_yes` while a question waits.
    pub fn run_and_answer(&self, words: &[&str], before_yes: impl Fn()) -> FinishedCommand {
        let (program, words) = (env!("CARGO_BIN_EXE_kopsrun"), words.join(" "));
        let line = format!(
            "stty cols {COLUMNS} rows {ROWS}; '{program}' {words} -i {}",
            self.inventory_name
        );
        let begin = Instant::now();
        let mut script = self.inside("script");
        script
            .args(["-qec", &line, "/dev/null"])
            .env("TERM", "xterm");
        let child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.expect("script starts");
        let mut keyboard = child.stdin.take().expect("a pipe");
        let mut written = Vec::new();
        for byte in std::io::BufReader::new(child.stdout.take().expect("a pipe")).bytes() {
            written.push(byte.expect("readable"));
            if written.ends_with(b"[y/n] ") {
                before_yes();
                keyboard.write_all(b"y\n").expect("typed");
            } else if written.ends_with(b"Choose [1]: ") {
                keyboard.write_all(b"\n").expect("typed");
            }
        }
        let written = String::from_utf8_lossy(&written).into_owned();
        FinishedCommand {
            code: child.wait().expect("it ends").code().unwrap_or(-1),
            stdout: emulate(&written),
            stderr: written,
            took: begin.elapsed(),
        }
    }
}

/// Knows the sequences that kopsrun may use.
fn emulate(written: &str) -> String {
    let mut lines: Vec<Vec<char>> = vec![Vec::new()];
    let (mut row, mut column, mut top) = (0_usize, 0, 0);
    let mut chars = written.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\r' => column = 0,
            '\n' => row += 1,
            '\x1b' => {
                let arguments = std::iter::from_fn(|| chars.next_if(|c| !c.is_alphabetic()));
                let arguments: String = arguments.skip(1).collect();
                match chars.next() {
                    Some('m') => {}
                    Some('A') => {
                        let up = arguments.parse().expect("a number");
                        row = row.saturating_sub(up).max(top);
                    }
                    Some('J') => {
                        lines.truncate(row + 1);
                        lines[row].truncate(column);
                    }
                    other => panic!("the sequence {arguments}{other:?} is not known"),
                }
            }
            c => {
                if column == COLUMNS {
                    (row, column) = (row + 1, 0);
                    lines.resize(lines.len().max(row + 1), Vec::new());
                }
                let line = &mut lines[row];
                line.resize(line.len().max(column + 1), ' ');
                line[column] = c;
                column += 1;
            }
        }
        lines.resize(lines.len().max(row + 1), Vec::new());
        top = top.max((row + 1).saturating_sub(ROWS));
    }
    let lines: Vec<String> = lines.iter().map(String::from_iter).collect();
    lines.join("\n")
}
