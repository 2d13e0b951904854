//! Draws the tasks that a step runs. Plays for several hosts run concurrently, so each result names
//! its host and its task.

use crate::journal::{ResultDetail, RunEvent, TaskStatus};
use crate::output::color::LineTone;
use crate::output::failure_hints::FailureHints;
use crate::output::{json, results};
use crate::step_engine::wording::count_of;
use serde_json::Value;
use std::collections::BTreeSet;

/// Follows the plays of one step.
#[derive(Default)]
pub(super) struct StepTasks {
    hosts: BTreeSet<String>,
    /// The names of `assert` tasks. Like `debug` they always have a message, but it is not shown.
    assertions: BTreeSet<String>,
    hints: FailureHints,
}

impl StepTasks {
    /// Returns the new activity for the step's live line, or `None` if `event` does not change it.
    pub(super) fn follow(&mut self, event: &RunEvent) -> Option<String> {
        match event {
            RunEvent::PlayStarted { hosts, .. } => {
                self.hosts.extend(hosts.iter().cloned());
                None
            }
            RunEvent::TaskStarted { name, module, .. } => {
                if module.as_deref() == Some("assert") {
                    self.assertions.insert(name.clone());
                }
                Some(match (self.hosts.len(), self.hosts.first()) {
                    (1, Some(host)) => format!("{host}: {name}"),
                    (count, _) => format!("{}: {name}", count_of(count, "host")),
                })
            }
            RunEvent::Retrying {
                host, task, left, ..
            } => Some(format!("{host}: {task} (retries left: {left})")),
            _ => None,
        }
    }

    /// Returns the lines for a task's result. A successful task gives only its warnings, unless it
    /// prints on purpose (`debug`) or `verbosity` is above 0.
    pub(super) fn result_lines(
        &mut self,
        event: &RunEvent,
        verbosity: u8,
        quiet: bool,
    ) -> Vec<(LineTone, String)> {
        let RunEvent::HostResult {
            host,
            task,
            item,
            status,
            message,
            result,
            delegate,
            detail,
            place,
            hints,
            ..
        } = event
        else {
            return Vec::new();
        };

        let (word, tone) = describe_status(*status);
        let delegate = delegate.name.as_ref().filter(|name| *name != host);
        let delegate = delegate.map_or_else(String::new, |name| format!(" -> {name}"));
        let item = item
            .as_ref()
            .map_or_else(String::new, |item| format!(" (item={item})"));
        let who = format!("{host}{delegate}");
        let what = format!("{task}{item}");
        let head = (tone, format!("{who}: {word}: {what}"));
        let below = |line: String| (LineTone::Plain, format!("  {line}"));

        let is_failure = tone == LineTone::Bad || *status == TaskStatus::Ignored && verbosity > 0;
        let is_debug = *detail == ResultDetail::Always
            && matches!(status, TaskStatus::Ok | TaskStatus::Changed)
            && !self.assertions.contains(task);
        let mut lines = Vec::new();
        if is_failure {
            let message = match result.get("msg") {
                Some(_) => None,
                None => message.as_ref(),
            };
            lines.push(head);
            lines.extend(message.cloned().map(below));

            // Leave out a script: it is in the step file, and its many lines would hide the error.
            let mut result = result.clone();
            let is_script = |cmd: &Value| cmd.to_string().contains(r"\n");
            if verbosity == 0
                && let Some(fields) = result.as_object_mut()
            {
                fields.retain(|name, value| name != "cmd" || !is_script(value));
            }
            lines.extend(field_lines(&result).into_iter().map(below));

            let mut hints = hints.clone();
            hints.retain(|hint| Some(hint) != message);
            let hints = self.hints.new_lines(place.as_deref(), &hints);
            lines.extend(hints.into_iter().map(below));
        } else if is_debug && !quiet {
            lines.push((LineTone::Plain, format!("{who}: {what}")));
            lines.extend(debug_lines(result).into_iter().map(below));
        } else if verbosity > 0 {
            lines.push(head);
            if verbosity > 1 && *detail != ResultDetail::Never {
                lines.extend(field_lines(result).into_iter().map(below));
            }
        }

        let warnings = result["warnings"].as_array().into_iter().flatten();
        let warnings = warnings.filter_map(Value::as_str);
        lines.extend(warnings.map(|text| (LineTone::Warning, format!("warning: {who}: {text}"))));
        lines
    }
}

fn describe_status(status: TaskStatus) -> (&'static str, LineTone) {
    match status {
        TaskStatus::Ok => ("ok", LineTone::Good),
        TaskStatus::Changed => ("changed", LineTone::Changed),
        TaskStatus::Skipped => ("skipped", LineTone::Skipped),
        TaskStatus::Failed => ("FAILED", LineTone::Bad),
        TaskStatus::Unreachable => ("UNREACHABLE", LineTone::Bad),
        TaskStatus::Rescued => ("FAILED, rescued", LineTone::Bad),
        TaskStatus::Ignored => ("failed, ignored", LineTone::Skipped),
    }
}

fn debug_lines(result: &Value) -> Vec<String> {
    let shown = results::of_debug(result);
    match shown["msg"].as_str() {
        Some(text) => text.lines().map(str::to_owned).collect(),
        None => field_lines(&shown),
    }
}

/// Formats a result as `name: value` lines. Text with several lines is indented below its name.
fn field_lines(result: &Value) -> Vec<String> {
    const SHOWN_ELSEWHERE: [&str; 5] = [
        "changed",
        "invocation",
        "stderr_lines",
        "stdout_lines",
        "warnings",
    ];
    let shown = results::clean_result(result);
    let fields = shown.as_object().into_iter().flatten();
    let mut lines = Vec::new();
    for (name, value) in fields.filter(|(name, _)| !SHOWN_ELSEWHERE.contains(&name.as_str())) {
        match value.as_str().map(str::trim_end) {
            Some("") => {}
            Some(text) if text.contains('\n') => {
                lines.push(format!("{name}:"));
                lines.extend(text.lines().map(|line| format!("  {line}")));
            }
            Some(text) => lines.push(format!("{name}: {text}")),
            None => lines.push(format!("{name}: {}", json::one_line(value))),
        }
    }
    lines
}
