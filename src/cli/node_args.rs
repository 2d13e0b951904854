//! Arguments that node operations share: the backup that they require, and the operator's hooks.

use super::context::CommandContext;
use crate::step_engine::hooks::HookFiles;
use crate::steps::drain::DrainSettings;
use crate::steps::readiness;
use clap::Args;
use kopsrun_health::prometheus::CRITICAL_ALERTS;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Clone, Args)]
pub(crate) struct BackupAgeArgs {
    /// Maximum age of the newest verified backup
    #[arg(help_heading = "Safety checks and hooks", long = "backup-age", value_name = "TIME", default_value = "24h", value_parser = duration)]
    backup_age: Duration,
    /// Do not require a verified backup
    #[arg(
        help_heading = "Safety checks and hooks",
        long = "without-backup",
        conflicts_with = "backup_age"
    )]
    without_backup: bool,
}

impl BackupAgeArgs {
    /// Returns the maximum age of the required backup, or `None` if no backup is required.
    pub(crate) fn age_limit(&self) -> Option<Duration> {
        (!self.without_backup).then_some(self.backup_age)
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SafetyArgs {
    #[command(flatten)]
    backup: BackupAgeArgs,
    /// Ansible task file to run on each node before it is changed
    #[arg(
        help_heading = "Safety checks and hooks",
        long = "before-node",
        value_name = "FILE"
    )]
    before: Option<PathBuf>,
    /// Ansible task file to run on each node before it is uncordoned
    #[arg(
        help_heading = "Safety checks and hooks",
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
    /// Also evict pods that can't start again elsewhere (they stay Pending)
    ///
    /// An upgrade or a patch then doesn't wait for workloads between nodes.
    #[arg(help_heading = "Drain", long)]
    allow_downtime: bool,
    /// Override the termination grace period of each pod
    #[arg(help_heading = "Drain", long = "grace-period", value_name = "SECONDS")]
    grace: Option<u32>,
    /// Give up the drain after this time and uncordon the node
    #[arg(help_heading = "Drain", long = "drain-timeout", value_name = "SECONDS", default_value_t = DrainSettings::default().timeout)]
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
    #[arg(help_heading = "Drain", long, value_name = "URL")]
    gate: Option<String>,
    /// PromQL query for --gate
    #[arg(help_heading = "Drain", long, value_name = "PROMQL", requires = "gate", default_value = CRITICAL_ALERTS)]
    gate_query: String,
    /// Continue even if other tools or people are working on the nodes
    ///
    /// This applies to kured, system-upgrade-controller, Cluster API, and nodes that someone else has cordoned.
    #[arg(
        help_heading = "Drain",
        long = "despite-others",
        alias = "despite-cordoned"
    )]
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
            allow_downtime: self.allow_downtime,
            gate: self.gate.clone().map(|url| (url, self.gate_query.clone())),
        }
    }
}

/// How long it is waited for nodes that start.
#[derive(Debug, Clone, Args)]
pub(crate) struct ReadyTimeoutArg {
    /// How long to wait for a node to become Ready and pass its checks
    #[arg(long = "ready-timeout", value_name = "TIME", default_value = "10m", value_parser = duration)]
    ready_timeout: Duration,
}

impl ReadyTimeoutArg {
    pub(crate) fn limit(&self) -> readiness::ReadyTimeout {
        readiness::ReadyTimeout(self.ready_timeout)
    }
}

impl SafetyArgs {
    /// Returns the maximum age of the required backup, or `None` if no backup is required.
    pub(crate) fn backup_age(&self) -> Option<Duration> {
        self.backup.age_limit()
    }

    pub(crate) fn hooks(&self, context: &CommandContext) -> HookFiles {
        let file = |file: &PathBuf| context.absolute_path(file);
        HookFiles {
            before: self.before.as_ref().map(file),
            after: self.after.as_ref().map(file),
            ..HookFiles::default()
        }
    }
}

/// Parses a duration such as `90s`, `2h` or `1h 30m`. A number without a unit means seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    if let Ok(seconds) = text.parse() {
        return Ok(Duration::from_secs(seconds));
    }
    let read: Option<jiff::SignedDuration> = text.parse().ok();
    read.and_then(|read| Duration::try_from(read).ok())
        .ok_or_else(|| "expected a duration such as 30s, 10m or 2h".to_owned())
}

#[cfg(test)]
mod tests {
    use super::duration;

    #[test]
    fn times_are_read() {
        let seconds = |text: &str| duration(text).map(|time| time.as_secs());
        assert_eq!(seconds("0"), Ok(0));
        assert_eq!(seconds("90s"), Ok(90));
        assert_eq!(seconds("2h"), Ok(7200));
        assert_eq!(seconds("1h 30m"), Ok(5400));
        for wrong in ["", "x", "-1s"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }
}
