//! `kopsrun etcd upgrade`: etcd to a newer version, one member at a time.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::duration;
use crate::cli::operation_args::OperationArgs;
use crate::operations::etcd::upgrade::{self, EtcdUpgradeOptions};
use crate::operations::node::readiness::ReadyTimeout;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  kopsrun etcd upgrade --to 3.6 -i inventory.yml --plan        says which releases it needs
  kopsrun etcd upgrade --to 3.6 -i inventory.yml --programs etcd-v3.5.37 --programs etcd-v3.6.17
  kopsrun etcd upgrade --to 3.6 -i inventory.yml --image registry.k8s.io/etcd:3.6.5-0
  kopsrun etcd upgrade --back -i inventory.yml

For each release a backup is taken and drilled with it. Then the members restart one at a time, and their hashes are
compared. Removed settings are translated. A member that doesn't become healthy gets its old version back.";

/// Upgrade etcd one member at a time, through the releases that it asks for
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct EtcdUpgradeArgs {
    /// A minor version (3.6) or a release (3.6.17)
    #[arg(long, value_name = "VERSION", required_unless_present = "back")]
    to: Option<String>,
    /// Take back an upgrade that not all members have yet
    #[arg(long, conflicts_with = "to")]
    back: bool,
    /// Directory of this machine with etcd, etcdctl and etcdutl of one release; may be given several times
    #[arg(long, value_name = "DIR")]
    programs: Vec<PathBuf>,
    /// The same for static pods
    #[arg(long = "image", value_name = "IMAGE")]
    images: Vec<String>,
    /// How long a member may take until it is healthy again
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration)]
    ready_timeout: Duration,
    /// Show the plan; change nothing
    #[arg(long)]
    plan: bool,
    /// Don't ask before the first change
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &EtcdUpgradeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let options = EtcdUpgradeOptions {
        to: args.to.clone(),
        programs: args.programs.iter().map(|dir| context.path(dir)).collect(),
        images: args.images.clone(),
        ready_timeout: ReadyTimeout(args.ready_timeout),
        plan_only: args.plan,
        yes: args.yes,
    };
    let site = args.operation.site(context)?;
    args.operation
        .carry_out((upgrade::COMMAND, upgrade::run), &options, &site, context)
}
