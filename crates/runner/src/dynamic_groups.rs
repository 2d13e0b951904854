//! Members of groups that `group_by` makes, remembered beside the cached facts. So such a group is whole under `--limit` too.
//!
//! In Ansible it then has the hosts inside of the limit only, and a playbook that lists the members of its cluster by it writes files
//! that lack the others (kubespray's `k8s_cluster`). Only where facts are cached: without them those hosts are unknown anyway.
//!
//! A group that follows from the results of tasks is never remembered: it is a list of work for one run, such as the hosts that
//! lack a certificate.

use super::facts::write;
use super::result_origins::ResultOrigins;
use super::run::PlaybookRun;
use super::run_state::lock;
use kopsrun_language::inventory::{HostName, UnknownNamePolicy};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

type DynamicGroups = BTreeMap<String, BTreeSet<String>>;

/// Beside the files of hosts; its dot keeps it from being one of them.
const FILE: &str = ".groups.json";

pub(super) struct GroupMembers {
    file: PathBuf,
    /// As the runs before this one left them.
    before: DynamicGroups,
    /// Hosts that this run leaves alone.
    outside: BTreeSet<String>,
    /// By the tasks of this run.
    now: Mutex<DynamicGroups>,
}

impl GroupMembers {
    pub(super) fn read(cache: &Path, outside: BTreeSet<String>) -> Self {
        let file = cache.join(FILE);
        let before = fs::read(&file).ok();
        let before = before.and_then(|text| serde_json::from_slice(&text).ok());
        Self {
            file,
            before: before.unwrap_or_default(),
            outside,
            now: Mutex::default(),
        }
    }

    /// A host has joined the group. Returns those outside of the limit that were in it before, the first time that it is asked.
    fn record_join(&self, group: &str, host: &str) -> Vec<HostName> {
        let mut now = lock(&self.now);
        let first = !now.contains_key(group);
        let members = now.entry(group.to_owned()).or_default();
        members.insert(host.to_owned());
        if !first {
            return Vec::new();
        }
        let before = self.before.get(group).into_iter().flatten();
        let others: Vec<HostName> = before
            .filter(|host| self.outside.contains(*host))
            .map(|host| HostName::from(host.as_str()))
            .collect();
        members.extend(others.iter().map(ToString::to_string));
        others
    }

    /// Write down what this run has made; groups that it didn't make stay as they were.
    fn save(&self, origins: &ResultOrigins) -> std::io::Result<()> {
        let mut all = self.before.clone();
        all.extend(lock(&self.now).clone());
        all.retain(|group, _| !origins.is_result(group));
        if all == self.before {
            return Ok(());
        }
        let dir = self.file.parent().unwrap_or(Path::new("."));
        write(dir, &self.file, json!(all).to_string().as_bytes())
    }
}

impl PlaybookRun {
    /// Hosts of the inventory that `--limit` leaves out.
    pub(super) fn excluded_hosts(&self) -> BTreeSet<String> {
        let inventory = self.store.inventory();
        let limit = self.request.limit.as_deref();
        let inside = limit.and_then(|limit| {
            let selected = inventory.select("all", Some(limit), UnknownNamePolicy::Warn);
            Some(selected.ok()?.hosts)
        });
        let Some(inside) = inside else {
            return BTreeSet::new();
        };
        let all = inventory.hosts().into_iter();
        let left = all.filter(|host| !inside.contains(host));
        left.map(|host| host.to_string()).collect()
    }

    /// Hosts that are in the group without having run the task that makes it.
    pub(super) fn other_members(&self, group: &str, host: &HostName) -> Vec<HostName> {
        let members = self.members.get_or_init(|| {
            let cache = self.request.facts.cache.as_ref()?;
            Some(GroupMembers::read(cache, self.excluded_hosts()))
        });
        if lock(&self.store.origins).is_result(group) {
            return Vec::new();
        }
        members
            .as_ref()
            .map_or_else(Vec::new, |members| members.record_join(group, host))
    }

    pub(super) fn remember_members(&self) {
        if let Some(Some(members)) = self.members.get()
            && let Err(error) = members.save(&lock(&self.store.origins))
        {
            self.warn(&format!("group memberships can't be saved: {error}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_does_not_shrink_groups() {
        let dir = tempfile::tempdir().expect("a directory");
        let none = BTreeSet::new();
        let all = GroupMembers::read(dir.path(), none);
        for host in ["a", "b", "c"] {
            assert!(all.record_join("k8s_cluster", host).is_empty());
        }
        all.save(&ResultOrigins::default()).expect("saved");
        // Only `a` is inside; `gone` was never a member.
        let outside = ["b", "c", "gone"].map(str::to_owned).into();
        let limited = GroupMembers::read(dir.path(), outside);
        let others: Vec<String> = limited
            .record_join("k8s_cluster", "a")
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(others, ["b", "c"]);
        assert!(
            limited.record_join("k8s_cluster", "a").is_empty()
                && limited.record_join("other", "a").is_empty()
        );
        limited.save(&ResultOrigins::default()).expect("saved");
        let again = GroupMembers::read(dir.path(), BTreeSet::new());
        assert_eq!(again.before["k8s_cluster"].len(), 3);
    }
}
