//! When failures of some hosts end a play for the others: `any_errors_fatal` and `max_fail_percentage`, by the rules of
//! Ansible's `linear` strategy. Unlike there, open `rescue` and `always` sections run on every host before the play ends.

use super::batch::{PlayBatch, TaskSection};
use super::host_states::{HostFailure, HostState};
use super::run::StopReason;
use super::run_state::lock;
use kopsrun_journal::{MessageLevel, NO_MORE_HOSTS, RunEvent};
use kopsrun_language::inventory::HostName;
use std::sync::atomic::Ordering;

impl PlayBatch {
    /// A failed host counts for `max_fail_percentage` only if it has nothing left to run.
    pub(super) fn count_failure(&self, host: &HostName, section: TaskSection) {
        let has_handlers = || lock(&self.notifications).contains_key(host);
        if !(section.always || self.force_handlers && has_handlers()) {
            lock(&self.lost).insert(host.clone());
        }
    }

    /// The whole batch fails with the hosts in `failed`, also hosts that the task wasn't for.
    pub(super) fn fail_others(&self, failed: &[HostName], shared: bool) {
        let mut others = self.roster.reachable(&self.hosts);
        others.retain(|host| !failed.contains(host));
        lock(&self.lost).extend(others);
        self.fail_all(&self.hosts, shared);
    }

    /// Those of the hosts that still have tasks fail without a result of their own.
    pub(super) fn fail_all(&self, hosts: &[HostName], shared: bool) {
        for host in self.roster.remaining_hosts(hosts) {
            self.run.recap.fail(&host);
            let failure = HostFailure {
                shared,
                ..HostFailure::default()
            };
            self.roster.set(&host, HostState::Failed(failure));
        }
    }

    /// True once more hosts have failed than `max_fail_percentage` allows.
    pub(super) fn is_over_limit(&self) -> bool {
        self.over_limit.load(Ordering::Relaxed)
    }

    /// Ends the play if too many hosts have failed: at once, or after the sections that are open.
    pub(super) fn check_percentage(&self, section: TaskSection) -> Result<(), StopReason> {
        let Some(limit) = self.max_fail.filter(|_| !self.is_over_limit()) else {
            return Ok(());
        };
        let share = lock(&self.lost).len() as f64 * 100.0 / self.hosts.len().max(1) as f64;
        if share <= limit {
            return Ok(());
        }
        self.over_limit.store(true, Ordering::Relaxed);
        self.fail_all(&self.hosts, false);
        // Ansible tells it when the limit is passed, and again when it gives up.
        for _ in 0..2 {
            self.run.sink.emit(RunEvent::Note {
                level: MessageLevel::Info,
                text: NO_MORE_HOSTS.to_owned(),
                host: None,
            });
        }
        if section.always || section.rescuable {
            return Ok(());
        }
        Err(StopReason::TooManyFailed)
    }
}
