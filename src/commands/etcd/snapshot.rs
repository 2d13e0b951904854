//! `kopsrun etcd snapshot`: takes an etcd snapshot, and reads it back.

use crate::backup::BackupSet;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::encryption_args::{EncryptionArgs, KeyChoice};
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::journal::{EventSink, RunEnd};
use crate::step_engine::wording::count_of;
use crate::tools::backup::snapshot;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun etcd snapshot -i inventory.yml
  kopsrun etcd snapshot -i inventory.yml --backups-dir /srv/backups --plain
  kopsrun backup verify etcd-20261121-093000

The snapshot is taken over SSH from the most up-to-date healthy follower. The
nodes do not need etcdctl. It is listed only after its checksum, all pages and
all keys have been checked.

It is encrypted like every backup set. With --plain, or after `kopsrun backup
fetch`, the file has the same format as from `etcdctl snapshot save`.";

/// Save an etcd snapshot as a new backup set
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SnapshotArgs {
    #[command(flatten)]
    encryption: EncryptionArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &SnapshotArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let operation = &args.operation;
    let site = operation.site(context)?;
    let sources = context.sources(&operation.hosts)?;
    let key = args.encryption.choose_key(operation, context)?;
    let run = run_record::create(
        "etcd snapshot",
        &context.command_line,
        &sources,
        &operation.records,
        context,
    )?;

    block_on(context, async {
        let taken = async { snapshot::take(&site, &key.encryption(&run)?, &run).await };
        let taken = run_record::stop_at_signal(&site, &run, context, taken).await;
        let (end, exit_code, message, next) = match &taken {
            Ok(set) => (RunEnd::Done, 0, sentence(set, &key), Vec::new()),
            Err(why) => {
                let (end, exit_code) = run_record::classify_failure(why);
                (end, exit_code, why.message.clone(), why.hints.clone())
            }
        };
        run.emit_synced(context.hint_completer.build_end_event(
            end,
            exit_code,
            Some(message),
            &next,
        ))
        .map_err(run_record::unwritable)?;
        Ok(exit_code)
    })
}

/// Describes a new snapshot for the final message of the run.
fn sentence(set: &BackupSet, key: &KeyChoice) -> String {
    let Some(snapshot) = &set.manifest.snapshot else {
        return set.dir.display().to_string();
    };
    let summary = &snapshot.summary;
    format!(
        "{} at revision {}, {:.1} MiB, {}, intact, in {}",
        count_of(summary.keys, "key"),
        summary.revision,
        snapshot.size as f64 / 1_048_576.0,
        key.describe(),
        set.dir.display()
    )
}
