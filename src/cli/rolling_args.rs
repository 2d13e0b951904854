//! Arguments of commands that change all nodes, a few at a time.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::DrainFlags;
use crate::cli::node_args::{ReadyTimeoutArg, SafetyArgs};
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::skip_check::{SafetyCheck, SkippedChecks};
use crate::cli::values::parse_time;
use crate::facts::node::disruption_budget::{BudgetShare, DisruptionLimit};
use crate::language::inventory::UnknownNamePolicy;
use crate::step_engine::RunMode;
use crate::step_engine::cluster_site::ClusterSite;
use crate::steps::rolling::RollingOptions;
use clap::Args;
use kopsrun_health::window::WeeklyHours;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct RollingArgs {
    #[command(flatten)]
    planning: PlanArgs,
    /// How many worker nodes may be unavailable at once, such as 2 or 10%
    #[arg(long = "max-unavailable", value_name = "N|P%", default_value = "1")]
    max_unavailable: BudgetShare,
    /// How many worker nodes may be unavailable at once in one zone
    ///
    /// The zone is the node label topology.kubernetes.io/zone.
    #[arg(help_heading = "Pace", long = "max-per-zone", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    max_per_zone: Option<u16>,
    /// How long to watch a finished node before starting the next one
    #[arg(help_heading = "Pace", long, value_name = "TIME", default_value = "10s", value_parser = parse_time)]
    soak: Duration,
    /// How long to wait between nodes
    #[arg(help_heading = "Pace", long, value_name = "TIME", default_value = "0s", value_parser = parse_time)]
    pause: Duration,
    /// Start work on a node only during this maintenance window
    ///
    /// Example: 'sat-sun 01:00-05:00 Europe/Berlin'.
    #[arg(help_heading = "Pace", long, value_name = "HOURS")]
    window: Option<WeeklyHours>,
    /// Ask for confirmation before each node
    #[arg(help_heading = "Pace", long = "confirm-each")]
    confirm_each: bool,
    #[command(flatten)]
    pub(crate) skipped: SkippedChecks,
    #[command(flatten)]
    ready_timeout: ReadyTimeoutArg,
    #[command(flatten)]
    safety: SafetyArgs,
    #[command(flatten)]
    draining: DrainFlags,
    #[command(flatten)]
    pub(crate) operation: OperationArgs,
}

impl RollingArgs {
    pub(crate) fn mode(&self) -> RunMode {
        self.planning.mode()
    }

    pub(crate) fn site(&self, context: &CommandContext) -> Result<ClusterSite, CliFailure> {
        self.planning.site(&self.operation, context)
    }

    pub(crate) fn options(
        &self,
        site: &ClusterSite,
        context: &CommandContext,
    ) -> Result<RollingOptions, CliFailure> {
        let limit = self.operation.hosts.limit.as_deref();
        let chosen = site
            .inventory
            .select("all", limit, UnknownNamePolicy::Fault)?;

        Ok(RollingOptions {
            hosts: chosen.hosts.iter().map(ToString::to_string).collect(),
            window: self.window.clone(),
            drain: self.draining.settings(&self.skipped),
            budget: DisruptionLimit {
                total: self.max_unavailable,
                zone: self.max_per_zone.map(usize::from),
            },
            hooks: self.safety.hooks(context),
            backup_age: self.safety.backup.age_limit(&self.skipped)?,
            soak: self.soak,
            pause: self.pause,
            ready_timeout: self.ready_timeout.limit(),
            confirm_each: self.confirm_each,
            despite_others: self.skipped.contains(SafetyCheck::OtherOperators),
        })
    }
}
