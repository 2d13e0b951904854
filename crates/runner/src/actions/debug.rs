//! `debug`: shows a text or a variable.

use crate::keywords::{as_text, number};
use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use crate::task_variables::fault;
use kopsrun_journal::ResultDetail;
use kopsrun_language::value::Value;

pub(super) fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let needed = call.args.get("verbosity").and_then(number).unwrap_or(0.0);
    if needed > f64::from(call.attempt.batch.run.request.verbosity) {
        return Ok(TaskResult::ok()
            .with("skipped", true)
            .with("skipped_reason", "Verbosity threshold not met."));
    }
    let Some(var) = call.args.get("var") else {
        let message = call
            .args
            .get("msg")
            .cloned()
            .unwrap_or_else(|| Value::from("Hello world!"));
        let json = message.to_json();
        let mut done = TaskResult::changed(false).with("msg", json.clone());
        done.said = Some(display_value(&json));
        done.detail = ResultDetail::Always;
        return Ok(done);
    };
    let text = as_text(var);
    let (name, value) = match var {
        // An expression that a host has written is only shown.
        _ if var.holds_untrusted() => (text, var.clone()),
        Value::Str(_) if text.contains("{{") || text.contains("{%") => {
            let value = call.templar.render(var).map_err(fault)?;
            // A name that came out of a template is looked up in turn, unless a host has written it.
            match call.templar.evaluate(&value) {
                Some(Ok(found)) => (as_text(&value), found),
                _ => (text, value),
            }
        }
        Value::Str(expression) => {
            // As a template of its own, so that the result has the type that it would have in one.
            let template = expression.expression_as_template();
            let value = match call.templar.with_strict_undefined().render(&template) {
                Ok(Value::Undefined(missing)) => not_defined(call, &missing.message()),
                Err(error) if error.is_undefined() => not_defined(call, &error.message),
                Err(error) => return Err(TaskProblem::Unready(fault(error).at(call.place("var")))),
                Ok(value) => value,
            };
            (text, value)
        }
        _ => (text, var.clone()),
    };
    let json = value.to_json();
    let mut done = TaskResult::changed(false).with(&name, json.clone());
    done.said = Some(format!("{name}: {}", display_value(&json)));
    done.detail = ResultDetail::Always;
    Ok(done)
}

/// What stands where a variable isn't there; with -v also why.
fn not_defined(call: &ModuleCall<'_>, why: &str) -> Value {
    let words = "VARIABLE IS NOT DEFINED!";
    match call.attempt.batch.run.request.verbosity {
        0 => Value::from(words),
        _ => Value::from(format!("{words}: {why}")),
    }
}

fn display_value(json: &serde_json::Value) -> String {
    match json {
        serde_json::Value::String(text) => text.clone(),
        other => serde_json::to_string_pretty(other).unwrap_or_else(|_| other.to_string()),
    }
}
