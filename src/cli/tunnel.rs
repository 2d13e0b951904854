//! `kopsrun tunnel` and `kopsrun kubeconfig`: ways into the cluster for other programs.

use super::block_on;
use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::operation_args::{OperationArgs, wrong};
use super::vault::files;
use crate::operations::tunnel::{self, TunnelTarget};
use crate::secret::Secret;
use clap::Args;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tokio::net::TcpListener;

const TUNNEL: &str = "\
Examples:
  kopsrun tunnel api -i inventory.yml            then, as it says: export KUBECONFIG=...; kubectl get nodes
  kopsrun tunnel etcd -i inventory.yml --port 2379
  kopsrun tunnel node4:10250 -i inventory.yml

Every connection goes through a host of the control plane that lives at that moment, so it may lose some of them. Ctrl-C ends
it.";

const KUBECONFIG: &str = "\
Examples:
  kopsrun kubeconfig -i inventory.yml --to ~/.kube/config
  kopsrun kubeconfig -i inventory.yml --server https://api.example.com:6443

It is an administrator's: keep it as you keep passwords. Without --server it names the first API server that answers.";

/// Open a port of this machine that leads to the API server, to etcd, or to an address in the cluster
#[derive(Debug, Args)]
#[command(after_help = TUNNEL)]
pub(super) struct TunnelArgs {
    /// api, etcd, or HOST:PORT as the control plane's hosts see it
    end: TunnelTarget,
    /// The port on this machine; otherwise a free one
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = 0,
        hide_default_value = true
    )]
    port: u16,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Write an administrator's kubeconfig, as it lies on the control plane, with an address that works from here
#[derive(Debug, Args)]
#[command(after_help = KUBECONFIG)]
pub(super) struct KubeconfigArgs {
    /// The API server's address; otherwise that of the first host of the control plane that answers
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// The file, readable for you alone; otherwise standard output
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn tunnel(args: &TunnelArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let (listener, port) = listen(args.port).await?;
        let dialer = tunnel::open(&site, &args.end).await?;
        context.print(&format!(
            "127.0.0.1:{port} leads there, now through {}\n",
            dialer.host()
        ))?;
        let mut access = None;
        if args.end == TunnelTarget::Api {
            let url = format!("https://127.0.0.1:{port}");
            let text = tunnel::kubeconfig(&site, &url).await?;
            let file = context.state().join(format!("tunnel-{port}.conf"));
            write(&file, &text, context)?;
            context.print(&format!("export KUBECONFIG={}\n", file.display()))?;
            access = Some(file);
        }
        tunnel::carry(listener, dialer, &context.cancel).await;
        if let Some(file) = access {
            std::fs::remove_file(&file).map_err(|error| wrong(&file, &error.to_string()))?;
        }
        Ok(0)
    })
}

/// A port of this machine, for this machine alone; 0: a free one.
pub(super) async fn listen(port: u16) -> Result<(TcpListener, u16), CliFailure> {
    let listener = TcpListener::bind(("127.0.0.1", port)).await;
    let listener = listener.map_err(|error| {
        CliFailure::new(
            ExitKind::Input,
            format!("port {port} can't be opened: {error}"),
        )
    })?;
    let port = listener.local_addr().map_or(port, |address| address.port());
    Ok((listener, port))
}

pub(super) fn kubeconfig(
    args: &KubeconfigArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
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
fn write(file: &Path, text: &Secret<String>, context: &CommandContext) -> Result<(), CliFailure> {
    let failed = |error: std::io::Error| wrong(file, &error.to_string());
    if let Some(dir) = file.parent() {
        std::fs::create_dir_all(dir).map_err(failed)?;
    }
    if file.exists() {
        std::fs::set_permissions(file, Permissions::from_mode(0o600)).map_err(failed)?;
    }
    files::write(file, text.expose().as_bytes(), context)
}
