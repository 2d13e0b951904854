//! The identity of the cluster that a run works on, read from its hosts. Locks and interrupted runs
//! are matched by it, whatever the inventory is called.
//!
//! Reading it needs neither a quorum nor an API server, and a restore does not change it.

use crate::OperationError;
use crate::cluster_site::ClusterSite;
use crate::first_answers::collect_answers;
use crate::{cluster_facts, groups, host_files};
use kopsrun_backup::ClusterFingerprint;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::fingerprint::{AUTHORITIES, history_path, parse_history};
use kopsrun_journal::{FileLock, LockError, LockHolder, RecordedRun, RunMeta, is_disk_full};
use kopsrun_safe_types::foreign::JoinName;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const FILE: &str = "cluster.json";
const MACHINE_ID: &str = "/etc/machine-id";
/// The time to wait for each further host after one has answered.
const NEXT_HOST_LIMIT: Duration = Duration::from_millis(500);

/// The identity of a cluster. It is empty if unknown, as for new machines and for records of older
/// versions. The inventory's path then identifies the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunIdentity {
    /// Hashes of the CAs' public keys, also of those before a rotation.
    authorities: BTreeSet<String>,
    /// One hash of machine id and CA for each host. Cloned machines share the machine id, and a
    /// restored copy of the cluster shares the CA, but neither shares both.
    pub machines: BTreeSet<String>,
}

impl RunIdentity {
    /// Reads the identity from the etcd and control-plane hosts that answer.
    pub async fn read_from_hosts(site: &ClusterSite) -> Self {
        let questions: Vec<_> = groups::servers(site)
            .into_iter()
            .map(|host| Self::read_from_host(site.clone(), host))
            .collect();
        let answers = collect_answers(questions, NEXT_HOST_LIMIT).await;
        answers.into_iter().fold(Self::default(), Self::merge)
    }

    /// Takes the lock files of the inventory and of each machine. Machines are locked too, because
    /// another inventory may name the same ones.
    pub fn lock(
        &self,
        site: &ClusterSite,
        holder: &LockHolder,
    ) -> Result<Vec<FileLock>, LockError> {
        self.take_each_lock(site, holder).collect()
    }

    fn take_each_lock<'a>(
        &'a self,
        site: &'a ClusterSite,
        holder: &'a LockHolder,
    ) -> impl Iterator<Item = Result<FileLock, LockError>> + 'a {
        let names = std::iter::once(&site.cluster).chain(&self.machines);
        names.map(|name| FileLock::take(&site.locks, name, holder))
    }

    /// Returns the union of both identities.
    pub fn merge(mut self, other: Self) -> Self {
        self.authorities.extend(other.authorities);
        self.machines.extend(other.machines);
        self
    }

    async fn read_from_host(site: ClusterSite, host: String) -> Option<Self> {
        let remote = site.host(&host).await.ok()?;
        let histories: Vec<_> = AUTHORITIES.iter().map(|path| history_path(path)).collect();
        let mut paths = [AUTHORITIES, &[MACHINE_ID]].concat();
        paths.extend(histories.iter().map(String::as_str));
        let files = host_files::files(&remote, &paths).await.ok()?;

        let histories = histories.iter().filter_map(|path| files.get(path));
        let history: Vec<_> = histories
            .flat_map(|file| parse_history(file.bytes.expose()))
            .collect();
        let keys: Vec<String> = AUTHORITIES
            .iter()
            .filter_map(|path| CertificateInfo::read(files.get(*path)?.bytes.expose()))
            .map(|certificate| certificate.spki_sha256)
            .collect();

        let id = files.get(MACHINE_ID)?.bytes.expose();
        let identify = |key: &String| {
            hex::encode(&Sha256::new().chain_update(key).chain_update(id).finalize()[..16])
        };
        Some(Self {
            machines: history
                .iter()
                .chain([keys.first()?])
                .map(identify)
                .collect(),
            authorities: keys.into_iter().chain(history).collect(),
        })
    }

    pub fn from_fingerprint(print: &ClusterFingerprint) -> Self {
        let keys = print.authorities.values().chain(&print.ca_history);
        Self {
            authorities: keys.cloned().collect(),
            machines: BTreeSet::new(),
        }
    }

    /// Reads the identity from the run record in `dir`. Returns an empty one if that fails.
    pub fn from_record(dir: &Path) -> Self {
        let text = std::fs::read(dir.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    /// Returns true if both identities have a CA in common.
    pub(crate) fn shares_authority(&self, other: &Self) -> bool {
        !self.authorities.is_disjoint(&other.authorities)
    }

    /// Returns true if both identities have CAs, and none in common.
    pub fn is_other_cluster(&self, other: &Self) -> bool {
        !self.authorities.is_empty()
            && !other.authorities.is_empty()
            && !self.shares_authority(other)
    }

    /// Returns true if both identities have a machine in common. Otherwise `same_inventory` decides,
    /// unless the CAs show that the clusters differ.
    pub fn is_same_cluster(&self, other: &Self, same_inventory: bool) -> bool {
        !self.machines.is_disjoint(&other.machines)
            || same_inventory && !self.is_other_cluster(other)
    }
}

/// Takes the locks that operations hold on the controller, for a change that is not an operation.
pub async fn lock_machines(
    site: &ClusterSite,
    holder: &LockHolder,
) -> Result<Vec<FileLock>, LockError> {
    let identity = RunIdentity::read_from_hosts(site).await;
    // If a full disk has no room for a lock file, no run holds that lock, and none can take it.
    let has_no_room = |lock: &Result<FileLock, LockError>| matches!(lock, Err(LockError::Io { source, .. }) if is_disk_full(source));
    let locks = identity.take_each_lock(site, holder);
    locks.filter(|lock| !has_no_room(lock)).collect()
}

/// Saves the identity of the cluster in the run record, and drops the cached facts of any other.
///
/// # Errors
/// Fails if the run is resumed, and its inventory now leads to another cluster.
pub async fn record(site: &ClusterSite, run: &RecordedRun) -> Result<(), OperationError> {
    let now = RunIdentity::read_from_hosts(site).await;
    let before = RunIdentity::from_record(run.dir());
    if now.is_other_cluster(&before) {
        return Err(OperationError::new(format!(
            "run {} was started on another cluster: the hosts now have different CAs",
            run.id()
        ))
        .hint("to do the same on this cluster, run the original command again"));
    }

    let now = now.merge(before);
    cluster_facts::drop_foreign(site, &now)?;
    run.write_file(FILE, &serde_json::to_vec_pretty(&now).unwrap_or_default())
        .map_err(|error| OperationError::new(format!("the run record can't be written: {error}")))
}

/// Returns true if `other` is a run of one of `commands` on the same cluster as `this`. A run must
/// never continue work that belongs to another cluster.
pub(crate) fn is_try(other: &RunMeta, commands: &[&str], this: &RecordedRun) -> bool {
    commands.contains(&other.command.as_str())
        && this.dir().parent().is_some_and(|runs| {
            RunIdentity::from_record(this.dir()).is_same_cluster(
                &RunIdentity::from_record(&runs.entry(&other.id)),
                other.inventory == this.meta().inventory,
            )
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(authority: &str, machines: &[&str]) -> RunIdentity {
        RunIdentity {
            authorities: [authority.to_owned()].into(),
            machines: machines
                .iter()
                .map(|machine| format!("{authority}{machine}"))
                .collect(),
        }
    }

    #[test]
    fn hosts_decide_and_the_inventory_only_where_they_cant() {
        let ours = identity("ca", &["1", "2", "3"]);
        let survivor = identity("ca", &["3"]);
        let copy = identity("ca", &["7"]);
        assert!(ours.is_same_cluster(&survivor, false));
        assert!(!ours.is_same_cluster(&copy, false));
        assert!(ours.is_same_cluster(&copy, true), "all machines are new");
        assert!(!ours.is_same_cluster(&identity("rebuilt", &["1"]), true));
        assert!(ours.is_same_cluster(&RunIdentity::default(), true));
        assert!(!ours.is_same_cluster(&RunIdentity::default(), false));
    }
}
