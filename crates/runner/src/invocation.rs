//! `invocation.module_args`: the arguments of a module with their defaults, as Ansible's modules return them.
//!
//! The controller knows them, so they don't travel back from the host. They are worked out only where somebody can see them.

use super::host_task::HostTask;
use super::keywords::as_text;
use super::module_call::ModuleCall;
use super::task_result::TaskResult;
use host::{ArgKind, ArgSpec, ModuleSpec};
use kopsrun_language::value::{Key, Value, write};
use serde_json::{Map, Value as Json, json};

/// What Ansible puts in the place of a secret argument, and of its text inside another one.
const SECRET: &str = "VALUE_SPECIFIED_IN_NO_LOG_PARAMETER";
const PART_OF_SECRET: &str = "********";

/// In Ansible these are actions that return no result of a module.
const ACTIONS: &[&str] = &["fetch", "raw", "script"];

/// Ansible's callbacks print it from `-vvv` on.
pub(super) fn is_shown(attempt: &HostTask) -> bool {
    attempt.batch.run.request.verbosity >= 3
}

/// `register` drops it from the result of a task, but not from the results of its items. Conditions of the task itself
/// and `ansible_failed_result` see it.
pub(super) fn is_wanted(attempt: &HostTask, done: &TaskResult) -> bool {
    let task = &attempt.task;
    let conditions = [&task.until, &task.changed_when, &task.failed_when];
    let mut conditions = conditions.into_iter().flat_map(|all| all.iter());
    is_shown(attempt)
        || attempt.rescuable && done.is_failed()
        || task.register.is_some()
            && (task.looping.is_some()
                || conditions.any(|when| as_text(&when.value).contains("invocation")))
}

/// Adds `invocation` to the result of a native module. A Python module returns its own.
pub(super) fn add_invocation(call: &ModuleCall<'_>, done: &mut TaskResult) {
    if !is_wanted(call.attempt, done) {
        done.result.shift_remove("invocation");
        return;
    }
    let is_job = done.result.contains_key("ansible_job_id")
        && done.result.get("finished") == Some(&json!(0));
    if is_job || call.attempt.task.args.foreign.is_some() || ACTIONS.contains(&&*call.does) {
        return;
    }
    let module = match &*call.does {
        "gather_facts" => "setup",
        "shell" => "command",
        module => module,
    };
    let Some(spec) = host::spec(module) else {
        return;
    };
    let mut args = module_args(spec, call.json_args());
    adapt_to_ansible(&call.does, &mut args);
    hide_secrets(spec, &mut args);
    done.result
        .insert("invocation".to_owned(), json!({"module_args": args}));
}

/// What `register` keeps of a result.
pub(super) fn without_invocation(result: Value) -> Value {
    if let Value::Dict(entries) = &result {
        write(entries).shift_remove(&Key::from("invocation"));
    }
    result
}

/// Aliases stay beside the real names; what has no value is null.
fn module_args(spec: &ModuleSpec, given: Map<String, Json>) -> Map<String, Json> {
    let Ok(mut typed) = host::normalise(spec, &given) else {
        return given;
    };
    let mut args = given;
    for arg in spec.args.iter().filter(|arg| !arg.name.starts_with('_')) {
        // A mode stays the number or text that was written.
        if arg.kind != ArgKind::Mode || !args.contains_key(arg.name) {
            args.insert(
                arg.name.to_owned(),
                typed.remove(arg.name).unwrap_or_default(),
            );
        }
    }
    // The default of a list without elements is written as an empty text.
    for arg in spec.args.iter().filter(|arg| arg.default == Some("")) {
        if let Some(list) = args.get_mut(arg.name).filter(|list| **list == json!([""])) {
            *list = json!([]);
        }
    }
    for (name, _) in spec.left_out {
        args.entry(*name).or_insert(Json::Null);
    }
    args
}

/// Where the `argument_spec` of Ansible's module has other names or defaults than its documentation.
fn adapt_to_ansible(module: &str, args: &mut Map<String, Json>) {
    let value = |name: &str| args.get(name).cloned().unwrap_or_default();
    let defaults = match module {
        "command" | "shell" => {
            let line = args.shift_remove("cmd");
            json!({"_raw_params": line, "_uses_shell": module == "shell"})
        }
        "file" => json!({"_diff_peek": null, "_original_basename": null}),
        // Ansible hands a file that is right already to the module `file`.
        "copy" | "template" => json!({"path": value("dest")}),
        "find" if value("patterns") == json!([]) => {
            let all = if value("use_regex") == true {
                ".*"
            } else {
                "*"
            };
            args.shift_remove("patterns");
            json!({"patterns": [all]})
        }
        "apt" => json!({"package": value("name")}),
        "get_url" => json!({"unredirected_headers": []}),
        "uri" => json!({"headers": {}, "unredirected_headers": []}),
        "unarchive" => json!({"exclude": [], "include": [], "extra_opts": []}),
        "archive" => json!({"exclude_path": []}),
        "user" => json!({"ssh_key_bits": 0}),
        _ => return,
    };
    for (name, default) in defaults.as_object().into_iter().flatten() {
        if args.get(name).is_none_or(Json::is_null) {
            args.insert(name.clone(), default.clone());
        }
    }
}

/// The arguments that have `no_log` in Ansible's modules.
fn is_secret(module: &str, arg: &ArgSpec, value: &Json) -> bool {
    match arg.name {
        "update_password" => false,
        "api_key" | "proxy_headers" => true,
        "kubeconfig" => value.is_object(),
        "content" => module == "copy",
        name => ["password", "passphrase"]
            .iter()
            .any(|end| name.ends_with(end)),
    }
}

fn hide_secrets(spec: &ModuleSpec, args: &mut Map<String, Json>) {
    let mut secrets = Vec::new();
    let hides_opts = spec.name == "mount" && args.get("opts_no_log") == Some(&Json::Bool(true));
    for (name, value) in args.iter_mut().filter(|(_, value)| !value.is_null()) {
        let mut known = spec.args.iter();
        let arg = known.find(|arg| arg.name == name || arg.aliases.contains(&name.as_str()));
        if arg.is_some_and(|arg| hides_opts && arg.name == "opts" || is_secret(spec.name, arg, value))
            && let Json::String(text) = std::mem::replace(value, SECRET.into())
            // Ansible's `copy` never gives its content to the module, which would look for it in the other arguments.
            && !text.is_empty()
            && spec.name != "copy"
        {
            secrets.push(text);
        }
    }
    for secret in &secrets {
        args.values_mut().for_each(|value| hide_text(value, secret));
    }
}

fn hide_text(value: &mut Json, secret: &str) {
    match value {
        Json::String(text) if text == secret || text == SECRET => SECRET.clone_into(text),
        Json::String(text) => *text = text.replace(secret, PART_OF_SECRET),
        Json::Array(items) => items.iter_mut().for_each(|item| hide_text(item, secret)),
        Json::Object(entries) => entries
            .values_mut()
            .for_each(|entry| hide_text(entry, secret)),
        _ => {}
    }
}
