//! `kopsrun agent --stdio`: serves tasks for `connection: local`. Hidden: only kopsrun itself calls it.

use crate::cli::failure::{CliFailure, ExitKind};
use clap::Args;
use std::io;

#[derive(Debug, Args)]
pub(crate) struct AgentArgs {
    /// Communicate over standard input and output
    #[arg(long, required = true)]
    stdio: bool,
}

pub(super) fn run(_: &AgentArgs) -> Result<u8, CliFailure> {
    host::serve(io::stdin(), io::stdout())
        .map(|()| 0)
        .map_err(|error| {
            CliFailure::new(
                ExitKind::Broken,
                format!("the agent's connection broke: {error}"),
            )
        })
}
