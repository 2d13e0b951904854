//! Modules that kopsrun doesn't bring: their program goes to the host with its arguments.

use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use crate::transport::{BlobContent, BlobsByName};
use kopsrun_language::playbook::{ArgumentStyle, ExternalModule};
use kopsrun_language::source_location::Diagnostic;
use serde_json::{Map, Value as Json, json};
use std::sync::Arc;

/// The argument with which an action plugin lets a module pass over those that it doesn't know.
pub(super) const IGNORE_UNKNOWN: &str = "_ansible_ignore_unknown_opts";

/// Runs the module.
pub(super) async fn run(
    call: &ModuleCall<'_>,
    module: &Arc<ExternalModule>,
) -> Result<TaskResult, TaskProblem> {
    let (args, text) = request(call, module).await?;
    let blobs = BlobsByName::from([("content".to_owned(), BlobContent::Bytes(text.into()))]);
    call.module("_program", args, blobs).await
}

/// The arguments of the module `_program` without the text, and the text.
pub(crate) async fn request(
    call: &ModuleCall<'_>,
    module: &Arc<ExternalModule>,
) -> Result<(Map<String, Json>, Vec<u8>), TaskProblem> {
    let (text, at, style) = match module.style {
        ArgumentStyle::Packed => {
            let (text, at) = pack_module(call, module).await?;
            (text, at, "packed")
        }
        ArgumentStyle::Json => (read(call, module)?, 0, "json"),
        ArgumentStyle::Pairs => (read(call, module)?, 0, "pairs"),
        ArgumentStyle::ActionPlugin => {
            let message = format!("This action ({}) does not support async.", module.name);
            let hint = "kopsrun runs no action plugin in the background. Remove `async`.";
            return Err(call.fault(message).hint(hint).into());
        }
    };
    let name = module.path.file_name().unwrap_or_default();
    let mut args = Map::new();
    args.insert("style".to_owned(), style.into());
    args.insert("args".to_owned(), Json::Object(arguments(call, module)));
    args.insert("name".to_owned(), name.to_string_lossy().into());
    args.insert("at".to_owned(), at.into());
    let configured = call
        .attempt
        .batch
        .run
        .request
        .config_text("INTERPRETER_PYTHON");
    if let Some(python) = call.setting("ansible_python_interpreter")?.or(configured)
        && !python.starts_with("auto")
    {
        args.insert("interpreter".to_owned(), python.into());
    }
    Ok((args, text))
}

/// The task's arguments, and what Ansible tells every module.
fn arguments(call: &ModuleCall<'_>, module: &ExternalModule) -> Map<String, Json> {
    let mut args = call.json_args();
    let request = &call.attempt.batch.run.request;
    let own = json!({
        "_ansible_check_mode": call.check,
        "_ansible_diff": call.diff,
        "_ansible_no_log": false,
        "_ansible_debug": false,
        "_ansible_verbosity": request.verbosity,
        "_ansible_version": request.semantics.version(),
        "_ansible_module_name": module.name,
        "_ansible_syslog_facility": "LOG_USER",
        "_ansible_selinux_special_fs": ["fuse", "nfs", "vboxsf", "ramfs", "9p", "vfat"],
        "_ansible_string_conversion_action": "warn",
        "_ansible_socket": null,
        "_ansible_shell_executable": "/bin/sh",
        "_ansible_keep_remote_files": false,
        "_ansible_tmpdir": null,
        "_ansible_remote_tmp": "~/.ansible/tmp",
        IGNORE_UNKNOWN: args.contains_key(IGNORE_UNKNOWN),
        "_ansible_target_log_info": null,
    });
    if let Json::Object(own) = own {
        args.extend(own);
    }
    args
}

async fn pack_module(
    call: &ModuleCall<'_>,
    module: &Arc<ExternalModule>,
) -> Result<(Vec<u8>, usize), TaskProblem> {
    let Some(ansible) = call.attempt.batch.run.request.ansible.clone() else {
        return Err(fault(
            call,
            module,
            "ansible-core is needed to package it, but was not found",
        )
        .into());
    };
    let wanted = Arc::clone(module);
    let packed = tokio::task::spawn_blocking(move || {
        ansible.pack(&wanted.name, &wanted.path, &wanted.module_utils)
    });
    match packed.await {
        Ok(Ok(packed)) => Ok((packed.text.clone(), packed.at)),
        Ok(Err(why)) => {
            Err(fault(call, module, &format!("Ansible can't package it: {why}")).into())
        }
        Err(ended) => Err(fault(call, module, &format!("packaging was aborted: {ended}")).into()),
    }
}

fn read(call: &ModuleCall<'_>, module: &ExternalModule) -> Result<Vec<u8>, Diagnostic> {
    std::fs::read(&module.path)
        .map_err(|error| fault(call, module, &format!("it can't be read: {error}")))
}

fn fault(call: &ModuleCall<'_>, module: &ExternalModule, why: &str) -> Diagnostic {
    call.fault(format!("the module `{}` can't be run: {why}", module.name))
        .hint(format!("It was found at {}.", module.path.display()))
}
