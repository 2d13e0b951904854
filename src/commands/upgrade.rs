//! `kopsrun upgrade`: Kubernetes to another version, node by node.

use super::node::DrainFlags;
use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::{ReadyTimeoutArg, SafetyArgs, duration};
use crate::cli::operation_args::OperationArgs;
use crate::language::inventory::UnknownNamePolicy;
use crate::operations::node::disruption_budget::{BudgetShare, DisruptionLimit};
use crate::operations::node::upgrade::{self, UpgradeOptions};
use clap::Args;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  kopsrun upgrade --to v1.34.2 -i inventory.yml --plan
  kopsrun upgrade --to v1.34.2 -i inventory.yml --max-unavailable 10% --max-per-zone 2
  kopsrun upgrade --to v1.34.2 -i inventory.yml --limit node4 --before-node drain-balancer.yml
  kopsrun upgrade --to v1.33.6 -i inventory.yml --back --limit node4       to what it had before

The new software goes to all machines first. Then control planes one at a time, the one with etcd's leader last; one worker, to
see how it goes; then the others as the budgets allow. Each is drained, gets its software and takes pods again only when it is fit
for work. The first failure ends it, and the same command, or kopsrun resume, goes on there.

What installs the software is the variable `provisioner` of the hosts: binaries (from the controller's directory
kubernetes_programs), kubeadm (packages), kubespray (kubespray_dir), or the path of a playbook. Only kubespray upgrades etcd too.";

/// Upgrade Kubernetes node by node, while what runs on it goes on
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UpgradeArgs {
    /// The version that the nodes get
    #[arg(long, value_name = "VERSION")]
    to: String,
    /// Go back to programs that the nodes had before
    #[arg(long)]
    back: bool,
    /// Show the plan; change nothing
    #[arg(long)]
    plan: bool,
    /// Don't ask before the first change
    #[arg(short, long)]
    yes: bool,
    /// How many workers may be out of service at once: a number, or a share of them (10%)
    #[arg(long = "max-unavailable", value_name = "N|P%", default_value = "1")]
    max_unavailable: BudgetShare,
    /// How many of them in one zone (label topology.kubernetes.io/zone)
    #[arg(long = "max-per-zone", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    max_per_zone: Option<u16>,
    /// How long a node is watched at work before the next one
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    soak: Duration,
    /// How long to wait between nodes
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration)]
    pause: Duration,
    /// Ask before each node
    #[arg(long = "confirm-each")]
    confirm_each: bool,
    #[command(flatten)]
    patience: ReadyTimeoutArg,
    #[command(flatten)]
    guards: SafetyArgs,
    #[command(flatten)]
    draining: DrainFlags,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &UpgradeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let limit = args.operation.hosts.limit.as_deref();
    let chosen = site
        .inventory
        .select("all", limit, UnknownNamePolicy::Fault)?;
    let options = UpgradeOptions {
        to: args.to.clone(),
        hosts: chosen.hosts.iter().map(ToString::to_string).collect(),
        back: args.back,
        drain: args.draining.settings(),
        budget: DisruptionLimit {
            total: args.max_unavailable,
            zone: args.max_per_zone.map(usize::from),
        },
        hooks: args.guards.hooks(context),
        backup_age: args.guards.backup_age(),
        soak: args.soak,
        pause: args.pause,
        ready_timeout: args.patience.limit(),
        confirm_each: args.confirm_each,
        despite_others: args.draining.despite_others,
        plan_only: args.plan,
        yes: args.yes,
    };
    args.operation
        .carry_out((upgrade::COMMAND, upgrade::run), &options, &site, context)
}
