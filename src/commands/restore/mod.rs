//! `kopsrun restore`: restores objects, etcd or certificates from a backup set.

mod etcd;
mod objects;

use crate::backup::RestoreOptions;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::skip_check::{SafetyCheck, SkippedChecks, offer_checks};
use crate::cli::slow_hosts;
use crate::cli::stderr_progress::StderrProgress;
use crate::journal::{LockHolder, RunEnd};
use crate::step_engine::wording::count_of;
use crate::tools::backup::backup_locations;
use crate::tools::backup_certs::{self, RestoreCertsOptions, RestoreFailure};
use clap::{Args, Subcommand};

/// Restore objects, etcd or certificates from a backup
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(subcommand)]
    verb: RestoreCommand,
}

#[derive(Debug, Subcommand)]
enum RestoreCommand {
    Objects(objects::RestoreObjectsArgs),
    Certs(RestoreCertsArgs),
    Etcd(etcd::RestoreEtcdArgs),
}

const EXAMPLES: &str = "\
Examples:
  kopsrun restore certs node3 -i inventory.yml --plan
  kopsrun restore certs node3 -i inventory.yml --set certs-20261120-224000 --only /etc/ssl/etcd/ssl";

/// Restore a node's certificates with their mode and owner
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("skip_check", offer_checks(&[SafetyCheck::Ca])))]
struct RestoreCertsArgs {
    /// Inventory name of the node
    node: String,
    /// Backup set [default: the newest set that has the node]
    #[arg(long, value_name = "SET")]
    set: Option<String>,
    /// Restore only the files at or below this path (can be repeated)
    #[arg(long, value_name = "WHAT")]
    only: Vec<String>,
    /// Show what would change without changing anything
    #[arg(long)]
    plan: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    skipped: SkippedChecks,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RestoreArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        RestoreCommand::Objects(args) => objects::run(args, context),
        RestoreCommand::Certs(args) => certs(args, context),
        RestoreCommand::Etcd(args) => etcd::run(args, context),
    }
}

fn certs(args: &RestoreCertsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    if !site.inventory.has_host(&args.node) {
        return Err(CliFailure::unknown_host(&args.node, &site.inventory));
    }

    // Without a name, the newest set that has the node is used.
    let set = args.set.as_deref().filter(|name| *name != "latest");
    block_on(context, async {
        // Fetch in the same runtime as the restore, because connections end with their runtime.
        let fetch = backup_locations::fetch(&site, set, &args.node, &StderrProgress);
        slow_hosts::with_notice(&site, context, fetch).await??;

        let sources = context.sources(&args.operation.hosts)?;
        let record = run_record::create(
            "restore",
            &context.command_line,
            &sources,
            &args.operation.records,
            context,
        )?;

        let request = RestoreCertsOptions {
            node: args.node.clone(),
            set: set.map(str::to_owned),
            options: RestoreOptions {
                check: args.plan,
                only: args.only.clone(),
                api_server_files: true,
                force_ca: args.skipped.contains(SafetyCheck::Ca),
                keys: site.backup_keys.clone(),
            },
            yes: args.yes,
        };
        let restored = backup_certs::restore(
            &site,
            &request,
            &LockHolder::from_run(record.meta()),
            &record,
        )
        .await;

        let (end, exit_code, message) = match &restored {
            Ok(done) if done.declined => (
                RunEnd::Refused,
                ExitKind::Refused.code(),
                "not confirmed (--yes skips the confirmation)".to_owned(),
            ),
            Ok(done) => {
                let would = if args.plan { "would change" } else { "changed" };
                (
                    RunEnd::Done,
                    0,
                    format!(
                        "{} {would} on {} from {}",
                        count_of(done.changed.len(), "file"),
                        args.node,
                        done.set
                    ),
                )
            }
            Err(error) => {
                let (end, kind) = restore_end(error);
                (end, kind.code(), error.failure().message.clone())
            }
        };

        let next = restored
            .err()
            .map_or_else(Vec::new, |error| error.failure().hints.clone());
        let finished = context
            .hint_completer
            .build_end_event(end, exit_code, Some(message), &next);
        run_record::finish(&site, &record, finished).await?;
        Ok(exit_code)
    })
}

/// Returns the recorded end and the exit code for a failed restore of certificates.
fn restore_end(error: &RestoreFailure) -> (RunEnd, ExitKind) {
    match error {
        RestoreFailure::Refused(_) => (RunEnd::Refused, ExitKind::Refused),
        RestoreFailure::Unreachable(_) => (RunEnd::Failed, ExitKind::Input),
        RestoreFailure::Locked(_) => (RunEnd::Refused, ExitKind::Locked),
        RestoreFailure::Failed(_) => (RunEnd::Failed, ExitKind::Failed),
    }
}
