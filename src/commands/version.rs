//! `kopsrun version`: prints the version like `--version`, or as JSON for programs.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::shared_args::OutputFormat;
use clap::Args;
use std::env::consts::{ARCH, OS};

/// Print the version of kopsrun
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun version\n  kopsrun version -o json")]
pub(crate) struct VersionArgs {}

pub(super) fn run(context: &CommandContext) -> Result<u8, CliFailure> {
    let version = env!("CARGO_PKG_VERSION");
    match context.format {
        OutputFormat::Text => context.print(&format!("kopsrun {version}\n"))?,
        OutputFormat::Json => {
            context
                .print_json(&serde_json::json!({ "version": version, "os": OS, "arch": ARCH }))?;
        }
    }
    Ok(0)
}
