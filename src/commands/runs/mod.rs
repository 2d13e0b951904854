//! `kopsrun runs`: lists and shows past runs, with their times, users and results.

mod diff;
mod dismiss;
mod history;
mod prune;
#[cfg(feature = "daemons")]
mod report;

pub(super) use history::list_unfinished_elsewhere;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::live_output;
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::shared_args::OutputFormat;
use crate::cli::values::parse_time;
use crate::journal::{self, EventRecord, RunEnd, RunState};
use crate::output::color::LineTone;
use crate::output::operation::{OperationRenderer, OperationStyle};
use crate::output::report::{ReportText, format_age};
use crate::output::table::TextTable;
use crate::output::text::TextRenderer;
use clap::{Args, Subcommand};
use history::RunListing;
use jiff::Timestamp;
use std::io;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  kopsrun runs                 # list this controller's runs, the newest last
  kopsrun runs -v              # also show who started each run
  kopsrun runs --since 30d -i inventory.yml  # who changed what, on any controller
  kopsrun runs show last       # show the output of the last run
  kopsrun runs show 4f2a -v    # include the results of all tasks
  kopsrun runs report last --output-file upgrade.html
  kopsrun runs diff 4f2a last  # show the results that differ
  kopsrun runs prune --keep-within 30d";

/// List, show and compare past runs
///
/// With -i, only the runs on that cluster are listed, and also the changes that other controllers have recorded in its stores.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct RunsArgs {
    /// List only the runs that changed something within this time, on any controller
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<Duration>,
    #[command(flatten)]
    operation: OperationArgs,
    #[command(subcommand)]
    verb: Option<RunsCommand>,
}

#[derive(Debug, Subcommand)]
enum RunsCommand {
    /// Show the recorded output of a run
    #[command(after_help = "Examples:\n  kopsrun runs show last\n  kopsrun runs show 4f2a -v")]
    Show {
        /// Run id, the last characters of it, or `last`
        #[arg(value_name = "RUN")]
        id: String,
        #[command(flatten)]
        operation: OperationArgs,
    },
    #[cfg(feature = "daemons")]
    Report(report::ReportArgs),
    Diff(diff::DiffRunsArgs),
    Dismiss(dismiss::DismissRunArgs),
    Prune(prune::PruneRunsArgs),
}

pub(super) fn run(args: &RunsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        None => list(args, context),
        Some(RunsCommand::Show { id, operation }) => show(id, operation, context),
        #[cfg(feature = "daemons")]
        Some(RunsCommand::Report(args)) => report::run(args, context),
        Some(RunsCommand::Diff(args)) => diff::run(args, context),
        Some(RunsCommand::Dismiss(args)) => dismiss::run(args, context),
        Some(RunsCommand::Prune(args)) => prune::run(args, context),
    }
}

fn list(args: &RunsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let listing = RunListing::read(&args.operation, args.since, context)?;
    let runs = &listing.runs;
    if context.format == OutputFormat::Json {
        let rows: Vec<_> = runs
            .iter()
            .map(|run| {
                let entry = listing.find_entry(run);
                serde_json::json!({
                    "id": run.meta.id, "command": run.meta.command, "arguments": run.meta.arguments,
                    "user": run.meta.user, "host": run.meta.host, "started": run.meta.started, "last": run.last,
                    "state": listing.describe_state(run), "plan": entry.map(|entry| &entry.plan),
                    "trusted": entry.is_none_or(|entry| !entry.is_untrusted),
                })
            })
            .collect();
        context.print_json(&rows.into())?;
        return listing.fail_if_incomplete();
    }

    // The start time needs no column, because the id contains it.
    let mut table = TextTable::new(["RUN", "AGE", "TOOK", "BY", "STATE", "COMMAND"]);
    for run in runs {
        let took = listing
            .find_work_end(run)
            .duration_since(run.meta.started)
            .as_secs_f64();
        table.row([
            run.meta.id.clone(),
            format_age(run.meta.started, Timestamp::now()),
            format!("{took:.1} s"),
            format!("{}@{}", run.meta.user, run.meta.host),
            listing.describe_state(run),
            run.meta.line(),
        ]);
        table.set_tone("STATE", state_tone(run.state));
    }
    if context.verbosity == 0 && !listing.is_shared {
        table.remove_column("BY");
    }

    let mut report = ReportText::default();
    if !runs.is_empty() {
        report.table(&table);
    } else if !listing.history.failures.is_empty() {
        return listing.fail_if_incomplete();
    } else if args.since.is_some() {
        report.line(LineTone::Plain, "no changes in that time");
    } else {
        report.line(LineTone::Plain, "no runs yet");
    }
    if let Some(gap) = &listing.gap {
        report.line(LineTone::ATTENTION, gap);
    }
    context.print_report(&report)?;
    listing.fail_if_incomplete()
}

fn state_tone(state: RunState) -> LineTone {
    match state {
        RunState::Ended(RunEnd::Done) => LineTone::Good,
        RunState::Killed | RunState::Ended(RunEnd::Stuck | RunEnd::Failed) => LineTone::Bad,
        RunState::Ended(RunEnd::Refused) => LineTone::Plain,
        _ => LineTone::ATTENTION,
    }
}

fn show(id: &str, operation: &OperationArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let id = &history::resolve_last(id, operation, context)?;
    let root = run_record::root(&operation.records, context);
    // A corrupt record is refused before any of it is shown.
    let meta = match journal::visit_events(&root, id, drop) {
        Ok(meta) => meta,
        Err(why) => {
            let (_, entry) = history::find_remote_run(id, why, operation, context)?;
            return history::show_entry(&entry, context);
        }
    };
    if context.format == OutputFormat::Json {
        let print = |event: &EventRecord| {
            let line = serde_json::to_string(event).map_err(CliFailure::internal)?;
            context.print(&format!("{}{line}\n", context.line_begin()))
        };
        let mut printed = Ok(());
        journal::visit_events(&root, &meta.id, |event| {
            if printed.is_ok() {
                printed = print(&event);
            }
        })?;
        return printed.map(|()| 0);
    }

    context.print(&format!(
        "{}\nby {}@{} at {}\n",
        meta.line(),
        meta.user,
        meta.host,
        meta.started.strftime("%Y-%m-%d %H:%M:%S UTC"),
    ))?;

    if !meta.is_repeated() {
        let style = OperationStyle {
            needs_plan: true,
            ..live_output::style(context)
        };
        let mut renderer =
            OperationRenderer::new(io::stdout(), style, Some(&meta.id), &meta.command);
        journal::visit_events(&root, &meta.id, |event| renderer.draw(&event))?;
        return Ok(0);
    }

    let mut renderer = TextRenderer::new(
        io::stdout().lock(),
        Box::new(io::stderr()),
        context.style(false)?,
    );
    let mut is_open = true;
    journal::visit_events(&root, &meta.id, |event| {
        is_open = is_open && renderer.draw(&event).is_ok();
    })?;
    Ok(0)
}
