//! `kopsrun access tunnel`: forwards a local port into the cluster for other programs.

use super::kubeconfig;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::{OperationArgs, file_failure};
use crate::cli::slow_hosts;
use crate::tools::tunnel::{self, TunnelTarget};
use clap::Args;
use tokio::net::TcpListener;

const TUNNEL: &str = "\
Examples:
  kopsrun access tunnel api -i inventory.yml  # prints the KUBECONFIG to use with kubectl
  kopsrun access tunnel service/grafana:80 -n monitoring -i inventory.yml
  kopsrun access tunnel etcd -i inventory.yml --port 2379
  kopsrun access tunnel node4:10250 -i inventory.yml

Each connection goes through a control-plane node that is reachable at that
time, so the tunnel survives the failure of some of them. Press Ctrl-C to stop.";

/// Forward a local port to the API, etcd or a Service
#[derive(Debug, Args)]
#[command(after_help = TUNNEL)]
pub(crate) struct TunnelArgs {
    /// Target: api, etcd, service/NAME[:PORT], or HOST:PORT as the control plane sees it
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "TARGET")]
    end: TunnelTarget,
    /// Namespace of the Service [default: default]
    #[arg(short, long, value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// Local port to listen on [default: a free port]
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

pub(super) fn run(args: &TunnelArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let mut target = args.end.clone();
    match (&mut target, &args.namespace) {
        (TunnelTarget::Service { namespace, .. }, Some(given)) => namespace.clone_from(given),
        (_, Some(_)) => {
            let why = "--namespace has no effect without service/NAME";
            return Err(CliFailure::new(ExitKind::Usage, why));
        }
        (_, None) => {}
    }

    let site = args.operation.site(context)?;
    block_on(context, async {
        let (listener, port) = listen(args.port).await?;
        let dialer =
            slow_hosts::with_notice(&site, context, tunnel::open(&site, &target)).await??;
        context.print(&format!(
            "forwarding 127.0.0.1:{port}, currently through {}\n",
            dialer.host()
        ))?;

        let mut access = None;
        if args.end == TunnelTarget::Api {
            let url = format!("https://127.0.0.1:{port}");
            let text = tunnel::kubeconfig(&site, &url).await?;
            let file = context.state().join(format!("tunnel-{port}.conf"));
            kubeconfig::write(&file, &text, context)?;
            context.print(&format!("export KUBECONFIG={}\n", file.display()))?;
            access = Some(file);
        }

        tunnel::forward_connections(listener, dialer, &context.cancel).await;
        if let Some(file) = access {
            std::fs::remove_file(&file).map_err(|error| file_failure(&file, &error.to_string()))?;
        }
        Ok(0)
    })
}

/// Listens on the loopback address, and returns the listener with its port. Port 0 picks a free
/// one.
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
