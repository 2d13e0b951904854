//! `kopsrun patch`: updates of the operating system, node by node.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::rolling_args::RollingArgs;
use crate::operations::node::patch::{self, PatchOptions, RebootPolicy};
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun patch -i inventory.yml --plan
  kopsrun patch -i inventory.yml --security --advisory trivy.json
  kopsrun patch -i inventory.yml --packages libssl3,openssl --limit node4

Packages are downloaded on all hosts first (apt or dnf). Then each node is drained, updated, rebooted if it needs that, and
takes pods again when it works. The first node that doesn't come back ends the run; the same command goes on there.
Held packages, kubelet, kubeadm, kubectl and etcd stay as they are unless --packages names them.";

/// Install updates of the operating system, node by node, while workloads go on
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PatchArgs {
    /// Only packages that have a security update
    #[arg(long)]
    security: bool,
    /// Only these packages, also when they are held
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    packages: Vec<String>,
    /// When a node is rebooted
    #[arg(long, value_name = "WHEN", default_value = "if-needed", value_parser = ["if-needed", "always", "never"])]
    reboot: String,
    /// Report for each node which of these findings are fixed: Trivy's JSON, OVAL results, or one CVE id a line
    #[arg(long, value_name = "FILE")]
    advisory: Option<PathBuf>,
    #[command(flatten)]
    rolling: RollingArgs,
}

pub(super) fn run(args: &PatchArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let operation = &args.rolling.operation;
    let site = operation.site(context)?;
    let options = PatchOptions {
        security: args.security,
        packages: args.packages.clone(),
        reboot: match args.reboot.as_str() {
            "always" => RebootPolicy::Always,
            "never" => RebootPolicy::Never,
            _ => RebootPolicy::IfNeeded,
        },
        advisory: args.advisory.as_deref().map(|file| context.path(file)),
        rolling: args.rolling.options(&site, context)?,
    };
    operation.carry_out((patch::COMMAND, patch::run), &options, &site, context)
}
