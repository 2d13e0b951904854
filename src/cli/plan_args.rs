//! `--plan`, `--yes` and `--from-report`, which mean the same for every operation.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::operation_args::{OperationArgs, file_failure};
use super::warnings;
use crate::state::StateRecording;
use crate::step_engine::RunMode;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::suggest_command;
use clap::Args;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    /// Show the plan without changing anything
    #[arg(long)]
    pub plan: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Make the plan from a file of `doctor --report`, without the cluster
    #[arg(long, value_name = "FILE", requires = "plan", hide_short_help = true)]
    from_report: Option<PathBuf>,
}

impl PlanArgs {
    pub(crate) fn mode(&self) -> RunMode {
        RunMode {
            plan_only: self.plan,
            yes: self.yes,
        }
    }

    /// Refuses `--from-report` for a command that takes a backup set. Looking for the set would use
    /// this controller's own inventory.
    pub(crate) fn refuse_report(&self) -> Result<(), CliFailure> {
        if self.from_report.is_none() {
            return Ok(());
        }
        let message = "this plan needs a backup set, which no report has";
        Err(CliFailure::new(ExitKind::Input, message))
    }

    /// Builds the site of the inventory, or that of the report.
    pub(crate) fn site(
        &self,
        operation: &OperationArgs,
        context: &CommandContext,
    ) -> Result<ClusterSite, CliFailure> {
        match &self.from_report {
            Some(path) => build_recorded_site(path, operation, context),
            None => operation.site(context),
        }
    }
}

/// The part of a report that plans need.
#[derive(Deserialize)]
struct ReportFile {
    cluster: StateRecording,
}

/// Builds a site that has the inventory and the facts of a report, and that reaches no host.
pub(crate) fn build_recorded_site(
    path: &Path,
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<ClusterSite, CliFailure> {
    if !operation.hosts.inventory.is_empty() {
        warnings::show("the inventory is not used: the report has its own", context);
    }

    let recording = read_report(path, context)?;
    warnings::show(
        "this is about the cluster in the report: don't run the suggested commands on yours",
        context,
    );
    let empty = operation.site_of(Arc::default(), String::new(), context)?;
    let site = recording.to_site(&empty);
    site.map_err(|why| file_failure(path, &why.message))
}

fn read_report(path: &Path, context: &CommandContext) -> Result<StateRecording, CliFailure> {
    let text = std::fs::read(context.path(path));
    let text = text.map_err(|error| file_failure(path, &error.to_string()))?;
    let report: ReportFile = serde_json::from_slice(&text).map_err(|error| {
        CliFailure::new(
            ExitKind::Input,
            format!(
                "{} is not a report of this kopsrun version: {error}",
                path.display()
            ),
        )
        .hint(suggest_command(
            "use the version that the file names, or write a new report",
            "kopsrun doctor --report FILE",
        ))
    })?;
    Ok(report.cluster)
}
