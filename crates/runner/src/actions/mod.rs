//! What the controller does of a task, one file each; everything else goes straight to the host's agent.

mod action_plugin;
mod argument_spec;
mod assemble;
mod assert;
mod copy;
mod debug;
pub(super) mod external_module;
mod fetch;
mod gather_facts;
mod groups;
mod include_vars;
mod k8s;
mod package;
mod pause;
mod raw;
mod reboot;
mod script;
mod set_fact;
mod set_stats;
mod synchronize;
mod template;
mod unarchive;
mod uri;
mod validate;
mod wait_for_connection;

use super::module_call::ModuleCall;
use super::program_actions::ActionCall;
use super::task_result::{TaskProblem, TaskResult};
use super::transport::BlobsByName;
use kopsrun_language::playbook::{ArgumentStyle, wrong_arguments};
use kopsrun_language::value::Value;

/// Actions that happen once for all hosts, as with `run_once`.
pub(super) fn once_for_all(module: &str) -> bool {
    matches!(module, "add_host" | "pause")
}

/// Modules that are asked once a call and tell no facts. `copy` keeps its turn while it sends a tree.
pub(super) fn may_queue(module: &str) -> bool {
    matches!(
        module,
        "blockinfile"
            | "command"
            | "copy"
            | "cron"
            | "file"
            | "find"
            | "group"
            | "ini_file"
            | "lineinfile"
            | "modprobe"
            | "mount"
            | "pam_limits"
            | "replace"
            | "service"
            | "shell"
            | "slurp"
            | "stat"
            | "sysctl"
            | "systemd"
            | "template"
            | "user"
    )
}

/// Ansible's actions of these names return a file that is missing, or a template that is wrong, as their result.
const RETURN_FAULTS: &[&str] = &["assemble", "copy", "script", "template", "unarchive", "uri"];

/// Does what the task says.
pub(super) async fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    match dispatch(call).await {
        // `failed_when` and `until` judge a result. A refusal of kopsrun has no words of Ansible, and stays a failure.
        Err(TaskProblem::Failed(fault))
            if fault.words.is_some() && RETURN_FAULTS.contains(&&*call.does) =>
        {
            Ok(TaskResult::from_problem(TaskProblem::Failed(fault)))
        }
        other => other,
    }
}

async fn dispatch(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let task = &call.attempt.task;
    if task.args.doubtful
        && let Some(error) = wrong_arguments(&call.does, &call.json_args())
    {
        return Ok(call.argument_failure(error));
    }
    if let Some(module) = &call.attempt.task.args.foreign {
        return match module.style {
            ArgumentStyle::ActionPlugin => Box::pin(action_plugin::run(call, module)).await,
            _ => external_module::run(call, module).await,
        };
    }
    if let Some(actions) = &call.attempt.batch.run.request.actions
        && let Some(action) = actions.run(&call.does, ActionCall(call))
    {
        return Ok(action.await?);
    }
    match &*call.does {
        "add_host" => groups::add_host(call),
        "ansible.utils.validate" => validate::run(call),
        "assert" => assert::run(call),
        "copy" => copy::run(call).await,
        "debug" => debug::run(call),
        "fail" => {
            let said = call.args.get("msg").map(Value::to_json);
            let done = TaskResult::failed("Failed as requested from task");
            Ok(match said {
                None | Some(serde_json::Value::Null) => done,
                Some(said) => done.with("msg", said),
            })
        }
        "fetch" => fetch::run(call).await,
        "gather_facts" => gather_facts::run(call).await,
        // The task that a play begins with.
        "setup" if &*task.action == "gather_facts" => gather_facts::run(call).await,
        "group_by" => groups::group_by(call),
        "include_role" | "include_tasks" => super::include::resolve_include(call),
        "include_vars" => include_vars::run(call),
        "k8s" => k8s::run(call).await,
        "package" => package::run(call).await,
        "pause" => pause::run(call).await,
        "assemble" => assemble::run(call).await,
        "async_status" => super::background::status(call).await,
        "raw" => raw::run(call).await,
        "reboot" => reboot::run(call).await,
        "script" => script::run(call).await,
        "set_fact" => set_fact::run(call),
        "set_stats" => set_stats::run(call),
        "synchronize" => synchronize::run(call).await,
        "template" => template::run(call).await,
        "unarchive" => unarchive::run(call).await,
        "uri" => uri::run(call).await,
        "validate_argument_spec" => argument_spec::run(call),
        "wait_for_connection" => wait_for_connection::run(call).await,
        module => {
            call.module(module, call.json_args(), BlobsByName::new())
                .await
        }
    }
}
