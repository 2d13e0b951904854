//! `kopsrun upgrade`: Kubernetes to another version, node by node.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::rolling_args::RollingArgs;
use crate::operations::node::upgrade::{self, UpgradeOptions};
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun upgrade --to v1.34.2 -i inventory.yml --plan
  kopsrun upgrade --to v1.34.2 -i inventory.yml --max-unavailable 10% --max-per-zone 2
  kopsrun upgrade --to v1.34.2 -i inventory.yml --limit node4 --before-node drain-balancer.yml
  kopsrun upgrade --to v1.36.7 -i inventory.yml --via v1.35.11 --etcd-image registry.k8s.io/etcd:3.6.8-0
  kopsrun upgrade --to v1.33.6 -i inventory.yml --back --limit node4       to what it had before

The new software goes to all machines first. Then control planes one at a time, the one with etcd's leader last; one worker, to
see how it goes; then the others as the budgets allow. Each is drained, gets its software and takes pods again only when it is fit
for work. The first failure ends it, and the same command, or kopsrun resume, goes on there. Over several minor versions, control
planes go through each; workers stop only where they would get too old.

What installs the software is the variable `provisioner` of the hosts: binaries (from the controller's directory
kubernetes_programs), kubeadm (packages), kubespray (kubespray_dir), or the path of a playbook.";

/// Upgrade Kubernetes node by node, while what runs on it goes on
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UpgradeArgs {
    /// The version that the nodes get
    #[arg(long, value_name = "VERSION")]
    to: String,
    /// A release of a minor version on the way; one for each
    #[arg(long, value_name = "VERSION", value_delimiter = ',')]
    via: Vec<String>,
    /// Upgrade etcd first, as `etcd upgrade` does: a directory with the programs of one release; may be given several times
    #[arg(long, value_name = "DIR")]
    etcd_programs: Vec<PathBuf>,
    /// The same for static pods
    #[arg(long = "etcd-image", value_name = "IMAGE")]
    etcd_images: Vec<String>,
    /// Go back to programs that the nodes had before
    #[arg(long, conflicts_with_all = ["via", "etcd_programs", "etcd_images"])]
    back: bool,
    #[command(flatten)]
    rolling: RollingArgs,
}

pub(super) fn run(args: &UpgradeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let operation = &args.rolling.operation;
    let site = operation.site(context)?;
    let options = UpgradeOptions {
        to: args.to.clone(),
        via: args.via.clone(),
        etcd_programs: args
            .etcd_programs
            .iter()
            .map(|dir| context.path(dir))
            .collect(),
        etcd_images: args.etcd_images.clone(),
        back: args.back,
        rolling: args.rolling.options(&site, context)?,
    };
    operation.carry_out((upgrade::COMMAND, upgrade::run), &options, &site, context)
}
