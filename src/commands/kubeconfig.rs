//! `kopsrun kubeconfig`: an administrator's access for other programs.

use super::vault::files;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::{OperationArgs, file_failure};
use crate::operations::tunnel;
use crate::secret::Secret;
use clap::Args;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const KUBECONFIG: &str = "\
Examples:
  kopsrun kubeconfig -i inventory.yml --to ~/.kube/config
  kopsrun kubeconfig -i inventory.yml --server https://api.example.com:6443

It is an administrator's: keep it as you keep passwords. Without --server it names the first API server that answers.";

/// Write an administrator's kubeconfig, as it lies on the control plane, with an address that works from here
#[derive(Debug, Args)]
#[command(after_help = KUBECONFIG)]
pub(crate) struct KubeconfigArgs {
    /// The API server's address; otherwise that of the first host of the control plane that answers
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// The file, readable for you alone; otherwise standard output
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &KubeconfigArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let server = match &args.server {
            Some(server) => server.clone(),
            None => tunnel::server(&site).await?,
        };
        let text = tunnel::kubeconfig(&site, &server).await?;
        match &args.to {
            Some(file) => {
                let file = context.path(file);
                write(&file, &text, context)?;
                context.print(&format!("{} opens {server}\n", file.display()))?;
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
