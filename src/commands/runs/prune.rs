//! `kopsrun runs prune`: removes old run records.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::run_record;
use crate::cli::shared_args::{OutputFormat, RecordArgs};
use crate::cli::values::parse_time;
use crate::journal;
use clap::Args;
use jiff::Timestamp;

/// Remove old run records
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun runs prune --keep-within 30d")]
pub(super) struct PruneRunsArgs {
    /// Keep the records that are younger than this
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_time)]
    keep_within: std::time::Duration,
    /// Show what would be removed without removing it
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    records: RecordArgs,
}

pub(super) fn run(args: &PruneRunsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let root = run_record::root(&args.records, context);
    let old = Timestamp::now() - args.keep_within;
    let runs = journal::list_old(&root, old)?;
    if !args.plan {
        for run in &runs {
            journal::remove(&root, &run.meta.id)?;
        }
    }

    if context.format == OutputFormat::Json {
        context.print_json(&runs.iter().map(|run| run.meta.id.clone()).collect())?;
        return Ok(0);
    }
    let removed = if args.plan { "would remove" } else { "removed" };
    context.print(&format!("{removed} {} run records\n", runs.len()))?;
    Ok(0)
}
