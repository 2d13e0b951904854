//! `kopsrun kubeconfig`: an administrator's access for other programs.

use super::vault::files;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::{OperationArgs, file_failure};
use crate::cli::slow_hosts;
use crate::operations::tunnel;
use crate::secret::Secret;
use clap::Args;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const KUBECONFIG: &str = "\
Examples:
  kopsrun kubeconfig -i inventory.yml --to ~/.kube/prod.yml
  kopsrun kubeconfig -i inventory.yml --server https://api.example.com:6443 --to admin.conf

The kubeconfig grants administrator access. Protect it like a password.
It is written to a file or a pipe, but never to a terminal.";

/// Export the admin kubeconfig for use on the controller
///
/// The file comes from a control-plane node. Its server address is replaced with one that the controller can reach.
#[derive(Debug, Args)]
#[command(after_help = KUBECONFIG)]
pub(crate) struct KubeconfigArgs {
    /// API server URL [default: the first control-plane node that answers]
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// Write to this file, readable only by you [default: standard output]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &KubeconfigArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let file = args.to.as_deref().filter(|file| *file != Path::new("-"));
    if context.terminal && file.is_none() {
        let why =
            "the kubeconfig contains an administrator's key, so it is not shown on a terminal";
        return Err(CliFailure::new(ExitKind::Refused, why)
            .hint("write it to a file: kopsrun kubeconfig --to admin.conf"));
    }
    let site = args.operation.site(context)?;
    block_on(context, async {
        let server = match &args.server {
            Some(server) => server.clone(),
            None => slow_hosts::with_notice(&site, context, tunnel::server(&site)).await?,
        };
        let text =
            slow_hosts::with_notice(&site, context, tunnel::kubeconfig(&site, &server)).await?;
        match file {
            Some(file) => {
                let file = context.path(file);
                write(&file, &text, context)?;
                context.print(&format!("wrote {} for {server}\n", file.display()))?;
            }
            None => context.print(text.expose())?,
        }
        Ok(0)
    })
}

/// For its owner alone, also where others could read what was there before.
pub(super) fn write(
    file: &Path,
    text: &Secret<String>,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let failed = |error: std::io::Error| file_failure(file, &error.to_string());
    if let Some(dir) = file.parent() {
        std::fs::create_dir_all(dir).map_err(failed)?;
    }
    if file.exists() {
        std::fs::set_permissions(file, Permissions::from_mode(0o600)).map_err(failed)?;
    }
    files::write(file, text.expose().as_bytes(), context)
}
