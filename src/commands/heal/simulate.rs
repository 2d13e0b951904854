//! `kopsrun heal --history`: what settings would have done in the past.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::shared_args::OutputFormat;
use crate::healing::replay;
use crate::healing::settings::HealSettings;
use crate::output::table::TextTable;
use std::fs;
use std::path::Path;

pub(super) fn run(
    settings: HealSettings,
    history: &Path,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let path = context.path(history);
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
