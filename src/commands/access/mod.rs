//! `kopsrun access`: connections to the cluster for kubectl, browsers and other programs.

mod dashboard;
mod kubeconfig;
mod tunnel;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::{Args, Subcommand};

/// Export a kubeconfig, or open a tunnel or the dashboard
#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    #[command(subcommand)]
    verb: AccessCommand,
}

#[derive(Debug, Subcommand)]
enum AccessCommand {
    Kubeconfig(kubeconfig::KubeconfigArgs),
    Tunnel(tunnel::TunnelArgs),
    Dashboard(dashboard::DashboardArgs),
}

pub(super) fn run(args: &AccessArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        AccessCommand::Kubeconfig(args) => kubeconfig::run(args, context),
        AccessCommand::Tunnel(args) => tunnel::run(args, context),
        AccessCommand::Dashboard(args) => dashboard::run(args, context),
    }
}
