//! `kopsrun upgrade`: upgrades Kubernetes to another version, node by node.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::rolling_args::RollingArgs;
use crate::cli::skip_check::{CONTROL_PLANE_CHECKS, SafetyCheck, offer_checks};
use crate::cli::values::parse_version;
use crate::operations::upgrade::UpgradeOptions;
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun upgrade --to 1.34 -i inventory.yml --plan
  kopsrun upgrade --to 1.34.2 -i inventory.yml --limit node4
  kopsrun upgrade --to 1.34.2 -i inventory.yml --max-unavailable 10%
  kopsrun upgrade --to 1.34.2 -i inventory.yml --before-node drain-balancer.yml
  kopsrun upgrade --to v1.36.7 -i inventory.yml --via v1.35.11 --etcd-image registry.k8s.io/etcd:3.6.8-0
  kopsrun upgrade --to v1.33.6 -i inventory.yml --rollback --limit node4  # roll back

The new version is first staged on all machines. Control-plane nodes are
upgraded one at a time: kubespray's first node first, the etcd leader last. One
worker node follows as a test, then the others within --max-unavailable and
--max-per-zone. Each node is drained, upgraded, and uncordoned only when it is
Ready and passes its checks.

The run stops at the first failure. To continue, run the same command again or
use `kopsrun resume`.

Control-plane nodes go through every minor version. Worker nodes get an
intermediate version only where the version skew policy requires it.

Nodes that have packages get the package source of the new version. For other
nodes, set kubespray_dir or kubernetes_programs. The host variable
`provisioner` overrides that choice:
- binaries: from the directory kubernetes_programs on the controller
- kubeadm: from packages
- kubespray: with the checkout in kubespray_dir
- the path of your own playbook";

/// Upgrade Kubernetes node by node while workloads keep running
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("skip_check", offer_checks(CONTROL_PLANE_CHECKS)))]
pub(crate) struct UpgradeArgs {
    /// Target version: 1.35.2, or 1.35 for its newest packages
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    to: String,
    /// Release for an intermediate minor version (default: its newest packages)
    #[arg(long, value_name = "VERSION", value_delimiter = ',', value_parser = parse_version, hide_short_help = true)]
    via: Vec<String>,
    /// Upgrade etcd first, with the binaries in this directory
    ///
    /// Works like `kopsrun etcd upgrade`. The directory contains one etcd release. Can be repeated.
    #[arg(long, value_name = "DIR")]
    etcd_programs: Vec<PathBuf>,
    /// Upgrade etcd static pods first, with this image (can be repeated)
    #[arg(long = "etcd-image", value_name = "IMAGE")]
    etcd_images: Vec<String>,
    /// Roll back to the binaries that the nodes had before
    #[arg(long, conflicts_with_all = ["via", "etcd_programs", "etcd_images"])]
    rollback: bool,
    /// Let kubeadm undo changes that were made by hand on the nodes
    #[arg(long, conflicts_with = "rollback")]
    discard_edits: bool,
    #[command(flatten)]
    rolling: RollingArgs,
}

pub(super) fn run(args: &UpgradeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let operation = &args.rolling.operation;
    let site = args.rolling.site(context)?;
    let options = UpgradeOptions {
        to: args.to.clone(),
        via: args.via.clone(),
        etcd_programs: args
            .etcd_programs
            .iter()
            .map(|dir| context.path(dir))
            .collect(),
        etcd_images: args.etcd_images.clone(),
        back: args.rollback,
        discard_edits: args.discard_edits,
        without_trial: args.rolling.skipped.contains(SafetyCheck::TrialStart),
        rolling: args.rolling.options(&site, context)?,
    };
    operation.execute(options, args.rolling.mode(), &site, context)
}
