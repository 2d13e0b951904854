//! Arguments of commands that change all nodes, a few at a time.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::node_args::DrainFlags;
use crate::cli::node_args::{ReadyTimeoutArg, SafetyArgs, duration};
use crate::cli::operation_args::OperationArgs;
use crate::language::inventory::UnknownNamePolicy;
use crate::operations::engine::cluster_site::ClusterSite;
use crate::operations::node::disruption_budget::{BudgetShare, DisruptionLimit};
use crate::operations::node::rolling::RollingOptions;
use clap::Args;
use kopsrun_health::prometheus::CRITICAL_ALERTS;
use kopsrun_health::window::WeeklyHours;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct RollingArgs {
    /// Show the plan; change nothing
    #[arg(long)]
    plan: bool,
    /// Don't ask before the first change
    #[arg(short, long)]
    yes: bool,
    /// How many workers may be out of service at once: a number, or a share of them (10%)
    #[arg(long = "max-unavailable", value_name = "N|P%", default_value = "1")]
    max_unavailable: BudgetShare,
    /// How many of them in one zone (label topology.kubernetes.io/zone)
    #[arg(long = "max-per-zone", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    max_per_zone: Option<u16>,
    /// How long a node is watched at work before the next one
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    soak: Duration,
    /// How long to wait between nodes
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration)]
    pause: Duration,
    /// Begin nodes only in these hours, like 'sat-sun 01:00-05:00 Europe/Berlin'
    #[arg(long, value_name = "HOURS")]
    window: Option<WeeklyHours>,
    /// Begin no node while this Prometheus has a result for --gate-query
    #[arg(long, value_name = "URL")]
    gate: Option<String>,
    /// What --gate is asked
    #[arg(long, value_name = "PROMQL", requires = "gate", default_value = CRITICAL_ALERTS)]
    gate_query: String,
    /// Ask before each node
    #[arg(long = "confirm-each")]
    confirm_each: bool,
    #[command(flatten)]
    patience: ReadyTimeoutArg,
    #[command(flatten)]
    guards: SafetyArgs,
    #[command(flatten)]
    draining: DrainFlags,
    #[command(flatten)]
    pub(crate) operation: OperationArgs,
}

impl RollingArgs {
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
            gate: self.gate.clone().map(|url| (url, self.gate_query.clone())),
            drain: self.draining.settings(),
            budget: DisruptionLimit {
                total: self.max_unavailable,
                zone: self.max_per_zone.map(usize::from),
            },
            hooks: self.guards.hooks(context),
            backup_age: self.guards.backup_age(),
            soak: self.soak,
            pause: self.pause,
            ready_timeout: self.patience.limit(),
            confirm_each: self.confirm_each,
            despite_others: self.draining.despite_others,
            plan_only: self.plan,
            yes: self.yes,
        })
    }
}
