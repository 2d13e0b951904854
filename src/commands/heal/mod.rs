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
  kopsrun heal -c heal.yml -i inventory.yml --plan      show health and next steps; exit code 2 if a step is due
  kopsrun heal -c heal.yml -i inventory.yml             monitor and heal until stopped
  kopsrun heal explain node4 -c heal.yml -i inventory.yml
  kopsrun heal pause --for 2h -m 'replacing switches' -i inventory.yml

Nothing is healed until you set `mode: act` in the settings. See docs/healing.md for checks, guards and steps.";

/// Monitor nodes and heal the unhealthy ones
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
    /// Settings file with the rules, checks and remediation steps
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// Check once, remediate if needed, and exit (for cron)
    #[arg(long, conflicts_with = "plan")]
    once: bool,
    /// Check once and show each node's health and next step, without changing anything. Exit code 2 if a step is due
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

/// Run on a node and heal only that node
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun heal agent -c heal.yml --node node4")]
struct HealAgentArgs {
    /// Name of the node in Kubernetes
    #[arg(long, value_name = "NODE", env = "KOPSRUN_NODE")]
    node: String,
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Show a node's health and what blocks its remediation
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun heal explain node4 -c heal.yml -i inventory.yml")]
struct HealExplainArgs {
    /// Name of the node in Kubernetes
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
