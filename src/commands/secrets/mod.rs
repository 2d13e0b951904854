//! `kopsrun secrets`: the encryption of Secrets in etcd.

mod rotate;
mod status;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::{Args, Subcommand};

/// Show and rotate the keys that encrypt Secrets in etcd
#[derive(Debug, Args)]
pub(crate) struct SecretsArgs {
    #[command(subcommand)]
    verb: SecretsCommand,
}

#[derive(Debug, Subcommand)]
enum SecretsCommand {
    Status(status::SecretsStatusArgs),
    Rotate(rotate::RotateSecretsArgs),
}

pub(super) fn run(args: &SecretsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        SecretsCommand::Status(args) => status::run(args, context),
        SecretsCommand::Rotate(args) => rotate::run(args, context),
    }
}
