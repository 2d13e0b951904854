//! kopsrun once more, as a process of its own: one that crashes harms nobody, and each has its record.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::operation_args::OperationArgs;
use crate::server::SpawnKopsrun;
use std::sync::Arc;
use tokio::process::Command;

/// From words of a command line to the process that carries them out, with the inventory and the settings of this one.
pub(crate) fn commands(
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<Arc<SpawnKopsrun>, CliFailure> {
    let program = std::env::current_exe().map_err(|error| {
        CliFailure::new(
            ExitKind::Broken,
            format!("kopsrun can't find its own executable: {error}"),
        )
    })?;
    let shared = operation.for_child(context)?;
    let directory = context.directory.clone();
    let runs = super::run_record::root(&operation.records, context);
    Ok(Arc::new(move |words: &[String]| {
        let shared = match words.first().map(String::as_str) {
            Some("play" | "exec" | "facts") => &shared.for_plays,
            _ => &shared.for_operations,
        };
        let mut command = Command::new(&program);
        // What follows `--` belongs to the command that `exec` runs.
        let end = words.iter().position(|word| word == "--");
        let (options, rest) = words.split_at(end.unwrap_or(words.len()));
        command
            .args(options)
            .args(shared)
            .args(rest)
            .env("KOPSRUN_RUNS", &runs)
            .env_remove("KOPSRUN_OUTPUT")
            .current_dir(&directory);
        command
    }))
}
