//! `kopsrun etcd recover` and `etcd coldstart`: a cluster that doesn't serve any more, and whose data are there.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::operations::etcd::recover;
use crate::operations::etcd::start_all;
use clap::Args;
use std::path::PathBuf;

const RECOVER: &str = "\
Examples:
  kopsrun etcd recover -i inventory.yml --plan
  kopsrun etcd recover -i inventory.yml --fenced node2 --fenced node3

Use this when the quorum is lost but a member still has its data. It loses less
than a restore from a backup. Writes that only other members had will be lost.

The member with the most recent log is stopped, and its data is copied to the
controller. A temporary etcd turns the copy into a verified backup set. That
set is restored on all etcd hosts, as with `kopsrun restore etcd`. Old data is
moved aside.

If all members are intact and only stopped, use `kopsrun etcd coldstart`.";

/// Recover etcd from a surviving member after quorum loss
#[derive(Debug, Args)]
#[command(after_help = RECOVER)]
pub(super) struct RecoverArgs {
    /// Show the data source and the plan without changing anything
    #[arg(long)]
    plan: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Confirm that this unreachable host is powered off
    ///
    /// The host is left out. It must not come back with its old etcd data. Can be repeated.
    #[arg(long = "fenced", value_name = "NODE")]
    fenced: Vec<String>,
    /// Use this host's data instead of the most recent data
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Directory on the controller with etcd and etcdutl
    ///
    /// The binaries are used for machines that do not have them. Before etcd 3.5, etcdctl is needed instead of etcdutl.
    #[arg(long, value_name = "DIR", env = "KOPSRUN_ETCD_PROGRAMS")]
    programs: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

const COLDSTART: &str = "\
Examples:
  kopsrun etcd coldstart -i inventory.yml

After a full shutdown, a single member cannot form a quorum. This command
starts all reachable members together. When they answer, it starts the control
plane again. The etcd data is not changed.";

/// Start all members of a stopped etcd cluster together
#[derive(Debug, Args)]
#[command(after_help = COLDSTART)]
pub(super) struct ColdstartArgs {
    /// Show what would be started without changing anything
    #[arg(long)]
    plan: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn recover(args: &RecoverArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let options = recover::RecoverOptions {
        fenced: args.fenced.clone(),
        from: args.from.clone(),
        programs: args.programs.as_deref().map(|dir| context.path(dir)),
        path: context
            .variable("PATH")
            .map_or_else(Vec::new, |path| std::env::split_paths(path).collect()),
        plan_only: args.plan,
        yes: args.yes,
    };
    let site = args.operation.site(context)?;
    args.operation
        .carry_out((recover::COMMAND, recover::run), &options, &site, context)
}

pub(super) fn coldstart(args: &ColdstartArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let options = start_all::ColdstartOptions {
        plan_only: args.plan,
        yes: args.yes,
    };
    let site = args.operation.site(context)?;
    args.operation.carry_out(
        (start_all::COMMAND, start_all::run),
        &options,
        &site,
        context,
    )
}
