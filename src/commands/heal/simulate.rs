//! `kopsrun heal simulate`: what settings would have done in the past.

use super::daemon::read;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::shared_args::OutputFormat;
use crate::healing::replay;
use crate::output::table::TextTable;
use clap::Args;
use std::fs;
use std::path::PathBuf;

/// Replay an audit log to show what these settings would do
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  kopsrun heal simulate -c new.yml --history /var/log/kopsrun/heal.jsonl\n\nThe history is the audit log of a healing daemon (`audit` in its settings). A daemon in plan mode also writes one."
)]
pub(super) struct SimulateArgs {
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// Audit log of a healing daemon
    #[arg(long, value_name = "FILE")]
    history: PathBuf,
}

pub(super) fn run(args: &SimulateArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let settings = read(&args.config, context)?;
    let path = context.path(&args.history);
    let wrong = |why: String| CliFailure::new(ExitKind::Input, format!("{}{why}", path.display()));
    let text = fs::read_to_string(&path).map_err(|error| wrong(format!(": {error}")))?;
    let changes = replay::read(&text).map_err(|(line, why)| wrong(format!(":{line}: {why}")))?;
    if changes.is_empty() {
        return Err(wrong(": the file contains no node observations".to_owned()));
    }
    let simulated_actions = block_on(context, async {
        Ok(replay::replay(settings, &changes).await)
    })?;
    if context.format == OutputFormat::Json {
        context.print_json(&serde_json::json!(simulated_actions))?;
        return Ok(0);
    }
    let mut table = TextTable::new(["TIME (UTC)", "NODE", "ACTION"]);
    for simulated_action in &simulated_actions {
        let at = simulated_action.at.strftime("%F %T").to_string();
        table.row([
            at,
            simulated_action.node.clone(),
            simulated_action.what.clone(),
        ]);
    }
    context.print(&if simulated_actions.is_empty() {
        "Nothing would have been done.\n".to_owned()
    } else {
        table.text()
    })?;
    Ok(0)
}
