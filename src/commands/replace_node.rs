//! `kopsrun replace-node`: another machine, or the same one set up anew, takes the place of a node.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::DrainFlags;
use crate::cli::node_args::{ReadyTimeoutArg, SafetyArgs};
use crate::cli::operation_args::OperationArgs;
use crate::operations::node::replace::{self, ReplaceOptions};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun replace-node node3 -i inventory.yml --plan
  kopsrun replace-node node3 -i inventory.yml --accept-new-host-key node3
  kopsrun replace-node node3 -i inventory.yml --with node6      a healthy node moves to another machine
  kopsrun replace-node node5 -i inventory.yml --in-place        a healthy worker is set up anew

Workers, control planes and members of etcd, whatever the node is. Its machine is dead or was replaced: the old member is removed
by its id, the machine is prepared, joins as a learner and is promoted when it has caught up; the node joins with the labels and
taints that it had. Certificates come from the newest backup (kopsrun backup certs), or are signed anew.";

/// Replace a node, its member of etcd included, in the safe order
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ReplaceNode {
    /// The node, as the inventory names it
    node: String,
    /// Another node of the inventory takes its place
    #[arg(long, value_name = "NODE")]
    with: Option<String>,
    /// Show the plan and what the cluster can lose after each step; change nothing
    #[arg(long)]
    plan: bool,
    /// Don't ask before the first change
    #[arg(short, long)]
    yes: bool,
    /// Replace a healthy member on its own machine: it leaves before it comes back
    #[arg(long = "in-place")]
    in_place: bool,
    /// The data of the dead member on the machine may be moved aside
    #[arg(long = "discard-data")]
    discard_data: bool,
    /// The old machine, which can't be entered, is off
    #[arg(long)]
    fenced: bool,
    #[command(flatten)]
    draining: DrainFlags,
    #[command(flatten)]
    patience: ReadyTimeoutArg,
    #[command(flatten)]
    guards: SafetyArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &ReplaceNode, context: &CommandContext) -> Result<u8, CliFailure> {
    let mut operation = args.operation.clone();
    let home = args.with.as_deref().unwrap_or(&args.node);
    // Only the operation accepts the key of the machine that it replaces, after it has looked at it.
    operation
        .connection
        .accept_new_host_key
        .retain(|host| host != home);
    let options = ReplaceOptions {
        node: args.node.clone(),
        with: args.with.clone(),
        in_place: args.in_place,
        discard_data: args.discard_data,
        accept_new_host_key: args
            .operation
            .connection
            .accept_new_host_key
            .iter()
            .any(|host| host == home),
        drain: args.draining.settings(),
        fenced: args.fenced,
        despite_others: args.draining.despite_others,
        hooks: args.guards.hooks(context),
        backup_age: args.guards.backup_age(),
        ready_timeout: args.patience.limit(),
        plan_only: args.plan,
        yes: args.yes,
    };
    let site = operation.site(context)?;
    args.operation
        .carry_out((replace::COMMAND, replace::run), &options, &site, context)
}
