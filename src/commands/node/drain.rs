//! `kopsrun node drain`: moves the pods of a node as their budgets allow.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::operations::node::drain::DrainSettings;
use crate::operations::node::remove::{self, RemoveGoal, RemoveOptions};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun node drain node4 -i inventory.yml --plan
  kopsrun node drain node4 -i inventory.yml --delete-emptydir-data --drain-timeout 900
  kopsrun node uncordon node4 -i inventory.yml

Pods of DaemonSets and static pods stay. The others are evicted, which keeps to their PodDisruptionBudgets; what a budget
forbids is asked for again. When the time is up, the node takes pods again, and you are told which budget of whom it was.";

/// How pods are moved; the names are kubectl's.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Pods")]
pub(crate) struct DrainFlags {
    /// Data in emptyDir volumes may be lost
    #[arg(long = "delete-emptydir-data")]
    emptydir: bool,
    /// Pods that no controller makes anew may be lost
    #[arg(long)]
    force: bool,
    /// Seconds that each pod has to end, instead of its own
    #[arg(long = "grace-period", value_name = "SECONDS")]
    grace: Option<u32>,
    /// Seconds until it is given up and the node takes pods again
    #[arg(long = "drain-timeout", value_name = "SECONDS", default_value_t = DrainSettings::default().timeout)]
    drain_timeout: u64,
    /// Only pods with these labels
    #[arg(
        long = "pod-selector",
        value_name = "SELECTOR",
        default_value = "",
        hide_default_value = true
    )]
    selector: String,
    /// Go on although others are at work on the nodes: kured, system-upgrade-controller, Cluster API, whoever cordoned one
    #[arg(long = "despite-others", alias = "despite-cordoned")]
    pub despite_others: bool,
}

impl DrainFlags {
    pub(crate) fn settings(&self) -> DrainSettings {
        DrainSettings {
            emptydir: self.emptydir,
            unmanaged: self.force,
            grace: self.grace,
            timeout: self.drain_timeout,
            selector: self.selector.clone(),
        }
    }
}

/// Move the pods of a node elsewhere, as their budgets allow; it takes no new ones
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DrainArgs {
    /// The node, by its name in the inventory or in Kubernetes
    node: String,
    /// Show what would be moved; change nothing
    #[arg(long)]
    plan: bool,
    /// Don't ask before the first change
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    draining: DrainFlags,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &DrainArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let options = RemoveOptions {
        node: args.node.clone(),
        goal: RemoveGoal::Drain,
        drain: args.draining.settings(),
        despite_others: args.draining.despite_others,
        plan_only: args.plan,
        yes: args.yes,
        ..RemoveOptions::default()
    };
    args.operation
        .carry_out((remove::DRAIN, remove::run), &options, &site, context)
}
