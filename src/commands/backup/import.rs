//! `kopsrun backup import`: turns a snapshot from `etcdctl` or kubespray into a backup set.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::encryption_args::EncryptionArgs;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::stderr_progress::StderrProgress;
use crate::journal::EventSink;
use crate::step_engine::hint::suggest_command;
use crate::tools::backup::{snapshot, store_copies};
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup import /var/backups/etcd-2026-11-21/snapshot.db -i inventory.yml

The file is copied and checked. The age of the backup set is taken from the
Kubernetes leases in the snapshot, or else from the file. The set has no
certificates. It is encrypted unless you give --plain, and is copied to the
stores.";

/// Import a file from `etcdctl snapshot save` as a backup set
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ImportSnapshotArgs {
    /// Snapshot file on the controller
    file: PathBuf,
    #[command(flatten)]
    encryption: EncryptionArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &ImportSnapshotArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let key = args.encryption.choose_key(&site, context)?;
    let seal = key.encryption(&StderrProgress)?;
    let set = block_on(context, async {
        let set = snapshot::import(&site, context.path(&args.file), seal).await?;
        let is_plain = set.manifest.encryption().is_none();
        let places = site.places();
        let copies = store_copies::copy(&places, &set, is_plain, &StderrProgress, &context.cancel);
        for why in copies.await.into_iter().filter_map(|(_, copy)| copy.err()) {
            let text = format!(
                "the set was NOT COPIED, and the next backup tries again: {}",
                why.message
            );
            StderrProgress.warn(None, text);
        }
        Ok(set)
    })?;

    let name = &set.manifest.set;
    match context.format {
        OutputFormat::Json => context.print_json(&serde_json::json!(set.manifest))?,
        OutputFormat::Text => {
            let drill = suggest_command("verify it", "kopsrun backup drill").value(name);
            let drill = context.hint_completer.complete_hint(&drill);
            context.print(&format!("imported as {name}\n{drill}\n"))?;
        }
    }
    Ok(0)
}
