//! Installs new files on a node, which restores the old ones by itself unless the controller
//! confirms the change (`roles/node_settings`).
//!
//! OpenShift has such a fallback: <https://github.com/openshift/enhancements/pull/833>.

use futures::future::join_all;
use indexmap::IndexMap;
use kopsrun_cluster::RemoteHost;
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_language::value::Value;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use serde_json::json;
use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub const STEP_FILE: &str = "change-settings.yml";
const DIR: &str = "/var/lib/kopsrun/change";
/// The interval of the controller's heartbeat. The node checks for one every 30 seconds.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(1);
const REVERT_LIMIT: Duration = Duration::from_secs(120);

/// A change of one node that is not confirmed yet.
pub(super) struct PendingChange<'a> {
    cx: &'a RunContext,
    remote: &'a RemoteHost,
    /// The number of files in the change so far.
    count: AtomicUsize,
}

pub(super) async fn is_pending(remote: &RemoteHost) -> Result<bool, OperationError> {
    Ok(remote.stat(&format!("{DIR}/run")).await?.is_some())
}

/// Waits until no host has an unconfirmed change of a killed run. Until then, the files on a host
/// may still be reverted.
///
/// # Errors
/// A change doesn't end in time, for example because another run is working on that host.
pub async fn wait_for_reverts(cx: &RunContext, hosts: &[String]) -> Result<(), OperationError> {
    if cx.mode.plan_only {
        return Ok(());
    }

    let waits = hosts.iter().map(async |host| {
        // An unreachable host is reported by the code that needs it.
        let Ok(remote) = cx.site.host(host).await else {
            return Ok(());
        };
        if !is_pending(&remote).await.unwrap_or(false) {
            return Ok(());
        }

        let probe = async || {
            Ok(if !is_pending(&remote).await? {
                Ok(())
            } else {
                Err(String::new())
            })
        };
        let on_timeout = |_| {
            OperationError::new(format!("a change of the settings of {host} has not ended")).hint(
                format!(
                    "if no other kopsrun is at work, read on {host}: journalctl -u kopsrun-revert"
                ),
            )
        };
        let what = format!("{host} to put back the files of an interrupted change");
        cx.wait()
            .until(&what, PAUSE, REVERT_LIMIT, probe, on_timeout)
            .await?;

        if groups::control_plane_hosts(&cx.site).contains(host) {
            let _maybe_broken_before =
                super::verify::wait_for_control_plane(cx, &remote, REVERT_LIMIT).await;
        }
        Ok(())
    });

    // The pool limits the connections. With a limit here too, dead hosts would time out in turns.
    let waits: Vec<_> = waits.collect();
    join_all(waits).await.into_iter().collect()
}

impl<'a> PendingChange<'a> {
    pub(super) async fn begin(
        cx: &'a RunContext,
        remote: &'a RemoteHost,
    ) -> Result<Self, OperationError> {
        let change = Self {
            cx,
            remote,
            count: AtomicUsize::new(0),
        };
        change.run_tag("begin", IndexMap::new()).await?;
        Ok(change)
    }

    async fn run_tag(
        &self,
        tag: &str,
        mut variables: IndexMap<String, Value>,
    ) -> Result<(), OperationError> {
        variables.extend(vars([("settings_run", json!(self.cx.run.id()))]));
        self.cx
            .step_file(STEP_FILE)
            .run(&self.remote.name, tag, variables)
            .await
    }

    /// Sends heartbeats for ever, so that the node doesn't revert the change.
    pub(super) async fn keep_alive(&self) -> Infallible {
        loop {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            let _tried_again = self.remote.query(&["touch", &format!("{DIR}/alive")]).await;
        }
    }

    /// Installs `files`, and restarts `units` without their `state_files`.
    pub(super) async fn install(
        &self,
        files: &[FileUpdate],
        units: &[&str],
        state_files: &[String],
    ) -> Result<(), OperationError> {
        let mut lines = Vec::new();
        for file in files {
            let number = format!("{:04}", self.count.fetch_add(1, Ordering::Relaxed));
            if let Some(content) = &file.after {
                let [mode, owner, group] = &file.rights;
                let staged = format!("{DIR}/{number}.new");
                self.remote
                    .write(&staged, content.expose(), [mode, owner, group])
                    .await?;
            }
            lines.push(format!("{number} {}", file.path));
        }

        let variables = vars([
            ("settings_files", json!(lines.join("\n"))),
            ("settings_units", json!(units)),
            ("settings_state_files", json!(state_files)),
        ]);
        self.run_tag("install", variables).await
    }

    pub(super) async fn commit(&self) -> Result<(), OperationError> {
        self.run_tag("commit", IndexMap::new()).await
    }

    pub(super) async fn revert(&self) -> Result<(), OperationError> {
        self.run_tag("revert", IndexMap::new()).await
    }
}
