//! `kopsrun util`: tools that are rarely needed, and that change no cluster.

pub(super) mod completions;
mod eject;
pub(super) mod lab;
mod man;
mod schema;
mod shadow;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::{Args, Subcommand};

/// Run other tools: step files, completions, lab, shadow
#[derive(Debug, Args)]
pub(crate) struct UtilArgs {
    #[command(subcommand)]
    verb: UtilCommand,
}

#[derive(Debug, Subcommand)]
enum UtilCommand {
    Eject(eject::EjectArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
    Schema(schema::SchemaArgs),
    Lab(lab::LabArgs),
    Shadow(shadow::ShadowArgs),
}

pub(super) fn run(args: &UtilArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        UtilCommand::Eject(args) => eject::run(args, context),
        UtilCommand::Completions(args) => completions::run(args, context),
        UtilCommand::Man(args) => man::run(args, context),
        UtilCommand::Schema(args) => schema::run(args, context),
        UtilCommand::Lab(args) => lab::run(args, context),
        UtilCommand::Shadow(args) => shadow::run(args, context),
    }
}
