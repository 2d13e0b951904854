//! Action plugins of Python. They run in the ansible-core of the controller, and ask for what they want done on the host.

use super::{copy, external_module};
use crate::keywords::RenderedKeywords;
use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use crate::transport::{BlobContent, BlobsByName};
use indexmap::IndexMap;
use kopsrun_journal::ResultDetail;
use kopsrun_language::playbook::{ExternalModule, InheritedKeyword};
use kopsrun_language::python_modules::PythonMessage;
use kopsrun_language::python_plugins::PluginValues;
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::value::{Key, Value};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use std::path::PathBuf;
use std::sync::Arc;

/// What a plugin wants done on the host.
#[derive(Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
enum HostRequest {
    /// `_execute_module`.
    Module {
        name: String,
        path: PathBuf,
        args: Json,
        check: bool,
        diff: bool,
        ignore_unknown: bool,
    },
    /// `_low_level_execute_command`.
    Command {
        line: String,
        stdin: Option<String>,
        escalate: bool,
    },
    /// `_transfer_file` and `_transfer_data`.
    Upload { source: PathBuf, dest: String },
}

pub(super) async fn run(
    call: &ModuleCall<'_>,
    plugin: &ExternalModule,
) -> Result<TaskResult, TaskProblem> {
    let failed = |why: &dyn std::fmt::Display| {
        call.fault(format!("the action plugin '{}' failed: {why}", plugin.name))
    };
    let ansible = call.attempt.batch.run.request.ansible.as_ref();
    let ansible = ansible.ok_or_else(|| failed(&"ansible-core was not found"))?;
    let mut values = PluginValues::new(call.templar);
    let request = describe_task(call, plugin, &mut values)?;
    let python = ansible
        .begin("actions.run", values.with_files(request))
        .map_err(|error| failed(&error))?;
    loop {
        let message = tokio::task::spawn_blocking(python.receiver()).await;
        let message = message.map_err(|error| failed(&error))?;
        // As in Ansible, an exception ends the whole loop, and `failed_when` isn't asked.
        let message = message.map_err(|error| TaskProblem::Unready(call.fault(error.message)))?;
        let question = match message {
            PythonMessage::Question(question) => question,
            PythonMessage::Answer(answer) => {
                return Ok(task_result(call, values.decode(&answer).to_result_json()));
            }
        };
        let reply = match HostRequest::deserialize(&question) {
            Ok(request) => Json::Object(perform(call, plugin, request, &values).await?.result),
            Err(_) => values.reply(&question),
        };
        python.reply(&reply).map_err(|error| failed(&error))?;
    }
}

/// The attributes of Ansible's `Task` and `PlayContext` that plugins can read.
fn describe_task(
    call: &ModuleCall<'_>,
    plugin: &ExternalModule,
    values: &mut PluginValues,
) -> Result<Json, Diagnostic> {
    let task = &call.attempt.task;
    let keywords = RenderedKeywords {
        frame: &task.frame,
        templar: call.templar,
    };
    let (target, module) = (call.host_target()?, call.task("", Map::new())?);
    let reach = |name: &str| {
        let found = target.vars.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    };
    let args = call.args.iter();
    let args = args.map(|(name, value)| (Key(Value::name(name)), value.clone()));
    let (role, user) = (task.frame.role(), module.escalate.map(|to| to.user));
    let no_log = call.attempt.is_no_log(call.templar);
    Ok(json!({
        "args": values.encode(&Value::dict(args.collect())),
        "collections": plugin.search.collections,
        "library": plugin.search.library,
        "environment": module.environment,
        "task": {
            "action": &*task.action,
            "name": &*call.attempt.name,
            "place": task.place.to_string(),
            "role": role.map(|role| role.name.to_string()),
            "role_path": role.map(|role| copy::display_path(&role.path)),
            "check_mode": call.check,
            "diff": call.diff,
            "no_log": no_log,
            "become": user.is_some(),
            "become_user": user,
            "delegate_to": call.delegated_to(),
            "run_once": keywords.flag(InheritedKeyword::RunOnce)? == Some(true),
        },
        "play_context": {
            "connection": target.connection,
            "remote_addr": reach("ansible_host").unwrap_or(&target.name),
            "remote_user": reach("ansible_user"),
            "port": reach("ansible_port").and_then(|port| port.parse::<u16>().ok()),
            "check_mode": call.check,
            "diff": call.diff,
            "no_log": no_log,
            "become": user.is_some(),
            "become_user": user,
        },
    }))
}

async fn perform(
    call: &ModuleCall<'_>,
    plugin: &ExternalModule,
    request: HostRequest,
    values: &PluginValues,
) -> Result<TaskResult, TaskProblem> {
    // As in Ansible, check mode is the plugin's business where no module runs.
    let mut inner = call.with_arguments(IndexMap::new());
    (inner.check, inner.diff) = (false, false);
    match request {
        HostRequest::Module {
            name,
            path,
            args,
            check,
            diff,
            ignore_unknown,
        } => {
            let module = plugin
                .with_file(name, path)
                .map_err(|why| call.fault(why))?;
            let args = values.decode(&args).entries().unwrap_or_default();
            let args = args
                .into_iter()
                .map(|(name, value)| (name.0.to_text(), value));
            (inner.args, inner.check, inner.diff) = (args.collect(), check, diff);
            if ignore_unknown {
                let name = external_module::IGNORE_UNKNOWN.to_owned();
                inner.args.insert(name, Value::Bool(true));
            }
            external_module::run(&inner, &Arc::new(module)).await
        }
        HostRequest::Command {
            line,
            stdin,
            escalate,
        } => {
            let args = [
                ("argv", json!(["/bin/sh", "-c", line])),
                ("stdin", json!(stdin)),
                ("stdin_add_newline", false.into()),
                ("strip_empty_ends", false.into()),
                ("expand_argument_vars", false.into()),
            ];
            let args = args.map(|(name, value)| (name.to_owned(), value));
            let mut task = inner.task("command", Map::from_iter(args))?;
            task.escalate = task.escalate.filter(|_| escalate);
            // Plugins put it into the line where they want it.
            task.environment.clear();
            let (target, connect) = (call.host_target()?, &call.attempt.batch.run.connect);
            let outcome = connect.run(&target, task, BlobsByName::new()).await?;
            Ok(TaskResult::from_outcome(outcome))
        }
        HostRequest::Upload { source, dest } => {
            let args = [("dest", dest.as_str()), ("mode", "0600")];
            let args = args.map(|(name, value)| (name.to_owned(), value.into()));
            let blobs = BlobsByName::from([("content".to_owned(), BlobContent::File(source))]);
            copy::send(&inner, Map::from_iter(args), blobs).await
        }
    }
}

/// The plugin's result, without the keys in which it talks to Ansible.
fn task_result(call: &ModuleCall<'_>, result: Json) -> TaskResult {
    let Json::Object(result) = result else {
        return TaskResult::failed("the action plugin returned no dictionary");
    };
    let mut done = TaskResult {
        result,
        ..TaskResult::ok()
    };
    done.unreachable = done.flag("unreachable");
    done.no_log = done.flag("_ansible_no_log");
    if done.flag("_ansible_verbose_always") {
        done.detail = ResultDetail::Always;
    }
    done.result.retain(|name, _| !name.starts_with("_ansible_"));
    call.store_facts("_program", done)
}
