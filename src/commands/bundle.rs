//! `kopsrun bundle`: packages and images for a cluster without internet access.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::stderr_progress::StderrProgress;
use crate::cli::values::parse_version;
use crate::step_engine::wording::count_of;
use crate::tools::bundle::{self, BundleOptions};
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun bundle --to v1.35 -i inventory.yml  # the newest patch release
  kopsrun bundle --to v1.35.1 -i inventory.yml --host jump1 --output-dir bundles
  kopsrun bundle -i inventory.yml --image quay.io/example/app:2.1 --package nfs-common

The bundle has containerd, kubeadm, kubelet and kubectl with all dependencies.
It has the images of kubeadm, of the API load balancer, and of the inventory's
add-on manifests.

The connected machine must have the distribution, release and architecture of
the nodes. Nothing is installed on it. The nodes are not contacted.

To use the bundle, set the inventory variable kube_bundle to its path, or to a
directory of bundles. Then apply, add-node, replace-node, upgrade and rebuild
need no package repository and no registry.";

/// Create a bundle of packages and images for offline use
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BundleArgs {
    /// Kubernetes version: v1.35 or v1.35.1 [default: kube_version]
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    to: Option<String>,
    /// Download on this host of the inventory [default: the controller]
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// Write the bundle into this directory on the controller
    #[arg(long, value_name = "DIR", default_value = ".")]
    output_dir: PathBuf,
    /// Add this image (can be repeated)
    #[arg(long = "image", value_name = "IMAGE")]
    images: Vec<String>,
    /// Include only packages, for nodes that can reach a registry
    #[arg(long, conflicts_with = "images")]
    no_images: bool,
    /// Add this package and its dependencies (can be repeated)
    #[arg(long = "package", value_name = "NAME", value_delimiter = ',')]
    packages: Vec<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &BundleArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let options = BundleOptions {
        to: args.to.clone(),
        host: args.host.as_deref().unwrap_or("localhost").to_owned(),
        images: args.images.clone(),
        no_images: args.no_images,
        packages: args.packages.clone(),
        directory: context.path(&args.output_dir),
    };

    block_on(context, async {
        let new_bundle =
            bundle::create_bundle(&site, &options, &StderrProgress, &context.cancel).await;
        let new_bundle = new_bundle.map_err(|why| CliFailure {
            kind: if context.cancel.is_cancelled() {
                ExitKind::Interrupted
            } else {
                ExitKind::Failed
            },
            ..why.into()
        })?;

        match context.format {
            OutputFormat::Text => context.print(&format!(
                "wrote {file}\nKubernetes {version} for {}: {}, {}, {} MiB\nSHA-256: {}\n\
                 to use it, set in the inventory:\n  kube_version: {version}\n  kube_bundle: {file}\n",
                new_bundle.platform,
                count_of(new_bundle.packages.len(), "package"),
                count_of(new_bundle.images.len(), "image"),
                new_bundle.size >> 20,
                new_bundle.sha256,
                file = new_bundle.file.display(),
                version = new_bundle.version,
            ))?,
            OutputFormat::Json => context.print_json(&serde_json::json!(new_bundle))?,
        }
        Ok(0)
    })
}
