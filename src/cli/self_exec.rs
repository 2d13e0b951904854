//! Starts kopsrun again as a child process, so that a crash affects no other run and each run has
//! its own record.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::operation_args::OperationArgs;
use crate::server::SpawnKopsrun;
use std::sync::Arc;
use tokio::process::Command;

/// Returns a function that builds the child process for a command line. The child gets the
/// inventory and the settings of this process.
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
        let mut command = Command::new(&program);
        // The arguments after `--` belong to the command that `exec` runs.
        let end = words.iter().position(|word| word == "--");
        let (options, rest) = words.split_at(end.unwrap_or(words.len()));
        command
            .args(options)
            .args(shared.select(words))
            .args(rest)
            .env("KOPSRUN_RUNS", &runs)
            .env_remove("KOPSRUN_OUTPUT")
            .current_dir(&directory);
        command
    }))
}
