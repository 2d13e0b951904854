//! `kopsrun remove-node`: takes a node out of the cluster.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::DrainFlags;
use crate::cli::node_args::SafetyArgs;
use crate::cli::operation_args::OperationArgs;
use crate::operations::node::remove::{self, RemoveGoal, RemoveOptions};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun remove-node node4 -i inventory.yml --plan
  kopsrun remove-node node4 -i inventory.yml
  kopsrun remove-node node5 -i inventory.yml --fenced       its machine is dead

No new pods; the old ones move as their budgets allow; volumes are free; the kubelet is stopped and can't come back; only then
the node is deleted. Until then a failure leaves the node as it was. Nothing is needed of a machine that is dead.";

/// Take a node out of the cluster, a worker or a control plane, also one whose machine is dead
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RemoveNode {
    /// The node, as the inventory names it
    node: String,
    /// Show the plan; change nothing
    #[arg(long)]
    plan: bool,
    /// Don't ask before the first change
    #[arg(short, long)]
    yes: bool,
    /// The machine, which can't be entered, is off
    #[arg(long)]
    fenced: bool,
    #[command(flatten)]
    draining: DrainFlags,
    #[command(flatten)]
    guards: SafetyArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RemoveNode, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let options = RemoveOptions {
        node: args.node.clone(),
        goal: RemoveGoal::Remove,
        drain: args.draining.settings(),
        fenced: args.fenced,
        despite_others: args.draining.despite_others,
        hooks: args.guards.hooks(context),
        backup_age: args.guards.backup_age(),
        plan_only: args.plan,
        yes: args.yes,
        ..RemoveOptions::default()
    };
    args.operation
        .carry_out((remove::REMOVE, remove::run), &options, &site, context)
}
