//! `kopsrun patch`: installs operating system updates, node by node.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::rolling_args::RollingArgs;
use crate::cli::skip_check::{NODE_CHECKS, offer_checks};
use crate::operations::patch::{PatchOptions, RebootPolicy};
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun patch -i inventory.yml --plan
  kopsrun patch -i inventory.yml --security --advisory trivy.json
  kopsrun patch -i inventory.yml --package libssl3,openssl --limit node4

Packages are first downloaded on all hosts (apt or dnf). Then each node is
drained, updated, rebooted if needed, and uncordoned once it is healthy. The
run stops at the first node that does not come back. Run the same command again
to continue from that node.

Held packages, kubelet, kubeadm, kubectl and etcd are updated only if you list
them in --package.";

/// Install operating system updates, node by node
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("skip_check", offer_checks(NODE_CHECKS)))]
pub(crate) struct PatchArgs {
    /// Install only security updates
    #[arg(long)]
    security: bool,
    /// Update only these packages, even if they are held
    #[arg(long = "package", value_name = "NAME", value_delimiter = ',')]
    packages: Vec<String>,
    /// When to reboot a node
    #[arg(long, value_name = "WHEN", default_value = "if-needed", value_parser = ["if-needed", "always", "never"])]
    reboot: String,
    /// Report for each node which vulnerabilities in this file are fixed
    ///
    /// The file contains Trivy JSON, OVAL results, or one CVE id per line.
    #[arg(long, value_name = "FILE")]
    advisory: Option<PathBuf>,
    #[command(flatten)]
    rolling: RollingArgs,
}

pub(super) fn run(args: &PatchArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let operation = &args.rolling.operation;
    let site = args.rolling.site(context)?;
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
    operation.execute(options, args.rolling.mode(), &site, context)
}
