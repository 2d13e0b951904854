//! `kopsrun node drain`: moves the pods of a node as their budgets allow.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::DrainFlags;
use crate::cli::operation_args::OperationArgs;
use crate::operations::node::remove::{self, RemoveGoal, RemoveOptions};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun node drain node4 -i inventory.yml --plan
  kopsrun node drain node4 -i inventory.yml --delete-emptydir-data --drain-timeout 900
  kopsrun node uncordon node4 -i inventory.yml

Pods of DaemonSets and static pods stay. The others are evicted, which keeps to their PodDisruptionBudgets; what a budget
forbids is asked for again. When the time is up, the node takes pods again, and you are told which budget of whom it was.";

/// Move the pods of a node elsewhere, as their budgets allow; it takes no new ones
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DrainArgs {
    /// The node, by its name in the inventory or in Kubernetes
    node: String,
    /// Show what would be moved; change nothing
    #[arg(long)]
    plan: bool,
    /// Don't ask before the first change
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    draining: DrainFlags,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &DrainArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let options = RemoveOptions {
        node: args.node.clone(),
        goal: RemoveGoal::Drain,
        drain: args.draining.settings(),
        despite_others: args.draining.despite_others,
        plan_only: args.plan,
        yes: args.yes,
        ..RemoveOptions::default()
    };
    args.operation
        .carry_out((remove::DRAIN, remove::run), &options, &site, context)
}
