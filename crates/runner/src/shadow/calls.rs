//! A call in a replay: kopsrun prepares it as always, it is compared with Ansible's, and the recorded result is the answer.

use super::ShadowReplay;
use super::findings::{FindingKind, ShadowFinding};
use super::recording::{RecordedStep, last_name};
use super::transport::CHECKSUMS;
use super::volatile::{is_volatile_argument, to_unchecked};
use crate::actions;
use crate::host_task::HostTask;
use crate::module_call::ModuleCall;
use crate::run_state::lock;
use crate::task_result::{TaskEffect, TaskProblem, TaskResult};
use crate::transport::BlobsByName;
use indexmap::IndexMap;
use kopsrun_language::playbook::{Task, is_action};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::template::Templar;
use kopsrun_language::value::Value;
use serde_json::{Map, Value as Json, json};

/// Actions that only work on variables and on the course of the run. A replay runs them.
const EVALUATED: &[&str] = &[
    "add_host",
    "assert",
    "debug",
    "fail",
    "group_by",
    "include_role",
    "include_tasks",
    "include_vars",
    "set_fact",
    "set_stats",
    "validate_argument_spec",
];

/// Actions that only read files of the controller before they call the transport. A replay runs them up to there.
const PREPARED: &[&str] = &["copy", "package", "script", "template", "unarchive"];

type JsonMap = Map<String, Json>;

pub(super) fn is_evaluated(task: &Task, module: &str) -> bool {
    task.args.foreign.is_none() && EVALUATED.contains(&module)
}

pub(super) fn result_of_attempt(attempt: &JsonMap) -> TaskResult {
    let mut done = TaskResult::ok();
    done.result.clone_from(attempt);
    done.unreachable = done.flag("unreachable");
    done
}

impl ShadowReplay {
    /// One attempt of a task.
    pub(crate) async fn call(
        &self,
        task: &HostTask,
        templar: &Templar,
        locals: &IndexMap<String, Value>,
        to: Option<&str>,
    ) -> Result<TaskResult, TaskProblem> {
        let Some((step, attempt)) = self.next_attempt(task) else {
            return Ok(TaskResult::failed(
                "the recording has no result for this task",
            ));
        };
        let mut call = ModuleCall::new(task, templar, locals, to).map_err(TaskProblem::Unready)?;
        // Tracks what the action renders, such as the file of `template`, without the arguments.
        let templar = templar.with_usage_tracking();
        call.templar = &templar;
        // Further attempts than Ansible's get its last result.
        let recorded = step.attempts.get(attempt).or(step.attempts.last());
        let mut found = Vec::new();
        let mut done = if is_evaluated(&task.task, &call.does) {
            let mut done = actions::run(&call).await?;
            if let Some(recorded) = recorded.filter(|_| !step.no_log) {
                found.extend(compare_evaluated(&call, step, recorded, &mut done));
            }
            done
        } else {
            let prepared = prepare_call(&call).await?;
            // Each program writes the arguments of implicit tasks in its own way.
            if step.file.is_some() {
                found.extend(compare_arguments(step, &call));
            }
            found.extend(compare_content(step, &call, &prepared));
            found.extend(compare_settings(
                step,
                &call,
                to,
                self.default_port.as_ref(),
            )?);
            match recorded {
                _ if prepared.is_failed() || prepared.is_skipped() => prepared,
                Some(recorded) => call.store_facts(fact_source(&call), result_of_attempt(recorded)),
                None => TaskResult::ok(),
            }
        };
        if attempt == 0 && recorded.is_some() && !step.no_log {
            let is_hidden = task.is_no_log(&templar);
            let mut state = lock(&self.state);
            for mut finding in found {
                finding.values = finding.values.filter(|_| !is_hidden);
                self.note(&mut state, task, finding);
            }
        }
        if !crate::invocation::is_wanted(task, &done) {
            done.result.shift_remove("invocation");
        }
        done.delegate.name = call.delegated_to().map(str::to_owned);
        Ok(done)
    }

    /// The step, and how many attempts came before this one.
    fn next_attempt(&self, task: &HostTask) -> Option<(&RecordedStep, usize)> {
        let mut state = lock(&self.state);
        let step = self.match_step(&mut state, task)?;
        let cursor = state.hosts.get_mut(&*task.host)?;
        cursor.attempts += 1;
        Some((step, cursor.attempts - 1))
    }
}

/// Does all that comes before the host: arguments are checked, files are found, templates are rendered.
async fn prepare_call(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let module = &*call.does;
    if call.attempt.task.args.foreign.is_some() {
        Ok(TaskResult::ok())
    } else if PREPARED.contains(&module) {
        actions::run(call).await
    } else if is_action(module) {
        Ok(TaskResult::ok())
    } else {
        call.module(module, call.json_args(), BlobsByName::new())
            .await
    }
}

/// The module by whose rules a result may set facts.
fn fact_source<'a>(call: &'a ModuleCall<'_>) -> &'a str {
    match &*call.does {
        "gather_facts" => "setup",
        module if call.attempt.task.args.foreign.is_none() && host::spec(module).is_some() => {
            module
        }
        _ => "_program",
    }
}

fn compare_arguments(step: &RecordedStep, call: &ModuleCall<'_>) -> Vec<ShadowFinding> {
    let is_volatile = |name: &str| is_volatile_argument(call, name);
    compare_rendered(&step.args, &call.json_args(), "argument", is_volatile)
}

/// One finding for the entries that differ, and one for those of them that can't be checked.
fn compare_rendered(
    theirs: &JsonMap,
    ours: &JsonMap,
    noun: &str,
    is_volatile: impl Fn(&str) -> bool,
) -> Vec<ShadowFinding> {
    let names = theirs.keys().chain(ours.keys());
    let volatile: Vec<&String> = names
        .filter(|name| theirs.get(*name) != ours.get(*name) && is_volatile(name))
        .collect();
    let [theirs, ours] = [theirs, ours].map(|all| -> (JsonMap, JsonMap) {
        let entries = all.clone().into_iter();
        entries.partition(|(name, _)| volatile.contains(&name))
    });
    let unchecked = compare_maps(&theirs.0, &ours.0, noun).map(to_unchecked);
    let different = compare_maps(&theirs.1, &ours.1, noun);
    different.into_iter().chain(unchecked).collect()
}

/// Names the entries that differ.
fn compare_maps(theirs: &JsonMap, ours: &JsonMap, noun: &str) -> Option<ShadowFinding> {
    let only_ours = ours.keys().filter(|name| !theirs.contains_key(*name));
    let names = theirs.keys().chain(only_ours);
    let names: Vec<&String> = names
        .filter(|name| theirs.get(*name) != ours.get(*name))
        .collect();
    let listed = names.iter().map(|name| match name.as_str() {
        "_raw_params" => "(free form)".to_owned(),
        name => format!("`{name}`"),
    });
    let listed = listed.collect::<Vec<_>>().join(", ");
    let message = match names.len() {
        0 => return None,
        1 => format!("the {noun} {listed} differs"),
        _ => format!("the {noun}s {listed} differ"),
    };
    let pick = |all: &JsonMap| {
        let entries = names.iter();
        let entries = entries.filter_map(|name| Some(((*name).clone(), all.get(*name)?.clone())));
        Json::Object(entries.collect())
    };
    let finding = ShadowFinding::new(FindingKind::Arguments, message);
    Some(finding.with_values(pick(theirs), pick(ours)))
}

/// Where and as whom the task runs: `settings_of` in the plugin.
fn compare_settings(
    step: &RecordedStep,
    call: &ModuleCall<'_>,
    to: Option<&str>,
    default_port: Option<&String>,
) -> Result<Option<ShadowFinding>, Diagnostic> {
    let (at, sent) = (call.host_target()?, call.task(&call.does, Map::new())?);
    let variable = |names: [&str; 2]| {
        let value = |wanted| at.vars.iter().find(|(name, _)| name == wanted);
        names.into_iter().find_map(value).map(|(_, value)| value)
    };
    let action = &call.attempt.task.action;
    let module = if action.contains("{{") {
        &call.does
    } else {
        action
    };
    let all = json!({
        "module": last_name(module),
        "delegate_to": to,
        "check_mode": call.check,
        "become_user": sent.escalate.map(|escalate| escalate.user),
        "environment": sent.environment,
        "connection": at.connection,
        "address": variable(["ansible_host", "ansible_ssh_host"]).unwrap_or(&at.name),
        "port": variable(["ansible_port", "ansible_ssh_port"]).or(default_port),
        "remote_user": variable(["ansible_user", "ansible_ssh_user"]),
    });
    let ours = step.settings.keys();
    let ours = ours.map(|name| (name.clone(), all[name.as_str()].clone()));
    let finding = compare_maps(&step.settings, &ours.collect(), "setting");
    Ok(finding.map(|finding| ShadowFinding {
        kind: FindingKind::Settings,
        ..finding
    }))
}

fn compare_content(
    step: &RecordedStep,
    call: &ModuleCall<'_>,
    prepared: &TaskResult,
) -> Option<ShadowFinding> {
    let theirs = step.checksums.first()?;
    let ours = prepared.result.get(CHECKSUMS)?.get(0)?;
    (theirs != ours).then(|| {
        let finding = ShadowFinding::new(FindingKind::Content, "the content of the file differs")
            .with_values(json!({ "sha1": theirs }), json!({ "sha1": ours }));
        if call.templar.is_volatile() || is_volatile_argument(call, "content") {
            to_unchecked(finding)
        } else {
            finding
        }
    })
}

/// Compares what an action made of its arguments, where that says more than they do.
fn compare_evaluated(
    call: &ModuleCall<'_>,
    step: &RecordedStep,
    recorded: &JsonMap,
    done: &mut TaskResult,
) -> Vec<ShadowFinding> {
    let without = |all: &JsonMap, names: &[&str]| {
        let mut all = all.clone();
        all.retain(|name, _| !names.contains(&name.as_str()));
        all
    };
    match &*call.does {
        "debug" => {
            let flags = ["changed", "failed", "skipped", "skipped_reason"];
            let [theirs, ours] = [recorded, &done.result].map(|all| without(all, &flags));
            // The action renders `var` itself.
            let is_volatile =
                |name: &str| call.templar.is_volatile() || is_volatile_argument(call, name);
            compare_rendered(&theirs, &ours, "printed value", is_volatile)
        }
        "set_fact" => {
            let facts = |all: &JsonMap| all.get("ansible_facts")?.as_object().cloned();
            let (Some(theirs), Some(ours)) = (facts(recorded), facts(&done.result)) else {
                return Vec::new();
            };
            // Later tasks get Ansible's values, so that one difference is reported once.
            for effect in &mut done.effects {
                let (TaskEffect::Set(facts) | TaskEffect::Facts(facts)) = effect else {
                    continue;
                };
                for (name, value) in facts {
                    if let Some(recorded) =
                        theirs.get(name).filter(|one| ours.get(name) != Some(one))
                    {
                        *value = Value::from_json(recorded);
                    }
                }
            }
            compare_rendered(&theirs, &ours, "variable", |name| {
                is_volatile_argument(call, name)
            })
        }
        // Conditions and specifications are not rendered: the outcome shows what they mean.
        "assert" | "validate_argument_spec" => Vec::new(),
        _ => compare_arguments(step, call),
    }
}
