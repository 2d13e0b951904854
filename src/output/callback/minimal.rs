//! The callback `minimal`: prints a heading for each host, followed by its result.

use super::loop_results::WholeResult;
use super::{CallbackSettings, TaskUnderWay};
use crate::journal::TaskStatus;
use crate::output::color::LineTone;
use crate::output::terminal::TerminalOutput;
use crate::output::{diff, results};
use serde_json::Value;
use std::io::{self, Write};

pub(super) fn draw<W: Write>(
    whole: &WholeResult,
    task: &TaskUnderWay,
    settings: &CallbackSettings,
    screen: &mut TerminalOutput<W>,
) -> io::Result<()> {
    let WholeResult {
        host,
        status,
        result,
        diff: changes,
        ..
    } = whole;

    if let (TaskStatus::Changed, Some(changes)) = (status, changes) {
        let text = diff::draw(changes, settings.format, screen.paint);
        if !text.is_empty() {
            screen.line(LineTone::Plain, &text)?;
        }
    }

    let result =
        if task.is_module("debug") && matches!(status, TaskStatus::Ok | TaskStatus::Changed) {
            results::of_debug(result)
        } else {
            result.clone()
        };
    let (word, tone) = match status {
        TaskStatus::Ok => ("SUCCESS", LineTone::Good),
        TaskStatus::Changed => ("CHANGED", LineTone::Changed),
        TaskStatus::Skipped => return screen.line(LineTone::Skipped, &format!("{host} | SKIPPED")),
        _ if is_lost(&result) => ("UNREACHABLE!", LineTone::Unreachable),
        _ => ("FAILED", LineTone::Bad),
    };

    let started = result.get("ansible_job_id").is_some();
    if task.is_command() && !started && !is_lost(&result) {
        return screen.line(
            tone,
            &format!("{host} | {word} | {}", command_output(&result)),
        );
    }
    let mark = if word == "FAILED" { "!" } else { "" };
    let dumped = settings.format.result(&result, whole.always, Some(4));
    screen.line(tone, &format!("{host} | {word}{mark} => {dumped}"))
}

/// Returns true if the result reports an unreachable host.
pub(super) fn is_lost(result: &Value) -> bool {
    result.get("unreachable") == Some(&Value::Bool(true))
}

/// Returns the exit code of a command, followed by its stdout, stderr and error message.
fn command_output(result: &Value) -> String {
    let part = |name: &str| result.get(name).and_then(Value::as_str).unwrap_or_default();
    let rc = result
        .get("rc")
        .map_or_else(|| "-1".to_owned(), Value::to_string);
    format!(
        "rc={rc} >>\n{}{}{}\n",
        part("stdout"),
        part("stderr"),
        part("msg")
    )
}
