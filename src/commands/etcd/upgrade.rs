//! `kopsrun etcd upgrade`: upgrades etcd to a newer version, one member at a time.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::values::{parse_time, parse_version};
use crate::operations::upgrade_etcd::EtcdUpgradeOptions;
use crate::steps::readiness::ReadyTimeout;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  kopsrun etcd upgrade --to 3.6 -i inventory.yml --plan  # lists the required releases
  kopsrun etcd upgrade --to 3.6 -i inventory.yml --programs etcd-v3.5.37 --programs etcd-v3.6.17
  kopsrun etcd upgrade --to 3.6 -i inventory.yml --image registry.k8s.io/etcd:3.6.5-0
  kopsrun etcd upgrade --rollback -i inventory.yml

For each release, a backup is taken and verified with that release. Then the
members are restarted one at a time, and their hashes are compared. Settings
that the release has removed are converted. A member that does not become
healthy is rolled back to its old version.";

/// Upgrade etcd, one member at a time
///
/// The upgrade goes through all intermediate releases that etcd requires.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct EtcdUpgradeArgs {
    /// Target: a minor version (3.6) or a release (3.6.17)
    #[arg(long, value_name = "VERSION", required_unless_present = "rollback", value_parser = parse_version)]
    to: Option<String>,
    /// Roll back an upgrade that has not reached all members
    #[arg(long, conflicts_with = "to")]
    rollback: bool,
    /// Directory on the controller with the binaries of one etcd release
    ///
    /// It must contain etcd, etcdctl and etcdutl. Can be repeated.
    #[arg(long, value_name = "DIR")]
    programs: Vec<PathBuf>,
    /// Image of one etcd release, for static pods (can be repeated)
    #[arg(long = "image", value_name = "IMAGE")]
    images: Vec<String>,
    /// How long to wait for a member to become healthy
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_time)]
    ready_timeout: Duration,
    #[command(flatten)]
    planning: PlanArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &EtcdUpgradeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let options = EtcdUpgradeOptions {
        to: args
            .to
            .as_deref()
            .map(|to| to.trim_start_matches('v').to_owned()),
        programs: args.programs.iter().map(|dir| context.path(dir)).collect(),
        images: args.images.clone(),
        ready_timeout: ReadyTimeout(args.ready_timeout),
    };
    let site = args.planning.site(&args.operation, context)?;
    let mode = args.planning.mode();
    args.operation.execute(options, mode, &site, context)
}
