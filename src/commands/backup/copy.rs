//! `kopsrun backup copy`: copies backup sets to the stores, for example after a store has failed.

use super::{begin, describe_copies, set_not_found};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::facts::backup_catalog;
use crate::journal::{EventSink, RunEnd, RunEvent};
use crate::tools::backup::store_copies;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup copy cluster-20261121-093000 -i inventory.yml
  kopsrun backup copy cluster-20261121-093000 --store /mnt/nas/backups --store s3://backups/prod?region=eu-central-1

`kopsrun backup create` copies new backup sets automatically. Every copied file
is read back from the store and compared. An existing copy is compared too. A
damaged file is replaced by an intact one, in a store or on the controller.";

/// Copy backup sets to the stores
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CopyBackupArgs {
    #[arg(value_name = "SET", required = true)]
    sets: Vec<String>,
    /// Also copy sets that are not encrypted
    #[arg(long)]
    plain: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &CopyBackupArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let places = args.operation.places(context)?;
    if places.stores.is_empty() {
        return Err(CliFailure::new(ExitKind::Input, "no store is configured")
            .hint("use --store, or set the inventory variable kopsrun_stores"));
    }

    let sets = args.operation.resolve_sets(&args.sets, context)?;
    let record = begin(
        "backup copy",
        &context.command_line,
        &args.operation,
        context,
    )?;
    block_on(context, async {
        let mut lines = Vec::new();
        let mut failed = false;
        for name in &sets {
            let set = backup_catalog::find_set(&places, name, &record).await?;
            let set = set.ok_or_else(|| set_not_found(name))?;
            let copies =
                store_copies::copy(&places, &set, args.plain, &record, &context.cancel).await;
            let (line, is_everywhere) = describe_copies(&copies);
            failed |= !is_everywhere;
            lines.push(format!("{name}: {line}"));
        }

        let (end, exit_code) = if !failed {
            (RunEnd::Done, 0)
        } else {
            (RunEnd::Failed, ExitKind::Failed.code())
        };
        let finished = RunEvent::RunFinished {
            end,
            exit_code,
            message: Some(lines.join("; ")),
            next: Vec::new(),
            commands: None,
        };
        record
            .emit_synced(finished)
            .map_err(run_record::unwritable)?;
        Ok(exit_code)
    })
}
