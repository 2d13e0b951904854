//! `kopsrun certs`: inspects, renews and rotates certificates.

mod check;
mod list;
mod renew;
mod rotate;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::{Args, Subcommand};

/// List, check, renew and rotate certificates
#[derive(Debug, Args)]
pub(crate) struct CertsArgs {
    #[command(subcommand)]
    verb: CertsCommand,
}

#[derive(Debug, Subcommand)]
enum CertsCommand {
    List(list::ListCertsArgs),
    Check(check::CheckCertsArgs),
    Renew(renew::RenewCertsArgs),
    Rotate(rotate::RotateCertsArgs),
}

pub(super) fn run(args: &CertsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        CertsCommand::List(args) => list::run(args, context),
        CertsCommand::Check(args) => check::run(args, context),
        CertsCommand::Renew(args) => renew::run(args, context),
        CertsCommand::Rotate(args) => rotate::run(args, context),
    }
}
