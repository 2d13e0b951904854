//! `kopsrun runs report`: writes a run or a month as one file, for tickets and archives.

use super::history::{self, RunListing};
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::journal;
use crate::server::{MonthOfRuns, WrittenReport, report, report_month};
use crate::step_engine::hint::suggest_command;
use crate::step_engine::shared_history::HistoryPart;
use clap::Args;
use host::files::{self, FileAttributes};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun runs report last --output-file upgrade.html
  kopsrun runs report 2027-01 -i inventory.yml --output-file january.html";

/// Write a report of a run, or of a month
///
/// A run's report has its plan, tasks and result. A month's has the changes, backups and drills of all controllers.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReportArgs {
    /// Run id, the last characters of it, `last`, or a month such as 2027-01
    #[arg(value_name = "RUN|MONTH")]
    id: String,
    /// Write to this file: HTML, or Markdown if the name ends in .md
    ///
    /// Without this option, Markdown is printed to standard output.
    #[arg(long, value_name = "FILE")]
    output_file: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

fn report_run(
    args: &ReportArgs,
    form: WrittenReport,
    context: &CommandContext,
) -> Result<(String, String), CliFailure> {
    let root = run_record::root(&args.operation.records, context);
    let id = history::resolve_last(&args.id, &args.operation, context)?;
    let id = match journal::find(&root, &id) {
        Ok(id) => id,
        Err(why) => {
            let (_, entry) = history::find_remote_run(&id, why, &args.operation, context)?;
            let why = format!("the record of the run {id} is on {}", entry.meta.host);
            let hint = suggest_command("show its plan and its end", "kopsrun runs show");
            return Err(CliFailure::new(ExitKind::Input, why).hint(hint.value(&id)));
        }
    };
    let (_, records) = journal::open(&root, &id)?;
    let summary = journal::summary(&root, &id).ok_or_else(|| {
        CliFailure::new(
            ExitKind::Broken,
            format!("the record of {id} can't be read"),
        )
    })?;
    let text = report(&summary, &records, form).map_err(describe_failure)?;
    Ok((id, text))
}

/// Fails if a store can't be read, because an auditor must get no report with gaps.
fn report_whole_month(
    args: &ReportArgs,
    first: Date,
    form: WrittenReport,
    context: &CommandContext,
) -> Result<String, CliFailure> {
    let midnight = |day: Date| day.to_zoned(TimeZone::UTC).map(|time| time.timestamp());
    let period =
        || Ok::<_, jiff::Error>(midnight(first)?..midnight(first.last_of_month().tomorrow()?)?);
    let period = period().map_err(|why| CliFailure::new(ExitKind::Usage, why.to_string()))?;
    let parts = [HistoryPart::Changes, HistoryPart::Backups];

    let listing = RunListing::read_history(&args.operation, &parts, &period, context)?;
    listing.fail_if_incomplete()?;

    let entries = listing.history.entries.iter();
    let entries = entries.filter(|entry| period.contains(&entry.meta.started));
    let runs = entries.map(|entry| (entry, listing.describe_state(&entry.to_summary())));
    let month = MonthOfRuns {
        month: &args.id,
        servers: listing.servers.clone(),
        gap: listing.gap.as_deref(),
        runs: runs.collect(),
    };
    report_month(&month, form).map_err(describe_failure)
}

fn describe_failure(error: impl std::fmt::Display) -> CliFailure {
    CliFailure::new(ExitKind::Broken, format!("{error:#}"))
}

pub(super) fn run(args: &ReportArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let form = match &args.output_file {
        Some(file) if file.extension().is_none_or(|end| end != "md") => WrittenReport::Html,
        _ => WrittenReport::Markdown,
    };
    let (id, text) = match Date::strptime("%Y-%m-%d", format!("{}-1", args.id)) {
        Ok(first) if args.id.find('-') == Some("2027".len()) => {
            let text = report_whole_month(args, first, form, context)?;
            (args.id.clone(), text)
        }
        _ => report_run(args, form, context)?,
    };

    let Some(file) = &args.output_file else {
        context.print(&text)?;
        return Ok(0);
    };

    let file = context.path(file);
    crate::cli::output_file::keep_other_content(&file, text.as_bytes(), context)?;
    // The output of tasks must not be readable by other users of the controller.
    let private = FileAttributes {
        mode: Some(0o600),
        ..FileAttributes::default()
    };
    files::write(&file, text.as_bytes(), private).map_err(|error| {
        CliFailure::new(ExitKind::Input, format!("{}: {error}", file.display()))
    })?;
    context.print(&format!("wrote the report of {id} to {}\n", file.display()))?;
    Ok(0)
}
