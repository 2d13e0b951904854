//! `kopsrun backup drill`: proves that a set can be restored.

use super::{begin, set_not_found};
use crate::backup::DrillVerification;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::stderr_progress::StderrProgress;
use crate::journal::{EventSink, RunEnd, RunEvent};
use crate::operations::backup::backup_locations;
use crate::operations::backup::drill::{self, DrillPrograms};
use crate::operations::wording::count_of;
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup drill -i inventory.yml
  kopsrun backup drill -i inventory.yml cluster-20261121-093000 --programs /opt/etcd-v3.5.16

A temporary etcd is started on the controller from the backup set. Only you can
open its sockets. It must answer a linearizable read and have the revision, key
count and hash recorded in the set.

The set is then VERIFIED: `backup list` shows that, `backup prune` keeps the
newest verified sets, and `restore etcd` accepts them. A failed drill removes
an earlier verification and has exit code 2.";

/// Verify a backup set by restoring it into a temporary etcd
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DrillArgs {
    /// Backup set [default: this cluster's newest set with a snapshot]
    set: Option<String>,
    /// Directory with etcd and etcdutl (before 3.5: etcdctl)
    ///
    /// By default the binaries come from PATH, or else from a node.
    #[arg(long, value_name = "DIR", env = "KOPSRUN_ETCD_PROGRAMS")]
    programs: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &DrillArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let set = block_on(context, async {
        let found = match &args.set {
            Some(name) => backup_locations::find_set(&site.places(), name, &StderrProgress).await?,
            None => drill::newest(&site, &StderrProgress).await?,
        };
        Ok(found)
    })?;
    let set = set.ok_or_else(|| match &args.set {
        Some(name) => set_not_found(name),
        None => CliFailure::new(
            ExitKind::Input,
            "this cluster has no backup set with an etcd snapshot",
        )
        .hint("create one: kopsrun backup create"),
    })?;
    let wanted = DrillPrograms {
        release: None,
        configured: args.programs.as_deref().map(|dir| context.path(dir)),
        path: context
            .variable("PATH")
            .map_or_else(Vec::new, |path| std::env::split_paths(path).collect()),
    };
    let record = begin("backup drill", &args.operation, context)?;
    block_on(context, async {
        let name = &set.manifest.set;
        let proven = drill::drill(&site, &set, &wanted, &record).await;
        let (end, exit_code, message, next) = match &proven {
            Ok(mark) => (RunEnd::Done, 0, sentence(name, mark), Vec::new()),
            Err(why) => (
                RunEnd::Failed,
                ExitKind::Failed.code(),
                format!("{name} is NOT verified: {}", why.message),
                why.hints.clone(),
            ),
        };
        record
            .emit_synced(RunEvent::RunFinished {
                end,
                exit_code,
                message: Some(message),
                next,
            })
            .map_err(run_record::unwritable)?;
        Ok(exit_code)
    })
}

fn sentence(name: &str, mark: &DrillVerification) -> String {
    let hash = match mark.hash_compared {
        true => "hash matches",
        false => "no hash recorded",
    };
    format!(
        "VERIFIED {name}: etcd {} served {} at revision {}, {hash}, ready after {:.1} s",
        mark.etcd_version,
        count_of(mark.keys, "key"),
        mark.revision,
        mark.seconds
    )
}
