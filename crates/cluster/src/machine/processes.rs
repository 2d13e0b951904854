//! Finds, signals and restarts processes of a host.

use super::{ProcessSelector, ProcessSignal};
use crate::{RemoteHost, RemoteHostError};
use host::modules::inspect::{ProcessesArgs, SelectedProcess};
use indexmap::IndexMap;
use serde_json::json;

/// Returns the path at which root on the host sees the files of a process, even in a container.
pub fn process_root(pid: u32) -> String {
    format!("/proc/{pid}/root")
}

impl RemoteHost {
    /// Returns the selected processes, and sends each the `signal`, if there is one.
    ///
    /// # Errors
    /// The host can't be reached, or doesn't permit the signal.
    pub async fn select_processes(
        &self,
        selector: ProcessSelector,
        signal: Option<ProcessSignal>,
    ) -> Result<Vec<SelectedProcess>, RemoteHostError> {
        let task = self.task("_processes", json!(ProcessesArgs { selector, signal }));
        let mut outcome = self.run(task, IndexMap::new()).await?;
        let processes: Vec<SelectedProcess> = serde_json::from_value(
            outcome.data.remove("processes").unwrap_or_default(),
        )
        .map_err(|_| {
            RemoteHostError::new(format!(
                "{}: its list of processes can't be read",
                self.name
            ))
        })?;

        if !processes.is_empty()
            && let Some(signal) = signal
        {
            let ids: Vec<_> = processes
                .iter()
                .map(|process| process.pid.to_string())
                .collect();
            let signal = format!("{signal:?}").to_uppercase();
            self.report_change(format!("Send SIG{signal} to process {}", ids.join(", ")));
        }
        Ok(processes)
    }

    /// # Errors
    /// As [`Self::select_processes`]. A process that has ended already is no error.
    pub async fn signal_process(
        &self,
        pid: u32,
        signal: ProcessSignal,
    ) -> Result<(), RemoteHostError> {
        self.select_processes(ProcessSelector::Id(pid), Some(signal))
            .await
            .map(drop)
    }

    /// Runs `systemctl` with a verb such as `start` or `restart`, and reports the change.
    ///
    /// # Errors
    /// The host can't be reached, or systemd reports a failure.
    pub async fn control_unit(&self, verb: &str, unit: &str) -> Result<(), RemoteHostError> {
        self.command(&["systemctl", verb, "--", unit]).await?;
        self.report_change(format!("systemctl {verb} {unit}"));
        Ok(())
    }
}
