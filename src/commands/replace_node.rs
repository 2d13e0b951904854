//! `kopsrun replace-node`: replaces a node with another machine, or with the same one reinstalled.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::DrainFlags;
use crate::cli::node_args::is_fenced;
use crate::cli::node_args::{ReadyTimeoutArg, SafetyArgs};
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::skip_check::{NODE_CHECKS, SafetyCheck, SkippedChecks, offer_checks};
use crate::cli::values::parse_version;
use crate::operations::replace_node::ReplaceOptions;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun replace-node node3 -i inventory.yml --plan
  kopsrun replace-node node3 -i inventory.yml --accept-new-host-key node3
  kopsrun replace-node node3 -i inventory.yml --with node6  # move to another machine
  kopsrun replace-node node5 -i inventory.yml --in-place  # rebuild a healthy worker node

Works for worker nodes, control-plane nodes and etcd members whose machine has
failed or was replaced.

The machine is prepared, then the old etcd member is removed. The new one joins
as a learner and is promoted when it has caught up. The node rejoins with its
previous labels and taints. Certificates come from the newest backup
(`kopsrun backup create`), or new ones are signed.";

/// Replace a node, including its etcd member
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("plan", |plan| plan.help("Show the plan without changing anything").long_help("Show the plan without changing anything\n\nThe plan includes etcd's failure tolerance after each step.")))]
#[command(mut_arg("skip_check", offer_checks(NODE_CHECKS)))]
pub(crate) struct ReplaceNode {
    /// Inventory name of the node
    node: String,
    /// Replace the node with this other inventory host
    #[arg(long, value_name = "NODE")]
    with: Option<String>,
    /// Kubernetes version of the new node (default: that of the old one)
    ///
    /// 1.35.2, or 1.35 for the release of the API servers. The control plane must have it first.
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    to: Option<String>,
    #[command(flatten)]
    planning: PlanArgs,
    /// Rebuild a healthy node on the same machine
    ///
    /// The node leaves the cluster before it rejoins. If it is an etcd member, etcd has one member fewer meanwhile.
    #[arg(long = "in-place")]
    in_place: bool,
    /// Allow moving aside the failed member's data on the machine
    #[arg(long = "discard-data")]
    discard_data: bool,
    /// Confirm that the unreachable old machine of NODE is powered off
    #[arg(long, value_name = "NODE")]
    fenced: Option<String>,
    /// Give up local and hostPath volumes that have their data on the old machine
    #[arg(long)]
    abandon_volumes: bool,
    /// Accept only the host key with this fingerprint (SHA256:…)
    ///
    /// The run is refused if the new machine presents any other key. --plan shows the fingerprint.
    #[arg(long, value_name = "FINGERPRINT", hide_short_help = true)]
    host_key: Option<String>,
    #[command(flatten)]
    skipped: SkippedChecks,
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
    let target = args.with.as_deref().unwrap_or(&args.node);
    // Only the operation may accept the new host key of its target, after it has checked the
    // machine.
    operation
        .connection
        .accept_new_host_key
        .retain(|host| host != target);

    let options = ReplaceOptions {
        node: args.node.clone(),
        with: args.with.clone(),
        to: args.to.clone(),
        in_place: args.in_place,
        discard_data: args.discard_data,
        accept_new_host_key: args
            .operation
            .connection
            .accept_new_host_key
            .iter()
            .any(|host| host == target),
        host_key: args.host_key.clone(),
        drain: args.draining.settings(&args.skipped),
        fenced: is_fenced(args.fenced.as_deref(), &args.node)?,
        abandon_volumes: args.abandon_volumes,
        despite_others: args.skipped.contains(SafetyCheck::OtherOperators),
        hooks: args.guards.hooks(context),
        backup_age: args.guards.backup.age_limit(&args.skipped)?,
        ready_timeout: args.patience.limit(),
    };

    let site = args.planning.site(&operation, context)?;
    let mode = args.planning.mode();
    args.operation.execute(options, mode, &site, context)
}
