//! `kopsrun apply` in the maintenance window: a schedule like any other, and the git checkout that has the inventory.

use super::schedule::{JobSchedule, MissedRunPolicy};
use jiff::SignedDuration;
use kopsrun_healing::settings::MaintenanceWindow;
use kopsrun_operations::ops::apply::COMMAND;
use schemars::JsonSchema;
use serde::Deserialize;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

const PULL_LIMIT: Duration = Duration::from_secs(120);

/// Applies the inventory without confirmation. It never creates a cluster.
#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AutoApply {
    /// Maintenance window. No step starts outside it.
    pub window: MaintenanceWindow,
    /// When to apply, as in a schedule. A run that is due outside the window waits until it opens.
    #[serde(default = "hourly")]
    pub at: String,
    /// Also remove a node that the inventory no longer has.
    #[serde(default)]
    pub prune: bool,
    /// More options for `kopsrun apply`, such as `--max-unavailable=2`.
    #[serde(default)]
    pub options: Vec<String>,
}

fn hourly() -> String {
    "@hourly".to_owned()
}

impl AutoApply {
    pub fn schedule(&self) -> JobSchedule {
        let MaintenanceWindow {
            days, from, to, tz, ..
        } = &self.window;
        let hours = format!("{} {from}-{to} {tz}", days.join(","));
        let mut run = [COMMAND, "--yes", "--no-create"]
            .map(str::to_owned)
            .to_vec();
        run.push(format!("--window={}", hours.trim_start()));
        run.extend(self.prune.then(|| "--prune".to_owned()));
        run.extend(self.options.iter().cloned());
        JobSchedule {
            name: COMMAND.to_owned(),
            run,
            at: self.at.clone(),
            tz: tz.clone(),
            jitter: SignedDuration::ZERO,
            missed: MissedRunPolicy::Once,
            window: Some(self.window.clone()),
        }
    }
}

/// Where the inventory lies. Clones share the lock.
#[derive(Clone, Default)]
pub struct InventoryCheckout {
    /// None: a plain directory.
    git: Option<PathBuf>,
    in_use: Arc<Mutex<()>>,
}

impl InventoryCheckout {
    pub fn new(git: Option<PathBuf>) -> Self {
        Self {
            git,
            ..Self::default()
        }
    }

    /// No other pull changes the files until the guard is dropped: half of a commit must never be applied.
    pub async fn pull(&self) -> Result<OwnedMutexGuard<()>, String> {
        let guard = Arc::clone(&self.in_use).lock_owned().await;
        let Some(dir) = &self.git else {
            return Ok(guard);
        };
        let mut git = Command::new("git");
        git.arg("-C")
            .arg(dir)
            .args(["pull", "--ff-only", "--quiet"])
            .env("GIT_TERMINAL_PROMPT", "0")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        // git's own words may have the credentials of a URL.
        let why = match timeout(PULL_LIMIT, git.output()).await {
            Ok(Ok(output)) if output.status.success() => return Ok(guard),
            Ok(Ok(output)) => output.status.to_string(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out".to_owned(),
        };
        Err(format!(
            "the inventory can't be updated ({why}); to see why, run as the daemon's user: git -C {} pull --ff-only",
            dir.display()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings;
    use std::path::Path;

    #[test]
    fn nothing_is_applied_or_pruned_unless_the_settings_say_so() {
        let lines = |text: &str| {
            let settings = settings::read(text, Path::new("serve.yml")).ok()?;
            Some(Vec::from_iter(
                settings.all_schedules().iter().map(|one| one.run.join(" ")),
            ))
        };
        assert_eq!(lines("git: /srv/site\n"), Some(Vec::new()));
        assert_eq!(lines("apply: {}\n"), None);
        assert_eq!(
            lines("apply: {window: {from: '01:00', to: '25:00'}}\n"),
            None
        );
        let window = "window: {days: [sat, sun], from: '01:00', to: '05:00'}";
        let line = "apply --yes --no-create --window=sat,sun 01:00-05:00 UTC";
        assert_eq!(
            lines(&format!("apply: {{{window}}}\n")),
            Some(vec![line.to_owned()])
        );
        let pruning = lines(&format!("apply: {{{window}, prune: true}}\n"));
        assert_eq!(pruning, Some(vec![format!("{line} --prune")]));
    }

    #[tokio::test]
    async fn a_checkout_is_pulled_or_not_used() {
        let dir = tempfile::tempdir().expect("a directory");
        let shell = |script: &str| {
            let commit = "commit() { git -C origin add .; git -C origin -c user.name=a -c user.email=a@b commit -qm a; }";
            let mut shell = std::process::Command::new("sh");
            shell.arg("-ec").arg(format!("{commit}; {script}"));
            assert!(shell.current_dir(&dir).status().expect("sh").success());
        };
        shell(
            "git init -q origin; echo 1 >origin/hosts; commit; git clone -q origin site; echo 2 >origin/hosts; commit",
        );
        let checkout = InventoryCheckout::new(Some(dir.path().join("site")));
        drop(checkout.pull().await.expect("pulled"));
        shell("grep -qx 2 site/hosts; rm -rf origin");
        assert!(checkout.pull().await.is_err());
    }
}
