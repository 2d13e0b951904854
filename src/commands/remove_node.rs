//! `kopsrun remove-node`: takes a node out of the cluster.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::DrainFlags;
use crate::cli::node_args::SafetyArgs;
use crate::cli::node_args::is_fenced;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::skip_check::{NODE_CHECKS, SafetyCheck, SkippedChecks, offer_checks};
use crate::steps::remove::{RemoveGoal, RemoveOptions};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun remove-node node4 -i inventory.yml --plan
  kopsrun remove-node node4 -i inventory.yml
  kopsrun remove-node node5 -i inventory.yml --fenced node5  # it is powered off

The node is cordoned and drained, respecting PodDisruptionBudgets. When its
volumes are detached, its kubelet is stopped and disabled. Only then is the
node deleted. A failure before that is rolled back.

With --fenced, no access to the machine is needed.";

/// Remove a worker or control-plane node from the cluster
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("skip_check", offer_checks(NODE_CHECKS)))]
pub(crate) struct RemoveNode {
    /// Inventory name of the node
    node: String,
    #[command(flatten)]
    planning: PlanArgs,
    /// Confirm that the unreachable machine of NODE is powered off
    #[arg(long, value_name = "NODE")]
    fenced: Option<String>,
    /// Give up local and hostPath volumes that have their data on the machine
    #[arg(long)]
    abandon_volumes: bool,
    #[command(flatten)]
    skipped: SkippedChecks,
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
        drain: args.draining.settings(&args.skipped),
        fenced: is_fenced(args.fenced.as_deref(), &args.node)?,
        abandon_volumes: args.abandon_volumes,
        despite_others: args.skipped.contains(SafetyCheck::OtherOperators),
        hooks: args.guards.hooks(context),
        backup_age: args.guards.backup.age_limit(&args.skipped)?,
        ..RemoveOptions::default()
    };
    let mode = args.planning.mode();
    let site = args.planning.site(&args.operation, context)?;
    args.operation.execute(options, mode, &site, context)
}
