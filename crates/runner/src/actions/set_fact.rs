//! `set_fact`: variables of the host.

use crate::keywords::{as_text, is_identifier, not_a_name, render};
use crate::module_call::ModuleCall;
use crate::task_result::{TaskEffect, TaskProblem, TaskResult};
use indexmap::IndexMap;
use kopsrun_language::inventory::InventoryVar;
use kopsrun_language::value::Value;

/// Ansible's classic rule: text that says yes or no is a switch, however it was quoted.
fn coerce_boolean(value: &Value) -> Value {
    let word = value.as_str().map(str::to_ascii_lowercase);
    match word.as_deref() {
        Some("yes" | "true") => Value::Bool(true),
        Some("no" | "false") => Value::Bool(false),
        _ => value.clone(),
    }
}

pub(super) fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let cacheable = call.flag("cacheable", false);
    let native = call.attempt.batch.run.request.native;
    let mut facts = IndexMap::new();
    // Words that are no name=value are a variable too, as in Ansible.
    let words = call.free.as_deref().map(Value::from);
    let words = words.map(|words| ("_raw_params".to_owned(), words));
    let args = call
        .args
        .iter()
        .map(|(name, value)| (name.clone(), value.clone()));
    for (name, value) in args.chain(words) {
        if name == "cacheable" {
            continue;
        }
        let var = call.attempt.task.args.written_name(&name);
        let var = var.unwrap_or_else(|| {
            let mut mapped = call.mapped_names.iter().rev();
            let marked = mapped.find(|mapped| as_text(mapped) == name);
            InventoryVar {
                value: marked.cloned().unwrap_or_else(|| Value::name(&name)),
                place: call.place(&name).clone(),
            }
        });
        let rendered = render(call.templar, &var).map_err(TaskProblem::Unready)?;
        let name = as_text(&rendered);
        if rendered.holds_untrusted() {
            call.refuse_setting(&name)?;
        }
        if !is_identifier(&name) {
            return Err(
                kopsrun_language::source_location::Diagnostic::new(not_a_name(&name))
                    .at(&var.place)
                    .into(),
            );
        }
        let value = if native {
            value
        } else {
            coerce_boolean(&value)
        };
        facts.insert(name, value);
    }
    if facts.is_empty() {
        return Err(call
            .fault(
                "No key/value pairs provided, at least one is required for this action to succeed",
            )
            .into());
    }
    let done = TaskResult::changed(false).with_own_facts(&facts);
    let done = if cacheable {
        done.effect(TaskEffect::Facts(facts.clone()))
    } else {
        done
    };
    Ok(done.effect(TaskEffect::Set(facts)))
}
