//! The callback `oneline`: prints one line for each host.

use super::loop_results::WholeResult;
use super::minimal::is_lost;
use super::{CallbackSettings, TaskUnderWay};
use crate::journal::TaskStatus;
use crate::output::color::LineTone;
use crate::output::terminal::TerminalOutput;
use serde_json::Value;
use std::io::{self, Write};

pub(super) fn draw<W: Write>(
    whole: &WholeResult,
    task: &TaskUnderWay,
    settings: &CallbackSettings,
    screen: &mut TerminalOutput<W>,
) -> io::Result<()> {
    let host = &whole.host;
    let result = &whole.result;
    let (word, tone) = match whole.status {
        TaskStatus::Ok => ("SUCCESS", LineTone::Good),
        TaskStatus::Changed => ("CHANGED", LineTone::Changed),
        TaskStatus::Skipped => return screen.line(LineTone::Skipped, &format!("{host} | SKIPPED")),
        _ if is_lost(result) => {
            let why = result
                .get("msg")
                .and_then(Value::as_str)
                .unwrap_or_default();
            return screen.line(
                LineTone::Unreachable,
                &format!("{host} | UNREACHABLE!: {why}"),
            );
        }
        _ => ("FAILED!", LineTone::Bad),
    };

    let started = result.get("ansible_job_id").is_some();
    if task.is_command() && !started && word != "FAILED!" {
        return screen.line(
            tone,
            &format!("{host} | {word} | {}", command_output(result)),
        );
    }

    let dumped = settings.format.result(result, whole.always, Some(0));
    screen.line(
        tone,
        &format!("{host} | {word} => {}", dumped.replace('\n', "")),
    )
}

/// Returns the exit code, stdout and stderr of a command on one line.
fn command_output(result: &Value) -> String {
    let part = |name: &str| {
        let text = result.get(name).and_then(Value::as_str).unwrap_or_default();
        text.replace('\n', "\\n").replace('\r', "\\r")
    };
    let rc = result
        .get("rc")
        .map_or_else(|| "-1".to_owned(), Value::to_string);
    let line = format!("rc={rc} | (stdout) {}", part("stdout"));
    match part("stderr") {
        stderr if stderr.is_empty() => line,
        stderr => format!("{line} (stderr) {stderr}"),
    }
}
