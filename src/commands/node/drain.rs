//! `kopsrun node drain`: evicts the pods of a node, as far as their PodDisruptionBudgets allow.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::DrainFlags;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::skip_check::{DRAIN_CHECKS, SafetyCheck, SkippedChecks, offer_checks};
use crate::steps::remove::{RemoveGoal, RemoveOptions};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun node drain node4 -i inventory.yml --plan
  kopsrun node drain node4 -i inventory.yml --delete-emptydir-data --drain-timeout 900s
  kopsrun node uncordon node4 -i inventory.yml

DaemonSet pods and static pods stay. All other pods are evicted, which respects
their PodDisruptionBudgets (PDBs). An eviction that a PDB blocks is retried.
After the timeout, the node is uncordoned, and the blocking PDB and its
workload are reported.";

/// Cordon a node and evict its pods
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("plan", |plan| plan.help("Show which pods would be evicted without changing anything")))]
#[command(mut_arg("skip_check", offer_checks(DRAIN_CHECKS)))]
pub(crate) struct DrainArgs {
    /// Node name, from the inventory or from Kubernetes
    node: String,
    #[command(flatten)]
    planning: PlanArgs,
    #[command(flatten)]
    skipped: SkippedChecks,
    #[command(flatten)]
    draining: DrainFlags,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(crate) fn run(args: &DrainArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let options = RemoveOptions {
        node: args.node.clone(),
        goal: RemoveGoal::Drain,
        drain: args.draining.settings(&args.skipped),
        despite_others: args.skipped.contains(SafetyCheck::OtherOperators),
        ..RemoveOptions::default()
    };
    let mode = args.planning.mode();
    let site = args.planning.site(&args.operation, context)?;
    args.operation.execute(options, mode, &site, context)
}
