//! `kopsrun restore etcd`: restores a snapshot, and later deletes the data that it has replaced.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::run_record;
use crate::cli::skip_check::{SafetyCheck, SkippedChecks, offer_checks};
use crate::cli::stderr_progress;
use crate::journal::{LockHolder, RunEnd, RunEvent};
use crate::operations::restore_etcd::{self, OldData, RestoreEtcdOptions, RestoreOverrides};
use crate::tools::backup::backup_locations;
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun restore etcd cluster-20261121-093000 -i inventory.yml --plan
  kopsrun restore etcd cluster-20261121-093000 -i inventory.yml --fenced node3
  kopsrun restore etcd --commit -i inventory.yml  # when all is well

Use this when the cluster has lost its quorum. All writes since the backup
will be lost. The plan shows how many. If the cluster still has a quorum, use
`kopsrun replace-node` for the failed member: that loses nothing. For deleted
objects use `kopsrun restore objects`. --rollback sets a working cluster back.

You can interrupt this command at any time. To continue, run it again or use
`kopsrun resume`. The old data stays on the hosts until you run
`kopsrun restore etcd --commit`.";

/// Restore etcd from a verified backup after quorum loss
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("plan", |plan| plan.help("Show the plan and the data loss without changing anything")))]
#[command(mut_arg("skip_check", offer_checks(&[SafetyCheck::Verification, SafetyCheck::EncryptionKeys, SafetyCheck::ClusterIdentity])))]
pub(super) struct RestoreEtcdArgs {
    /// Name of the backup set (see `kopsrun backup list`)
    #[arg(required_unless_present = "commit")]
    set: Option<String>,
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
    /// Restore although etcd has quorum: all later writes will be lost
    #[arg(long)]
    rollback: bool,
    /// Delete the old etcd data that restores have moved aside (this can't be undone)
    #[arg(long, conflicts_with_all = ["set", "fenced", "rollback", "skip_check", "from_report"])]
    commit: bool,
    #[command(flatten)]
    skipped: SkippedChecks,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RestoreEtcdArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let Some(set) = &args.set else {
        return commit(args, context);
    };

    args.planning.refuse_report()?;
    let options = RestoreEtcdOptions {
        set: args.operation.resolve_set(set, context)?,
        overrides: RestoreOverrides {
            fenced: args.fenced.clone(),
            unverified: args.skipped.contains(SafetyCheck::Verification),
            lost_keys: args.skipped.contains(SafetyCheck::EncryptionKeys),
            other_cluster: args.skipped.contains(SafetyCheck::ClusterIdentity),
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
fn commit(args: &RestoreEtcdArgs, context: &CommandContext) -> Result<u8, CliFailure> {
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
            let age = if data.is_unread {
                ", unreadable, so of UNKNOWN age"
            } else {
                ""
            };
            format!("{}: {} ({mib:.1} MiB{age})", data.host, data.path)
        };
        let lines: Vec<String> = old_data.iter().map(describe).collect();
        if args.planning.plan {
            context.print(&format!("would delete {}\n", lines.join("; ")))?;
            return Ok(0);
        }

        let question = "Permanently delete this old etcd data?".to_owned();
        if !args.planning.yes && !site.confirm(question, lines.clone()).await {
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
        let finished = RunEvent::RunFinished {
            end,
            exit_code,
            message: Some(message),
            next: Vec::new(),
            commands: None,
        };
        run_record::finish(&site, &run, finished).await?;
        Ok(exit_code)
    })
}
