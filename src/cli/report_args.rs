//! `--from-report`: a plan from the file of `doctor --report`, without the cluster.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::operation_args::{OperationArgs, file_failure};
use super::{run_record, warnings};
use crate::journal::{RecordedRun, RunMeta};
use crate::operations::OperationRequest;
use crate::operations::engine::{RunContext, RunMode};
use crate::operations::ops::recorded_plans;
use crate::operations::state::StateRecording;
use crate::operations::steps::remove::RemoveOptions;
use clap::Args;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug, Args)]
pub(crate) struct FromReportArgs {
    /// Make the plan from a file of `doctor --report`, without the cluster
    #[arg(long, value_name = "FILE", requires = "plan")]
    from_report: Option<PathBuf>,
}

/// The part of a report that plans need.
#[derive(Deserialize)]
struct ReportFile {
    cluster: StateRecording,
}

impl FromReportArgs {
    /// Runs the operation on the cluster, or shows its plan from the report. Returns the exit code.
    pub(crate) fn execute(
        &self,
        options: RemoveOptions,
        mode: RunMode,
        operation: &OperationArgs,
        context: &CommandContext,
    ) -> Result<u8, CliFailure> {
        let Some(path) = &self.from_report else {
            return operation.execute(options, mode, &operation.site(context)?, context);
        };
        if !operation.hosts.inventory.is_empty() {
            warnings::show("the inventory is not used: the report has its own", context);
        }

        let recording = read_report(path, context)?;
        let empty = operation.site_of(Arc::default(), String::new(), context)?;
        let site = recording
            .to_site(&empty)
            .map_err(|why| file_failure(path, &why.message))?;

        // The run is about another cluster, so its record must not stay among ours.
        let runs = tempfile::tempdir().map_err(run_record::unwritable)?;
        let request = OperationRequest::from(options.clone());
        let mut meta = RunMeta::new(request.command(), &context.command_line, Vec::new());
        meta.options = request.to_record(mode);
        let observer = run_record::observer(&meta, context)?;
        let run = RecordedRun::create(runs.path(), meta, Some(observer))?;

        let cx = RunContext::new(site, Arc::new(run), mode, context.cancel.clone());
        let report = recorded_plans::show_plan(&options, &recording, &cx);
        Ok(report.map_err(run_record::unwritable)?.exit_code)
    }
}

fn read_report(path: &Path, context: &CommandContext) -> Result<StateRecording, CliFailure> {
    let text = std::fs::read(context.path(path));
    let text = text.map_err(|error| file_failure(path, &error.to_string()))?;
    let report: ReportFile = serde_json::from_slice(&text).map_err(|error| {
        CliFailure::new(
            ExitKind::Input,
            format!("{} is not a report of this kopsrun version: {error}", path.display()),
        )
        .hint("use the version that the file names, or write a new report: kopsrun doctor --report FILE")
    })?;
    Ok(report.cluster)
}
