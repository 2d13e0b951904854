//! `kopsrun runs prune`: removes old run records.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::run_record;
use crate::cli::shared_args::{OutputFormat, RecordArgs};
use crate::journal;
use clap::Args;
use jiff::{SignedDuration, Timestamp};

/// Remove old run records
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun runs prune --keep-days 30")]
pub(super) struct PruneRunsArgs {
    /// Keep the records of the last N days
    #[arg(long, value_name = "N", default_value_t = 90)]
    keep_days: u32,
    /// Show what would be removed without removing it
    #[arg(long, short = 'C', visible_alias = "check")]
    dry_run: bool,
    #[command(flatten)]
    records: RecordArgs,
}

pub(super) fn run(args: &PruneRunsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let root = run_record::root(&args.records, context);
    let old = Timestamp::now() - SignedDuration::from_hours(24 * i64::from(args.keep_days));
    let runs = journal::list_old(&root, old)?;
    if !args.dry_run {
        for run in &runs {
            journal::remove(&root, &run.meta.id)?;
        }
    }

    if context.format == OutputFormat::Json {
        context.print_json(&runs.iter().map(|run| run.meta.id.clone()).collect())?;
        return Ok(0);
    }
    let removed = if args.dry_run {
        "would remove"
    } else {
        "removed"
    };
    context.print(&format!("{removed} {} run records\n", runs.len()))?;
    Ok(0)
}
