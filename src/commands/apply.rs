//! `kopsrun apply`: creates the cluster that the inventory declares, or makes the cluster match it.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::rolling_args::RollingArgs;
use crate::cli::skip_check::{CONTROL_PLANE_CHECKS, SafetyCheck, offer_checks};
use crate::cli::values::{parse_days, parse_version};
use crate::operations::apply::{self, ApplyOptions};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun apply -i inventory.yml --plan  # exit code 0: in line, 2: drift
  kopsrun apply -i inventory.yml
  kopsrun apply -i inventory.yml --prune  # also remove a node that it lacks
  kopsrun apply -i inventory.yml --plan --output json

On empty machines, this command creates a cluster with kubeadm. Otherwise it
compares the cluster with the inventory, and shows one plan:
- new hosts join, etcd members one at a time
- nodes get their node_labels and node_taints
- with --prune, nodes and etcd members that the inventory lacks are removed
- certificates that expire soon are renewed
- flags, kubelet settings and add-ons are changed, one node at a time
- nodes are upgraded to kube_version; a downgrade is refused

It repairs nothing: an unreachable host stops it, unless --limit leaves that
host out. After an interruption, run the same command again.

See docs/apply.md for the details.";

/// Create the cluster, or make it match the inventory
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("skip_check", offer_checks(CONTROL_PLANE_CHECKS)))]
pub(crate) struct ApplyArgs {
    /// Remove nodes and etcd members that the inventory's groups lack
    #[arg(long, conflicts_with = "limit")]
    prune: bool,
    /// Refuse if more hosts than this would be removed
    #[arg(long, value_name = "N", default_value_t = 1, requires = "prune")]
    max_prune: usize,
    /// Confirm that this unreachable node to remove is powered off
    ///
    /// Can be repeated.
    #[arg(long, value_name = "NODE", requires = "prune")]
    fenced: Vec<String>,
    /// Give up local and hostPath volumes that have their data on the removed hosts
    #[arg(long, requires = "prune")]
    abandon_volumes: bool,
    /// Refuse if the hosts have no cluster, instead of creating one
    #[arg(long)]
    no_create: bool,
    /// Renew certificates that expire within this time [default: 30d]
    #[arg(long, value_name = "TIME", value_parser = parse_days, hide_short_help = true)]
    renew_within: Option<i64>,
    /// Release to use for an intermediate minor version (one for each)
    #[arg(long, value_name = "VERSION", value_delimiter = ',', value_parser = parse_version, hide_short_help = true)]
    via: Vec<String>,
    /// Overwrite settings that were changed by hand on the nodes
    #[arg(long)]
    discard_edits: bool,
    #[command(flatten)]
    rolling: RollingArgs,
}

pub(super) fn run(args: &ApplyArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let operation = &args.rolling.operation;
    let site = args.rolling.site(context)?;
    let mut options = ApplyOptions {
        prune: args.prune.then_some(args.max_prune),
        fenced: args.fenced.clone(),
        abandon_volumes: args.abandon_volumes,
        no_create: args.no_create,
        is_limited: operation.hosts.limit.is_some(),
        renew_within: args.renew_within.unwrap_or(apply::RENEW_WITHIN),
        via: args.via.clone(),
        discard_edits: args.discard_edits,
        without_trial: args.rolling.skipped.contains(SafetyCheck::TrialStart),
        rolling: args.rolling.options(&site, context)?,
    };

    if !options.is_limited {
        // Without the hosts, a later run counts as a retry of this one even if the inventory
        // changed.
        options.rolling.hosts.clear();
    } else if options.rolling.hosts.is_empty() {
        return Err(CliFailure::no_hosts(&site.inventory));
    }

    operation.execute(options, args.rolling.mode(), &site, context)
}
