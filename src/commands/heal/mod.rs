//! `kopsrun heal`: watches nodes and heals them.

pub(super) mod daemon;
mod import;
mod manifests;
mod simulate;
mod status;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use clap::{Args, Subcommand};
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun heal -c heal.yml -i inventory.yml --plan      every verdict, and what would be done; exit code 2 if anything
  kopsrun heal -c heal.yml -i inventory.yml             watch and heal until stopped
  kopsrun heal explain node4 -c heal.yml -i inventory.yml
  kopsrun heal pause --for 2h -m 'switches are replaced' -i inventory.yml

It only plans until `mode: act` is written in the settings. docs/healing.md tells of checks, guards and steps.";

/// Watch nodes, and heal those that are sick
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct HealArgs {
    #[command(subcommand)]
    verb: Option<HealCommand>,
    #[command(flatten)]
    run: HealRunArgs,
}

#[derive(Debug, Args)]
struct HealRunArgs {
    /// The settings: rules, checks, steps
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// Look once, do what is to be done, and end: for cron
    #[arg(long, conflicts_with = "plan")]
    once: bool,
    /// Look once and show every verdict and what would be done; exit code 2 if anything
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

#[derive(Debug, Subcommand)]
enum HealCommand {
    Agent(Box<HealAgentArgs>),
    Status(status::HealStatusArgs),
    Explain(Box<HealExplainArgs>),
    Pause(status::PauseArgs),
    Resume(status::ResumeHealingArgs),
    Now(status::HealNowArgs),
    Simulate(simulate::SimulateArgs),
    Import(import::ImportArgs),
    Manifests(manifests::ManifestsArgs),
}

/// Heal one node, from the node itself: a loop on each, as the node service checker has it
#[derive(Debug, Args)]
struct HealAgentArgs {
    /// The node, as Kubernetes calls it
    #[arg(long, value_name = "NODE", env = "KOPSRUN_NODE")]
    node: String,
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Say what is thought of a node, and what keeps it from being healed
#[derive(Debug, Args)]
struct HealExplainArgs {
    /// As Kubernetes calls it
    node: String,
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &HealArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        None => daemon::run(&args.run, context),
        Some(HealCommand::Agent(args)) => daemon::agent(args, context),
        Some(HealCommand::Explain(args)) => daemon::explain(args, context),
        Some(HealCommand::Status(args)) => status::status(args, context),
        Some(HealCommand::Pause(args)) => status::pause(args, context),
        Some(HealCommand::Resume(args)) => status::resume(args, context),
        Some(HealCommand::Now(args)) => status::heal_now(args, context),
        Some(HealCommand::Simulate(args)) => simulate::run(args, context),
        Some(HealCommand::Import(args)) => import::run(args, context),
        Some(HealCommand::Manifests(args)) => manifests::run(args, context),
    }
}
