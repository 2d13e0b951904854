//! `kopsrun runs report`: writes a run as one file, for tickets and archives.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::run_record;
use crate::cli::shared_args::RecordArgs;
use crate::journal;
use crate::server::{WrittenReport, report};
use clap::Args;
use host::files::{self, FileAttributes};
use std::path::PathBuf;

/// Write a report of a run: plan, tasks and result
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun runs report last --output-file upgrade.html")]
pub(super) struct ReportArgs {
    /// Run id, the last characters of it, or `last`
    #[arg(value_name = "RUN")]
    id: String,
    /// Write to this file: HTML, or Markdown if the name ends in .md
    ///
    /// Without this option, Markdown is printed to standard output.
    #[arg(long, value_name = "FILE")]
    output_file: Option<PathBuf>,
    #[command(flatten)]
    records: RecordArgs,
}

pub(super) fn run(args: &ReportArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let root = run_record::root(&args.records, context);
    let id = journal::find(&root, &args.id)?;
    let (_, records) = journal::open(&root, &id)?;
    let summary = journal::summary(&root, &id).ok_or_else(|| {
        CliFailure::new(
            ExitKind::Broken,
            format!("the record of {id} can't be read"),
        )
    })?;

    let form = match &args.output_file {
        Some(file) if file.extension().is_none_or(|end| end != "md") => WrittenReport::Html,
        _ => WrittenReport::Markdown,
    };
    let text = report(&summary, &records, form)
        .map_err(|error| CliFailure::new(ExitKind::Broken, format!("{error:#}")))?;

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
