//! Prints the progress of transfers and warnings on standard error, for commands whose result goes
//! to standard output.

use crate::journal::{EventSink, RunEvent};
use crate::output::result_text::escape_control;
use std::io::{self, IsTerminal, Write};

pub(crate) struct StderrProgress;

impl EventSink for StderrProgress {
    fn emit(&self, event: RunEvent) {
        let mut out = io::stderr().lock();
        // A broken pipe is not an error.
        let _closed = match event {
            RunEvent::Progress {
                text, done, total, ..
            } if out.is_terminal() => {
                if done == total {
                    write!(out, "\r\x1b[K")
                } else {
                    write!(out, "\r\x1b[K{}", escape_control(&text))
                }
            }
            RunEvent::Note { text, .. } => writeln!(out, "{}", escape_control(&text)),
            _ => Ok(()),
        };
    }

    fn emit_synced(&self, event: RunEvent) -> io::Result<()> {
        self.emit(event);
        Ok(())
    }
}
