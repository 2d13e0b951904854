//! `kopsrun node fence` and `node unfence`.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::operations::OperationRequest;
use crate::operations::fence_node::FenceOptions;
use crate::operations::unfence_node::UnfenceOptions;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun node fence node4 -i inventory.yml --plan
  kopsrun node unfence node4 -i inventory.yml

The host needs the variable `fence` in the inventory, in one of these forms:
  fence: {redfish: 'https://bmc4', username: ops, ca: bmc.pem,
          password: '{{ vault_bmc }}'}
  fence: {agent: fence_pve, options: {ip: pve1, plug: 105}}
  fence: {cloud: {kind: digitalocean, cluster: ID, token_file: token}}

The node gets the out-of-service taint only after its machine was seen off.
A device that does not answer, stays on or has another UUID gives exit code 2.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("plan", |plan| plan.help("Ask the device and show the plan without changing anything")))]
pub(crate) struct FenceArgs {
    /// Inventory name of the node
    node: String,
    #[command(flatten)]
    planning: PlanArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Fences the node if `is_fence` is true. Otherwise unfences it.
pub(super) fn run(
    args: &FenceArgs,
    is_fence: bool,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let site = args.planning.site(&args.operation, context)?;
    let node = args.node.clone();
    if !site.inventory.has_host(&node) {
        return Err(CliFailure::unknown_host(&node, &site.inventory));
    }

    let request: OperationRequest = if is_fence {
        FenceOptions {
            node,
            is_cluster_down: false,
        }
        .into()
    } else {
        UnfenceOptions { node }.into()
    };
    args.operation
        .execute(request, args.planning.mode(), &site, context)
}
