//! `raw`: a command line without an agent, for hosts on which nothing else runs yet.

use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use crate::transport::BlobsByName;
use host::words::quote;

pub(super) async fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let line = call.free.clone().unwrap_or_default();
    if line.trim().is_empty() {
        return Err(call.fault("raw: no command is given").into());
    }
    if call.check {
        return Ok(TaskResult::skipped("check mode")
            .with("msg", "remote module (raw) does not support check mode"));
    }
    let task = call.task("raw", serde_json::Map::new())?;
    if task.escalate.is_some() {
        return as_another(call, line).await;
    }
    let mut command = String::new();
    for (name, value) in &task.environment {
        command.push_str(&format!("{name}={} ", quote(value)));
    }
    match call.text("executable") {
        Some(shell) => command.push_str(&format!("{shell} -c {}", quote(&line))),
        None => command.push_str(&line),
    }
    let at = call.host_target()?;
    let run = &call.attempt.batch.run;
    let output = run.connect.exec(&at, command, None).await?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    let mut done = TaskResult::changed(true)
        .with("rc", output.rc)
        .with("stdout_lines", lines(&stdout))
        .with("stderr_lines", lines(&stderr))
        .with("stdout", stdout)
        .with("stderr", stderr);
    if output.rc != 0 {
        done = done
            .with("failed", true)
            .with("msg", "non-zero return code");
    }
    Ok(done)
}

/// Another user's rights come with the agent's child; a raw command that needs them goes through it.
async fn as_another(call: &ModuleCall<'_>, line: String) -> Result<TaskResult, TaskProblem> {
    let mut args = call.json_args();
    args.insert("_raw_params".to_owned(), line.into());
    let mut done = call.module("shell", args, BlobsByName::new()).await?;
    for name in ["cmd", "start", "end", "delta"] {
        done.result.shift_remove(name);
    }
    Ok(done)
}
