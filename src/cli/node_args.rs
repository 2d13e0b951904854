//! Arguments that node operations share: the backup that they require, and the operator's hooks.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::skip_check::{SafetyCheck, SkippedChecks};
use super::values::{parse_plain_seconds, parse_seconds, parse_time};
use crate::step_engine::hooks::HookFiles;
use crate::steps::drain::DrainSettings;
use crate::steps::readiness;
use clap::Args;
use kopsrun_health::prometheus::CRITICAL_ALERTS;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Clone, Args)]
pub(crate) struct BackupAgeArgs {
    /// Maximum age of the newest verified backup [default: 24h]
    #[arg(help_heading = "Gates and hooks", long, value_name = "TIME", value_parser = parse_time)]
    backup_age: Option<Duration>,
}

const USUAL_BACKUP_AGE: Duration = Duration::from_hours(24);

impl BackupAgeArgs {
    /// Returns the maximum age of the required backup, or `None` if no backup is required.
    pub(crate) fn age_limit(
        &self,
        skipped: &SkippedChecks,
    ) -> Result<Option<Duration>, CliFailure> {
        match (skipped.contains(SafetyCheck::Backup), self.backup_age) {
            (false, age) => Ok(Some(age.unwrap_or(USUAL_BACKUP_AGE))),
            (true, None) => Ok(None),
            (true, Some(_)) => Err(CliFailure::new(
                ExitKind::Usage,
                "--backup-age has no effect with --skip-check=backup",
            )),
        }
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SafetyArgs {
    #[command(flatten)]
    pub backup: BackupAgeArgs,
    /// Ansible task file or role to run on each node before it is changed
    ///
    /// The default is the inventory variable kopsrun_before_node.
    #[arg(
        help_heading = "Gates and hooks",
        long = "before-node",
        value_name = "FILE"
    )]
    before: Option<PathBuf>,
    /// Ansible task file or role to run on each node before it is uncordoned
    ///
    /// The default is the inventory variable kopsrun_after_node.
    #[arg(
        help_heading = "Gates and hooks",
        long = "after-node",
        value_name = "FILE"
    )]
    after: Option<PathBuf>,
}

/// How pods are moved. Where kubectl has an option, the name is the same.
#[derive(Debug, Clone, Args)]
pub(crate) struct DrainFlags {
    /// Also evict pods with emptyDir volumes (their data will be lost)
    #[arg(help_heading = "Drain", long = "delete-emptydir-data")]
    emptydir: bool,
    /// Also evict unmanaged pods (they will not be recreated)
    #[arg(help_heading = "Drain", long)]
    force: bool,
    /// Override the termination grace period of each pod
    #[arg(help_heading = "Drain", long = "grace-period", value_name = "TIME", value_parser = parse_plain_seconds::<u32>)]
    grace: Option<u32>,
    /// Give up the drain after this time and uncordon the node
    #[arg(help_heading = "Drain", long = "drain-timeout", value_name = "TIME", default_value = "10m", value_parser = parse_seconds)]
    drain_timeout: u64,
    /// Evict only pods that match this label selector
    #[arg(
        help_heading = "Drain",
        long = "pod-selector",
        value_name = "SELECTOR",
        default_value = "",
        hide_default_value = true
    )]
    selector: String,
    /// Prometheus server to check before each node
    ///
    /// No node is taken out of service while --gate-query returns a result.
    #[arg(help_heading = "Gates and hooks", long, value_name = "URL")]
    gate: Option<String>,
    /// PromQL query for --gate
    #[arg(help_heading = "Gates and hooks", long, value_name = "PROMQL", requires = "gate", default_value = CRITICAL_ALERTS)]
    gate_query: String,
}

impl DrainFlags {
    pub(crate) fn settings(&self, skipped: &SkippedChecks) -> DrainSettings {
        DrainSettings {
            emptydir: self.emptydir,
            unmanaged: self.force,
            grace: self.grace,
            timeout: self.drain_timeout,
            selector: self.selector.clone(),
            allow_downtime: skipped.contains(SafetyCheck::Downtime),
            gate: self.gate.clone().map(|url| (url, self.gate_query.clone())),
        }
    }
}

/// Returns true if `fenced`, the value of `--fenced`, confirms that `node` is powered off.
///
/// # Errors
/// It names another node. The operator may have powered off the wrong machine.
pub(crate) fn is_fenced(fenced: Option<&str>, node: &str) -> Result<bool, CliFailure> {
    match fenced {
        Some(other) if other != node => Err(CliFailure::new(
            ExitKind::Usage,
            format!("--fenced names {other}, but the machine of {node} must be powered off"),
        )),
        _ => Ok(fenced.is_some()),
    }
}

/// How long it is waited for nodes that start.
#[derive(Debug, Clone, Args)]
pub(crate) struct ReadyTimeoutArg {
    /// How long to wait for a node to become Ready and pass its checks
    #[arg(help_heading = "Pace", long = "ready-timeout", value_name = "TIME", default_value = "10m", value_parser = parse_time)]
    ready_timeout: Duration,
}

impl ReadyTimeoutArg {
    pub(crate) fn limit(&self) -> readiness::ReadyTimeout {
        readiness::ReadyTimeout(self.ready_timeout)
    }
}

impl SafetyArgs {
    pub(crate) fn hooks(&self, context: &CommandContext) -> HookFiles {
        let file = |file: &PathBuf| context.absolute_path(file);
        HookFiles {
            before: self.before.as_ref().map(file),
            after: self.after.as_ref().map(file),
            ..HookFiles::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_drain_timeout_is_that_of_the_operations() {
        assert_eq!(parse_seconds("10m"), Ok(DrainSettings::default().timeout));
    }
}
