//! `kopsrun secrets rotate`: encrypts all Secrets with a new key.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::ReadyTimeoutArg;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::values::parse_time;
use crate::operations::rotate_secrets::RotateOptions;
use crate::steps::rolling::RollingOptions;
use clap::Args;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  kopsrun secrets rotate -i inventory.yml --plan
  kopsrun secrets rotate -i inventory.yml

All API servers get a new key, and then write with it. Each Secret is written
again. The old key is removed only when no value in etcd has it. Each API server
restarts three times, one at a time. Older backup sets stay restorable.

You can interrupt this command at any time. To continue, run it again.
To turn the encryption on, see kube_encrypt_secret_data in docs/rotation.md.";

/// Encrypt all Secrets with a new key
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RotateSecretsArgs {
    #[command(flatten)]
    planning: PlanArgs,
    /// How long to watch a restarted API server before the next one
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_time)]
    soak: Duration,
    #[command(flatten)]
    ready_timeout: ReadyTimeoutArg,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RotateSecretsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.planning.site(&args.operation, context)?;
    let options = RotateOptions {
        only_turns_on: false,
        rolling: RollingOptions {
            soak: args.soak,
            ready_timeout: args.ready_timeout.limit(),
            // A node that someone else has cordoned must not block the rotation of a leaked key.
            despite_others: true,
            ..RollingOptions::default()
        },
    };
    let mode = args.planning.mode();
    args.operation.execute(options, mode, &site, context)
}
