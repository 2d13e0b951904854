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
  kopsrun heal --config heal.yml -i inventory.yml --plan  # what would be done
  kopsrun heal --config heal.yml -i inventory.yml  # heal until stopped
  kopsrun heal status node4 --config heal.yml -i inventory.yml
  kopsrun heal --config new.yml --history /var/log/kopsrun/heal.jsonl
  kopsrun heal --config heal.yml --node node4  # on node4 itself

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
    /// Show each node's health and next step without changing anything
    ///
    /// The exit code is 2 if a step is due.
    #[arg(long)]
    plan: bool,
    /// Show what these settings would have done, from the audit log of a daemon
    ///
    /// The log is `audit` in the daemon's settings. A daemon in plan mode also writes one.
    #[arg(long, value_name = "FILE", conflicts_with = "once")]
    history: Option<PathBuf>,
    /// Run on this node, and heal only this node
    #[arg(long, value_name = "NODE", conflicts_with_all = ["once", "plan", "history"])]
    node: Option<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

#[derive(Debug, Subcommand)]
enum HealCommand {
    Status(status::HealStatusArgs),
    Pause(status::PauseArgs),
    Resume(status::ResumeHealingArgs),
    Now(status::HealNowArgs),
    Import(import::ImportArgs),
    Manifests(manifests::ManifestsArgs),
}

pub(super) fn run(args: &HealArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        None => daemon::run(&args.run, context),
        Some(HealCommand::Status(args)) => status::status(args, context),
        Some(HealCommand::Pause(args)) => status::pause(args, context),
        Some(HealCommand::Resume(args)) => status::resume(args, context),
        Some(HealCommand::Now(args)) => status::heal_now(args, context),
        Some(HealCommand::Import(args)) => import::run(args, context),
        Some(HealCommand::Manifests(args)) => manifests::run(args, context),
    }
}
