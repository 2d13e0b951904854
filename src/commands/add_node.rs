//! `kopsrun add-node`: joins hosts to the cluster as nodes.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::{ReadyTimeoutArg, SafetyArgs};
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::skip_check::{SafetyCheck, SkippedChecks, offer_checks};
use crate::cli::warnings;
use crate::operations::add_node::AddOptions;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun add-node node7 -i inventory.yml --plan
  kopsrun add-node node7 node8 node9 -i inventory.yml  # worker nodes
  kopsrun add-node cp4 -i inventory.yml  # control-plane node and etcd member

Add the hosts to the inventory first: worker nodes to the group kube_node,
control-plane nodes to kube_control_plane (and etcd).

A new node gets the binaries, services and settings of the healthy nodes, with
its own names. With `provisioner: kubeadm`, kubeadm joins it. Of several worker
nodes, one joins and is tested before the others. Several etcd members join in
turn, each in a run of its own.";

/// Add worker or control-plane nodes to the cluster
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("skip_check", offer_checks(&[SafetyCheck::Backup])))]
pub(crate) struct AddNode {
    /// Inventory names of the new nodes
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    planning: PlanArgs,
    #[command(flatten)]
    skipped: SkippedChecks,
    #[command(flatten)]
    patience: ReadyTimeoutArg,
    #[command(flatten)]
    guards: SafetyArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &AddNode, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.planning.site(&args.operation, context)?;
    let options = AddOptions {
        nodes: args.nodes.clone(),
        hooks: args.guards.hooks(context),
        backup_age: args.guards.backup.age_limit(&args.skipped)?,
        ready_timeout: args.patience.limit(),
        replacement: None,
    };
    let mode = args.planning.mode();
    let runs = options.split_into_runs(&site);

    let mut first_site = Some(site);
    for (index, options) in runs.iter().enumerate() {
        // Each run needs a new site: what an earlier run read from the cluster is out of date.
        let site = match first_site.take() {
            Some(site) => site,
            None => args.planning.site(&args.operation, context)?,
        };
        let exit_code = args
            .operation
            .execute(options.clone(), mode, &site, context)?;
        if exit_code != 0 {
            for later in &runs[index + 1..] {
                warnings::show(
                    &format!("{} was not added", later.nodes.join(", ")),
                    context,
                );
            }
            return Ok(exit_code);
        }
    }
    Ok(0)
}
