//! Draws the results of an ad hoc task (`kopsrun exec`) as the `ansible` command does: a heading
//! with the host, followed by the output of the command or by the result as JSON.

use super::color::{AnsiPainter, LineTone};
use super::results::ResultFormat;
use super::{diff, json};
use crate::journal::{RunEvent, TaskStatus};
use serde_json::Value;

/// Modules for which the output is shown instead of the result.
const COMMANDS: &[&str] = &["command", "shell", "raw", "script"];

/// Returns the lines for the result of one host. Returns an empty string for other events.
pub fn draw(event: &RunEvent, module: Option<&str>, paint: AnsiPainter) -> String {
    let RunEvent::HostResult {
        host,
        status,
        message,
        result,
        diff: changes,
        ..
    } = event
    else {
        return String::new();
    };

    let (word, tone) = word(*status);
    let is_command = COMMANDS.iter().any(|command| module == Some(command));
    let code = if is_command { result.get("rc") } else { None };

    let mut text = changes
        .as_ref()
        .map(|changes| diff::draw(changes, ResultFormat::default(), paint))
        .unwrap_or_default();
    let body = match (status, code) {
        (TaskStatus::Skipped, _) => format!("{host} | SKIPPED"),
        (TaskStatus::Unreachable, _) | (_, None) => {
            let mark = if is_bad(*status) { "!" } else { "" };
            let shown = json::to_indented(&display_result(result, message.as_deref()));
            format!("{host} | {word}{mark} => {shown}")
        }
        (_, Some(code)) => format!("{host} | {word} | rc={code} >>{}", command_output(result)),
    };
    text.push_str(&paint.text(tone, &body));
    text.push('\n');
    text
}

fn word(status: TaskStatus) -> (&'static str, LineTone) {
    match status {
        TaskStatus::Ok => ("SUCCESS", LineTone::Good),
        TaskStatus::Changed => ("CHANGED", LineTone::Changed),
        TaskStatus::Skipped => ("SKIPPED", LineTone::Skipped),
        TaskStatus::Failed | TaskStatus::Rescued | TaskStatus::Ignored => ("FAILED", LineTone::Bad),
        TaskStatus::Unreachable => ("UNREACHABLE", LineTone::Bad),
    }
}

fn is_bad(status: TaskStatus) -> bool {
    !matches!(
        status,
        TaskStatus::Ok | TaskStatus::Changed | TaskStatus::Skipped
    )
}

/// Returns the stdout, stderr and error message of a command. Each starts on a new line.
fn command_output(result: &Value) -> String {
    let mut text = String::new();
    for part in ["stdout", "stderr", "msg"] {
        let part = result.get(part).and_then(Value::as_str).unwrap_or_default();
        if !part.is_empty() {
            text.push('\n');
            text.push_str(part.strip_suffix('\n').unwrap_or(part));
        }
    }
    text
}

/// Returns the result as it is shown: without internal keys, with `message` if it has no `msg`, and
/// with sorted keys.
fn display_result(result: &Value, message: Option<&str>) -> Value {
    let mut shown = result.clone();
    let Some(map) = shown.as_object_mut() else {
        return shown;
    };
    for key in ["diff", "failed"] {
        map.shift_remove(key);
    }
    if let Some(message) = message
        && !map.contains_key("msg")
    {
        map.insert("msg".to_owned(), message.into());
    }
    map.sort_keys();
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn drawn(status: TaskStatus, module: &str, result: Value) -> String {
        let event = RunEvent::HostResult {
            host: "node1".into(),
            task: module.into(),
            item: None,
            status,
            message: None,
            result,
            diff: None,
            delegate: Default::default(),
            detail: Default::default(),
            place: None,
            hints: vec![],
            duration: 0.1,
        };
        draw(&event, Some(module), AnsiPainter { on: false })
    }

    #[test]
    fn commands_show_what_they_printed() {
        let result =
            json!({"rc": 0, "stdout": " 13:59 up\n", "stderr": "", "msg": "", "changed": true});
        assert_eq!(
            drawn(TaskStatus::Changed, "command", result),
            "node1 | CHANGED | rc=0 >>\n 13:59 up\n"
        );
        let result =
            json!({"rc": 3, "stdout": "out", "stderr": "err", "msg": "non-zero return code"});
        assert_eq!(
            drawn(TaskStatus::Failed, "shell", result),
            "node1 | FAILED | rc=3 >>\nout\nerr\nnon-zero return code\n"
        );
    }

    #[test]
    fn other_modules_show_their_result() {
        assert_eq!(
            drawn(
                TaskStatus::Ok,
                "ping",
                json!({"ping": "pong", "changed": false, "failed": false})
            ),
            "node1 | SUCCESS => {\n    \"changed\": false,\n    \"ping\": \"pong\"\n}\n"
        );
        let lost = json!({"unreachable": true, "msg": "no route", "changed": false});
        let text = drawn(TaskStatus::Unreachable, "command", lost);
        assert!(text.starts_with("node1 | UNREACHABLE! => {\n"), "{text}");
        // A command that was never started has no exit code to show.
        let wrong = json!({"msg": "'foo' is undefined", "changed": false});
        let text = drawn(TaskStatus::Failed, "shell", wrong);
        assert!(text.starts_with("node1 | FAILED! => {\n"), "{text}");
    }
}
