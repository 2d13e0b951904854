//! `kopsrun remove-node`: takes a node out of the cluster.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::DrainFlags;
use crate::cli::node_args::SafetyArgs;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::steps::remove::{RemoveGoal, RemoveOptions};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun remove-node node4 -i inventory.yml --plan
  kopsrun remove-node node4 -i inventory.yml
  kopsrun remove-node node5 -i inventory.yml --fenced  # its machine is powered off

The node is cordoned and drained, respecting PodDisruptionBudgets. When its
volumes are detached, its kubelet is stopped and disabled. Only then is the
node deleted. A failure before that is rolled back.

With --fenced, no access to the machine is needed.";

/// Remove a worker or control-plane node from the cluster
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RemoveNode {
    /// Inventory name of the node
    node: String,
    #[command(flatten)]
    planning: PlanArgs,
    /// Confirm that the unreachable machine is powered off
    #[arg(long)]
    fenced: bool,
    /// Give up local and hostPath volumes that have their data on the machine
    #[arg(long)]
    abandon_volumes: bool,
    #[command(flatten)]
    draining: DrainFlags,
    #[command(flatten)]
    guards: SafetyArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RemoveNode, context: &CommandContext) -> Result<u8, CliFailure> {
    let options = RemoveOptions {
        node: args.node.clone(),
        goal: RemoveGoal::Remove,
        drain: args.draining.settings(),
        fenced: args.fenced,
        abandon_volumes: args.abandon_volumes,
        despite_others: args.draining.despite_others,
        hooks: args.guards.hooks(context),
        backup_age: args.guards.backup_age(),
        ..RemoveOptions::default()
    };
    let mode = args.planning.mode();
    let site = args.planning.site(&args.operation, context)?;
    args.operation.execute(options, mode, &site, context)
}
