//! `kopsrun rebuild`: rebuilds a lost cluster on empty machines from a backup set.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::values::parse_time;
use crate::operations::rebuild::RebuildOptions;
use crate::steps::readiness::ReadyTimeout;
use clap::Args;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  kopsrun rebuild cluster-20261121-093000 -i inventory.yml --identity backup.key --plan
  kopsrun rebuild cluster-20261121-093000 -i inventory.yml --identity backup.key --store s3://backups/prod

Use this when all machines of a kubeadm cluster are lost. The inventory lists
empty machines. They may be fewer than before, and may have other addresses.
The cluster comes back with its data, CAs and service account keys.

All changes since the backup will be lost. If a control-plane node has survived,
use `kopsrun recover` instead.

On a new controller, first trust the key of the old one: `kopsrun backup trust`.

You can interrupt this command at any time. To continue, run it again.";

/// Rebuild a lost cluster on empty machines from a backup
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("plan", |plan| plan.help("Show the plan and the data loss without changing anything")))]
pub(crate) struct RebuildArgs {
    /// Name of the backup set (see `kopsrun backup list`)
    set: String,
    #[command(flatten)]
    planning: PlanArgs,
    /// Confirm that the new machines are in an isolated network
    ///
    /// Allows a test while the old cluster runs. The copy starts all workloads, with their credentials. It must not reach your databases, storage or cloud.
    #[arg(long)]
    isolated: bool,
    /// How long to wait for pods before they are reported as not Ready
    #[arg(long = "ready-timeout", value_name = "TIME", default_value = "5m", value_parser = parse_time)]
    workload_timeout: Duration,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RebuildArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    args.planning.refuse_report()?;
    let site = args.planning.site(&args.operation, context)?;
    let options = RebuildOptions {
        set: args.operation.resolve_set(&args.set, context)?,
        isolated: args.isolated,
        workload_timeout: ReadyTimeout(args.workload_timeout),
        ..RebuildOptions::default()
    };
    let mode = args.planning.mode();
    args.operation.execute(options, mode, &site, context)
}
