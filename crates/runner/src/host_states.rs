//! How hosts stand in a play, and the recap.

use super::run_state::lock;
use indexmap::IndexMap;
use kopsrun_journal::HostRecap;
use kopsrun_language::inventory::HostName;
use kopsrun_language::playbook::Role;
use kopsrun_language::value::Value;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};

/// How a host stands in the play that runs.
#[derive(Clone, Default)]
pub(super) enum HostState {
    #[default]
    Active,
    /// A task failed; what `rescue` sees of it.
    Failed(HostFailure),
    Unreachable,
    /// `meta: end_host` and the like: done, and not failed.
    Ended,
    /// `meta: refresh_inventory` no longer finds it among the hosts of the play.
    Removed,
    /// `meta: end_role`: goes on after the role.
    RoleEnded(Arc<Role>),
}

/// The task that failed and its result.
#[derive(Clone, Default)]
pub(super) struct HostFailure {
    /// The failure of a `run_once` task on another host: the rescue of the block around doesn't take it.
    pub shared: bool,
    pub task: Option<Value>,
    pub result: Option<Value>,
}

/// The hosts of a batch.
pub(super) struct HostStates {
    standings: Mutex<HashMap<HostName, HostState>>,
}

impl HostStates {
    pub(super) fn new(hosts: &[HostName]) -> Self {
        let standings = hosts
            .iter()
            .map(|host| (host.clone(), HostState::Active))
            .collect();
        Self {
            standings: Mutex::new(standings),
        }
    }

    pub(super) fn get(&self, host: &HostName) -> HostState {
        lock(&self.standings).get(host).cloned().unwrap_or_default()
    }

    pub(super) fn set(&self, host: &HostName, standing: HostState) {
        lock(&self.standings).insert(host.clone(), standing);
    }

    /// Those that still run tasks.
    pub(super) fn active(&self, hosts: &[HostName]) -> Vec<HostName> {
        self.filter_hosts(hosts, |standing| matches!(standing, HostState::Active))
    }

    /// From here on a shared failure is one as any other.
    pub(super) fn end_shared_failures(&self, hosts: &[HostName]) {
        let mut standings = lock(&self.standings);
        for host in hosts {
            if let Some(HostState::Failed(failure)) = standings.get_mut(host) {
                failure.shared = false;
            }
        }
    }

    /// Those that a rescue takes over.
    pub(super) fn failed_hosts(&self, hosts: &[HostName]) -> Vec<HostName> {
        self.filter_hosts(
            hosts,
            |standing| matches!(standing, HostState::Failed(failure) if !failure.shared),
        )
    }

    /// Those for which `always` runs: failed ones too.
    pub(super) fn present(&self, hosts: &[HostName]) -> Vec<HostName> {
        self.filter_hosts(hosts, |standing| {
            matches!(standing, HostState::Active | HostState::Failed(_))
        })
    }

    /// Those that `ansible_play_hosts` names: neither failed nor unreachable nor ended.
    pub(super) fn remaining_hosts(&self, hosts: &[HostName]) -> Vec<HostName> {
        self.filter_hosts(hosts, |standing| {
            matches!(standing, HostState::Active | HostState::RoleEnded(_))
        })
    }

    /// Those that are neither unreachable nor removed.
    pub(super) fn reachable(&self, hosts: &[HostName]) -> Vec<HostName> {
        self.filter_hosts(hosts, |standing| {
            !matches!(standing, HostState::Unreachable | HostState::Removed)
        })
    }

    fn filter_hosts(&self, hosts: &[HostName], is: impl Fn(&HostState) -> bool) -> Vec<HostName> {
        let standings = lock(&self.standings);
        hosts
            .iter()
            .filter(|host| standings.get(*host).is_some_and(&is))
            .cloned()
            .collect()
    }
}

/// What holds from play to play.
#[derive(Default)]
pub(super) struct RunRecap {
    counts: Mutex<HashMap<HostName, HostRecap>>,
    failed: Mutex<HashSet<HostName>>,
    unreachable: Mutex<HashSet<HostName>>,
    /// Hosts that fail when the next batch begins. As in Ansible, they don't change the exit code if none follows.
    late_failures: Mutex<HashSet<HostName>>,
}

impl RunRecap {
    pub(super) fn count(&self, host: &HostName, change: impl FnOnce(&mut HostRecap)) {
        change(lock(&self.counts).entry(host.clone()).or_default());
    }

    pub(super) fn fail(&self, host: &HostName) {
        lock(&self.failed).insert(host.clone());
    }

    /// The hosts get no further batch, although a rescue may have brought them through this one.
    pub(super) fn fail_late(&self, hosts: impl IntoIterator<Item = HostName>) {
        lock(&self.late_failures).extend(hosts);
    }

    pub(super) fn apply_late_failures(&self) {
        let late = std::mem::take(&mut *lock(&self.late_failures));
        lock(&self.failed).extend(late);
    }

    pub(super) fn mark_unreachable(&self, host: &HostName) {
        lock(&self.unreachable).insert(host.clone());
    }

    /// A rescue or `meta: clear_host_errors` brought it back.
    pub(super) fn clear_failure(&self, host: &HostName) {
        lock(&self.failed).remove(host);
        lock(&self.unreachable).remove(host);
    }

    pub(super) fn has_failed(&self, host: &HostName) -> bool {
        lock(&self.failed).contains(host)
    }

    pub(super) fn is_lost(&self, host: &HostName) -> bool {
        lock(&self.unreachable).contains(host)
    }

    /// Hosts that are out for the rest of the run.
    pub(super) fn count_removed(&self) -> usize {
        self.lost_or_failed().len()
    }

    /// Hosts that failed or weren't reached, by name.
    pub(super) fn lost_or_failed(&self) -> Vec<HostName> {
        let mut failed = lock(&self.failed).clone();
        failed.extend(lock(&self.late_failures).iter().cloned());
        let mut hosts: Vec<HostName> = lock(&self.unreachable).union(&failed).cloned().collect();
        hosts.sort();
        hosts
    }

    /// The recap, hosts in the given order first.
    pub(super) fn table(&self, order: &[HostName]) -> IndexMap<String, HostRecap> {
        let counts = lock(&self.counts);
        let mut table: IndexMap<String, HostRecap> = order
            .iter()
            .filter_map(|host| Some((host.to_string(), *counts.get(host)?)))
            .collect();
        let mut others: Vec<&HostName> = counts
            .keys()
            .filter(|host| !table.contains_key(&***host))
            .collect();
        others.sort();
        for host in others {
            table.insert(host.to_string(), counts[host]);
        }
        table
    }

    /// Ansible's: unreachable hosts count more than failed ones.
    pub(super) fn exit_code(&self) -> u8 {
        if !lock(&self.unreachable).is_empty() {
            4
        } else if !lock(&self.failed).is_empty() {
            2
        } else {
            0
        }
    }
}
