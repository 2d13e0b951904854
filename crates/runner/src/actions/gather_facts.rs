//! `gather_facts`: `setup`, or the modules that `ansible_facts_modules` or the setting `facts_modules` names.

use crate::module_call::ModuleCall;
use crate::task_result::{TaskEffect, TaskProblem, TaskResult};
use crate::task_variables::fault;
use crate::transport::BlobsByName;
use indexmap::IndexMap;
use kopsrun_language::playbook::module_of;
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::value::{Value, merge_deep};
use serde_json::{Map, Value as Json};
use std::sync::Arc;

/// Arguments that Ansible passes to `setup` only.
const SETUP_ARGUMENTS: [&str; 3] = ["gather_subset", "gather_timeout", "filter"];

/// Several modules run one after the other, and their facts are merged.
pub(super) async fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let modules = module_names(call)?;
    if let [name] = modules.as_slice()
        && is_setup(name)
    {
        return run_module(call, name).await;
    }
    let mut facts: IndexMap<String, Value> = IndexMap::new();
    let (mut failed, mut skipped) = (Map::new(), Map::new());
    for name in &modules {
        let done = run_module(call, name).await?;
        if done.is_failed() {
            failed.insert(name.clone(), done.result.into());
        } else if done.is_skipped() {
            skipped.insert(name.clone(), done.result.into());
        } else {
            for effect in done.effects {
                let TaskEffect::Facts(found) = effect else {
                    continue;
                };
                for (name, value) in found {
                    let merged = facts.get(&name).map(|known| merge_deep(known, &value));
                    facts.insert(name, merged.unwrap_or(value));
                }
            }
        }
    }
    let shown = facts
        .iter()
        .map(|(name, value)| (name.clone(), value.to_json()));
    let mut done = TaskResult::changed(false).with("ansible_facts", shown.collect::<Map<_, _>>());
    let names =
        |results: &Map<String, Json>| results.keys().cloned().collect::<Vec<_>>().join(", ");
    if !skipped.is_empty() {
        if skipped.len() == modules.len() {
            done = done.with("skipped", true);
        }
        let message = format!("The following modules were skipped: {}\n", names(&skipped));
        done = done.with("msg", message).with("skipped_modules", skipped);
    }
    if failed.is_empty() {
        return Ok(done.effect(TaskEffect::Facts(facts)));
    }
    let message = format!(
        "The following modules failed to execute: {}\n",
        names(&failed)
    );
    Ok(done
        .with("failed", true)
        .with("msg", message)
        .with("failed_modules", failed))
}

fn is_setup(name: &str) -> bool {
    module_of(name) == Some("setup")
}

/// The modules, with `smart` resolved. A fact never names one: a host would choose which files of the controller it gets.
fn module_names(call: &ModuleCall<'_>) -> Result<Vec<String>, Diagnostic> {
    let mut names = match call
        .templar
        .setting("ansible_facts_modules")
        .map_err(fault)?
    {
        Some(value) if value.holds_untrusted() => {
            return Err(call.fault("ansible_facts_modules can't come from a host"));
        }
        Some(Value::Str(text)) => text
            .text
            .split(',')
            .map(|name| name.trim().to_owned())
            .collect(),
        Some(list @ Value::List(_)) => list
            .iterate()
            .unwrap_or_default()
            .iter()
            .map(Value::to_text)
            .collect(),
        _ => {
            let configured = call.attempt.batch.run.request.config_list("FACTS_MODULES");
            let configured = configured.filter(|names| !names.is_empty());
            configured.unwrap_or_else(|| vec!["smart".to_owned()])
        }
    };
    if let Some(at) = names.iter().position(|name| name == "smart") {
        names.remove(at);
        if !names.iter().any(|name| is_setup(name)) {
            names.push("ansible.legacy.setup".to_owned());
        }
    }
    Ok(names)
}

async fn run_module(call: &ModuleCall<'_>, name: &str) -> Result<TaskResult, TaskProblem> {
    let native = module_of(name).filter(|module| host::spec(module).is_some());
    let mut args = call.defaults(native.unwrap_or(name))?;
    args.extend(call.args.clone());
    args.retain(|key, _| {
        key != "parallel" && (is_setup(name) || !SETUP_ARGUMENTS.contains(&&**key))
    });
    let call = call.with_arguments(args);
    if let Some(module) = native {
        return call
            .module(module, call.json_args(), BlobsByName::new())
            .await;
    }
    let (task, batch) = (&call.attempt.task, &call.attempt.batch);
    let found = batch.run.loader.external_module(name, task, &batch.dir)?;
    let module = found.ok_or_else(|| {
        call.fault(format!(
            "The module {name} was not found in configured module paths"
        ))
    })?;
    super::external_module::run(&call, &Arc::new(module)).await
}
