//! `validate_argument_spec`: arguments of a role, checked before its tasks run. The checks, their order and their messages are
//! those of `ArgumentSpecValidator` in ansible-core 2.18.

mod options;
mod rules;
mod types;

use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use crate::task_variables::fault;
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::value::Value;
use serde_json::{Map, Value as Json};

type JsonObject = Map<String, Json>;

pub(super) fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let spec = mapping_argument(call, "argument_spec")?;
    let provided = mapping_argument(call, "provided_arguments")?;
    let mut given = JsonObject::new();
    for name in spec.keys() {
        if let Some(value) = call.templar.variable(name).map_err(fault)? {
            given.insert(name.clone(), value.to_json());
        }
    }
    given.extend(provided);
    let context = call.args.get("validate_args_context").map(Value::to_json);
    let context = context.unwrap_or_else(|| Json::Object(JsonObject::new()));
    let errors = options::validate(&spec, given);
    if errors.is_empty() {
        return Ok(TaskResult::changed(false)
            .with("msg", "The arg spec validation passed")
            .with("validate_args_context", context));
    }
    let message = format!("Validation of arguments failed:\n{}", errors.join("\n"));
    Ok(TaskResult::failed(message)
        .with("changed", false)
        .with("argument_errors", errors)
        .with("argument_spec_data", spec)
        .with("validate_args_context", context))
}

fn mapping_argument(call: &ModuleCall<'_>, name: &str) -> Result<JsonObject, Diagnostic> {
    match call.args.get(name).map(Value::to_json) {
        None => Ok(JsonObject::new()),
        Some(Json::Object(entries)) => Ok(entries),
        Some(other) => Err(call.fault(format!(
            "Incorrect type for {name}, expected dict and got {}",
            types::class(&other)
        ))),
    }
}

/// A list of names, or one name.
fn names_of(value: &Json) -> Vec<&str> {
    match value {
        Json::Array(items) => items.iter().filter_map(Json::as_str).collect(),
        other => other.as_str().into_iter().collect(),
    }
}

/// Python's truth.
fn is_true(value: &Json) -> bool {
    Value::from_json(value).truthy()
}

/// Python's `str()`.
fn python_text(value: &Json) -> String {
    Value::from_json(value).to_text()
}

/// Python's `==`, for which `1`, `1.0` and `True` are equal.
fn is_equal(one: &Json, other: &Json) -> bool {
    Value::from_json(one) == Value::from_json(other)
}
