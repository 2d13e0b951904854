//! `kopsrun certs rotate`: replaces the CAs and the service account key.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::{BackupAgeArgs, DrainFlags};
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::skip_check::{NODE_CHECKS, SafetyCheck, SkippedChecks, offer_checks};
use crate::cli::values::parse_validity;
use crate::operations::rotate_certs::{
    DEFAULT_CA_DAYS, KeyPurpose, RotateCertsOptions, RotationGoal,
};
use crate::steps::rolling::RollingOptions;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun certs rotate -i inventory.yml
  kopsrun certs rotate -i inventory.yml --commit --plan
  kopsrun certs rotate -i inventory.yml --commit
  kopsrun certs rotate -i inventory.yml --only etcd --ca-cert ca.crt --ca-key ca.key

The first command makes all hosts trust the new keys, and then use them. Old
credentials still work, and --rollback returns to the old keys. The plan of --commit
lists what still needs them. After --commit, every port is asked with old
credentials. Components restart one host at a time. Pods keep running.

You can interrupt this command at any time. To continue, run it again, from any
controller. For only a later expiry date, use `kopsrun certs renew --ca`.";

#[derive(Debug, Clone, Copy, ValueEnum)]
enum RotationScope {
    Kubernetes,
    Etcd,
    FrontProxy,
    ServiceAccount,
}

/// Replace the CAs and the service account key
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_group("DrainFlags", |group| group.requires("restart_pods")))]
#[command(mut_arg("skip_check", offer_checks(NODE_CHECKS)))]
pub(super) struct RotateCertsArgs {
    /// Rotate only these keys, separated by commas
    #[arg(long, value_enum, value_name = "WHAT", value_delimiter = ',')]
    only: Vec<RotationScope>,
    /// Drop the old keys (this can't be undone)
    #[arg(long, conflicts_with_all = ["rollback", "valid_for", "ca_cert", "requests"])]
    commit: bool,
    /// Return to the old keys, and drop the new ones
    #[arg(long, conflicts_with_all = ["valid_for", "ca_cert", "restart_pods"])]
    rollback: bool,
    /// Drain each node once, so that all pods read the CAs again
    ///
    /// Use it with --commit if the private key of the old CA has leaked.
    #[arg(long)]
    restart_pods: bool,
    /// Validity of the new CAs [default: 3650d]
    #[arg(long, value_name = "TIME", value_parser = parse_validity)]
    valid_for: Option<i64>,
    /// Use this CA as the new one, such as a company's intermediate
    #[arg(
        long,
        value_name = "FILE",
        requires = "only",
        conflicts_with = "valid_for"
    )]
    ca_cert: Option<PathBuf>,
    /// Private key of --ca-cert
    #[arg(
        long,
        value_name = "FILE",
        requires = "ca_cert",
        conflicts_with = "requests"
    )]
    ca_key: Option<PathBuf>,
    /// Write signing requests here, for a CA whose key stays elsewhere
    #[arg(long, value_name = "DIR")]
    requests: Option<PathBuf>,
    #[command(flatten)]
    planning: PlanArgs,
    #[command(flatten)]
    skipped: SkippedChecks,
    #[command(flatten)]
    backup: BackupAgeArgs,
    #[command(flatten)]
    drain: DrainFlags,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RotateCertsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.planning.site(&args.operation, context)?;
    let locate = |path: &Option<PathBuf>| path.as_ref().map(|path| context.absolute_path(path));
    let purpose = |scope: &RotationScope| match scope {
        RotationScope::Kubernetes => KeyPurpose::Kubernetes,
        RotationScope::Etcd => KeyPurpose::Etcd,
        RotationScope::FrontProxy => KeyPurpose::FrontProxy,
        RotationScope::ServiceAccount => KeyPurpose::ServiceAccount,
    };

    let options = RotateCertsOptions {
        goal: match (args.commit, args.rollback) {
            (true, _) => RotationGoal::Commit,
            (_, true) => RotationGoal::Back,
            _ => RotationGoal::Rotate,
        },
        only: args.only.iter().map(purpose).collect(),
        days: args.valid_for.unwrap_or(DEFAULT_CA_DAYS),
        ca_cert: locate(&args.ca_cert),
        ca_key: locate(&args.ca_key),
        requests: locate(&args.requests),
        restart_pods: args.restart_pods,
        rolling: RollingOptions {
            backup_age: args.backup.age_limit(&args.skipped)?,
            drain: args.drain.settings(&args.skipped),
            despite_others: args.skipped.contains(SafetyCheck::OtherOperators),
            ..RollingOptions::default()
        },
    };

    args.operation
        .execute(options, args.planning.mode(), &site, context)
}
