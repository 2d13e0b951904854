//! `kopsrun restore etcd` and `restore commit`.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::run_record;
use crate::cli::stderr_progress;
use crate::journal::{EventSink, LockHolder, RunEnd, RunEvent};
use crate::operations::restore_etcd::{self, OldData, RestoreEtcdOptions, RestoreOverrides};
use crate::tools::backup::backup_locations;
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun restore etcd cluster-20261121-093000 -i inventory.yml --plan
  kopsrun restore etcd cluster-20261121-093000 -i inventory.yml --fenced node3 --programs /opt/etcd-v3.5.16

Use this when the cluster has lost its quorum. All writes since the backup
will be lost. The plan shows how many. If the cluster still has a quorum, use
`kopsrun replace-node` for the failed member: that loses nothing. For deleted
objects use `kopsrun restore objects`. --rollback sets a working cluster back.

You can interrupt this command at any time. To continue, run it again or use
`kopsrun resume`. The old data stays on the hosts until you run
`kopsrun restore commit`.";

/// Restore etcd from a verified backup after quorum loss
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("plan", |plan| plan.help("Show the plan and the data loss without changing anything")))]
pub(super) struct RestoreEtcdArgs {
    /// Name of the backup set (see `kopsrun backup list`)
    set: String,
    #[command(flatten)]
    planning: PlanArgs,
    /// Confirm that this unreachable host is powered off
    ///
    /// The host is left out. It must not come back with its old etcd data. Can be repeated.
    #[arg(long = "fenced", value_name = "NODE")]
    fenced: Vec<String>,
    /// Directory on the controller with etcd and etcdutl
    ///
    /// The binaries are used for machines that do not have them. Before etcd 3.5, etcdctl is needed instead of etcdutl.
    #[arg(long, value_name = "DIR", env = "KOPSRUN_ETCD_PROGRAMS")]
    programs: Option<PathBuf>,
    /// Allow a backup set that has not passed a restore drill, or whose encryption keys are lost
    #[arg(long)]
    unverified: bool,
    /// Allow a backup set that may belong to another cluster
    #[arg(long = "other-cluster")]
    other_cluster: bool,
    /// Set a cluster that has quorum back to the backup
    #[arg(long)]
    rollback: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Delete the old etcd data that restores have moved aside
///
/// This cannot be undone.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun restore commit -i inventory.yml")]
pub(super) struct CommitArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RestoreEtcdArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    args.planning.refuse_report()?;
    let options = RestoreEtcdOptions {
        set: args.operation.resolve_set(&args.set, context)?,
        overrides: RestoreOverrides {
            fenced: args.fenced.clone(),
            unverified: args.unverified,
            other_cluster: args.other_cluster,
            rollback: args.rollback,
        },
        programs: args.programs.as_deref().map(|dir| context.path(dir)),
        path: context
            .variable("PATH")
            .map_or_else(Vec::new, |path| std::env::split_paths(path).collect()),
    };

    let site = args.planning.site(&args.operation, context)?;
    block_on(context, async {
        Ok(backup_locations::fetch(
            &site,
            Some(&options.set),
            "",
            &stderr_progress::StderrProgress,
        )
        .await?)
    })?;

    let mode = args.planning.mode();
    args.operation.execute(options, mode, &site, context)
}

/// Deletes the old etcd data that restores have moved aside, after a confirmation.
pub(super) fn commit(args: &CommitArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let sources = context.sources(&args.operation.hosts)?;

    block_on(context, async {
        let old_data = restore_etcd::find_old_data(&site).await?;
        if old_data.is_empty() {
            context.print("no old etcd data to delete\n")?;
            return Ok(0);
        }

        let describe = |data: &OldData| {
            let mib = data.size as f64 / 1_048_576.0;
            format!("{}: {} ({mib:.1} MiB)", data.host, data.path)
        };
        let lines: Vec<String> = old_data.iter().map(describe).collect();
        let question = "Permanently delete this old etcd data?".to_owned();
        if !args.yes && !site.confirm(question, lines.clone()).await {
            return Err(CliFailure::new(
                ExitKind::Refused,
                format!(
                    "not confirmed; this old etcd data was not deleted: {}",
                    lines.join("; ")
                ),
            )
            .hint("--yes skips the confirmation"));
        }

        let operation = &args.operation;
        let verb = "restore commit";
        let run = run_record::create(
            verb,
            &context.command_line,
            &sources,
            &operation.records,
            context,
        )?;
        let removed =
            restore_etcd::commit(&site, &old_data, &LockHolder::from_run(run.meta())).await;

        let (end, exit_code, message) = match &removed {
            Ok(()) => (RunEnd::Done, 0, format!("removed {}", lines.join("; "))),
            Err(why) => (RunEnd::Failed, ExitKind::Failed.code(), why.message.clone()),
        };
        run.emit_synced(RunEvent::RunFinished {
            end,
            exit_code,
            message: Some(message),
            next: Vec::new(),
            commands: None,
        })
        .map_err(run_record::unwritable)?;
        Ok(exit_code)
    })
}
