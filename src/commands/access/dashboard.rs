//! `kopsrun access dashboard`: makes the Kubernetes dashboard reachable on the controller.

use super::tunnel::listen;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::slow_hosts;
use crate::tools::{dashboard, tunnel};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun access dashboard -i inventory.yml
  kopsrun access dashboard -i inventory.yml --clusterrole cluster-admin  # with write access

Headlamp or the Kubernetes Dashboard must be installed in the cluster. The token
expires after one hour, or when this command exits.";

/// Open Headlamp or the Dashboard with a temporary token
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DashboardArgs {
    /// Local port to listen on [default: a free port]
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = 0,
        hide_default_value = true
    )]
    port: u16,
    /// ClusterRole to grant to the token
    #[arg(long, value_name = "ROLE", default_value = "view")]
    clusterrole: String,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &DashboardArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let (listener, port) = listen(args.port).await?;
        let open =
            slow_hosts::with_notice(&site, context, dashboard::open(&site, &args.clusterrole))
                .await??;
        context.print(&format!(
            "{}://127.0.0.1:{port}/   (press Ctrl-C to stop)\ntoken: {}\n",
            open.scheme,
            open.temporary_account.token.expose()
        ))?;
        tunnel::forward_connections(listener, open.dialer.clone(), &context.cancel).await;
        open.close().await?;
        Ok(0)
    })
}
