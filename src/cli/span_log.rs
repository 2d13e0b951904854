//! With `-vvv` or `RUST_LOG`, logs on standard error when each step, wait and call to a host begins
//! and ends. That shows where a run hangs.

use super::context::CommandContext;
use super::live_output::{self, OutputPause};
use std::io::{self, Write};
use tracing_subscriber::filter::{EnvFilter, FilterExt, filter_fn};
use tracing_subscriber::fmt::format::FmtSpan;
use tracing_subscriber::prelude::*;

pub(crate) fn start(context: &CommandContext) {
    let verbose = (context.verbosity >= 3).then_some("debug");
    let Some(levels) = context.variable("RUST_LOG").or(verbose) else {
        return;
    };

    // Log only kopsrun's own messages: the SSH and TLS libraries log whole packets.
    let is_ours = filter_fn(|about| about.target().starts_with("kopsrun"));
    let lines = tracing_subscriber::fmt::layer()
        .with_span_events(FmtSpan::NEW | FmtSpan::CLOSE)
        .with_writer(|| LogLine {
            _pause: live_output::pause(),
        })
        .with_target(false)
        .with_ansi(false)
        .with_filter(is_ours.and(EnvFilter::new(levels)));
    // A subscriber may be set already, because `recover` runs several operations.
    let _set_before = tracing_subscriber::registry().with(lines).try_init();
}

/// A writer to standard error that pauses the live lines while one log line is written.
struct LogLine {
    _pause: OutputPause,
}

impl Write for LogLine {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stderr().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
