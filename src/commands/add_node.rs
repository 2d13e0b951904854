//! `kopsrun add-node`: machines become nodes.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::{ReadyTimeoutArg, SafetyArgs};
use crate::cli::operation_args::OperationArgs;
use crate::operations::node::add::{self, AddOptions};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun add-node node7 -i inventory.yml --plan
  kopsrun add-node node7 node8 node9 -i inventory.yml       workers: one joins and shows that it works, then the others
  kopsrun add-node cp4 -i inventory.yml                     a control plane, with its member of etcd

Put the hosts into the inventory first: kube_node for workers, kube_control_plane (and etcd) for control planes. A new node is made
as the healthy ones are: their programs, services and settings, with its own names. `provisioner: kubeadm` has kubeadm join it.";

/// Make machines nodes of the cluster, as the healthy ones are
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AddNode {
    /// Hosts of the inventory
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// Show the plan; change nothing
    #[arg(long)]
    plan: bool,
    /// Don't ask before the first change
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    patience: ReadyTimeoutArg,
    #[command(flatten)]
    guards: SafetyArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &AddNode, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let options = AddOptions {
        nodes: args.nodes.clone(),
        hooks: args.guards.hooks(context),
        backup_age: args.guards.backup_age(),
        ready_timeout: args.patience.limit(),
        plan_only: args.plan,
        yes: args.yes,
    };
    args.operation
        .carry_out((add::COMMAND, add::run), &options, &site, context)
}
