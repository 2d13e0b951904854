//! Passes the host keys of new machines from the controller that has confirmed them to all others.
//!
//! The list lies on the control-plane and etcd hosts, where only root can write it. It is not in etcd,
//! because a restore would turn it back, and some network add-ons give workers access to etcd.

use crate::cluster_site::ClusterSite;
use crate::first_answers::collect_answers;
use crate::{OperationError, RunContext, cluster_facts, groups, host_files};
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::RemoteHost;
use kopsrun_connection::{HostKeyVerdict, LinkError, fingerprint_of_line, scan_host_key};
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::{JoinName, flatten_text};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

const LIST_FILE: &str = "/var/lib/kopsrun-host-keys.json";
/// Another controller may ask a machine for another type of key.
const PUBLIC_KEYS: [&str; 3] = [
    "/etc/ssh/ssh_host_ed25519_key.pub",
    "/etc/ssh/ssh_host_ecdsa_key.pub",
    "/etc/ssh/ssh_host_rsa_key.pub",
];
/// The time to wait for a host that is not connected yet, if others can do the work.
const NEXT_HOST_LIMIT: Duration = Duration::from_millis(500);
/// The time for which one reading of the lists serves all hosts.
const FRESH_FOR: Duration = Duration::from_secs(10);

/// The keys of the machine that was last confirmed for a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ConfirmedMachine {
    fingerprints: BTreeSet<String>,
    at: Timestamp,
    /// The user and the controller.
    by: String,
}

/// The confirmed machines, by the name of their host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ConfirmedMachines(BTreeMap<String, ConfirmedMachine>);

impl ConfirmedMachines {
    /// Parses a list. One that is damaged confirms nothing, and is replaced at the next change.
    fn parse(text: &[u8]) -> Self {
        serde_json::from_slice(text).unwrap_or_default()
    }

    /// Keeps the later confirmation of each host, so that a list which has missed one brings no
    /// replaced machine back.
    fn merge(mut self, other: Self) -> Self {
        for (host, machine) in other.0 {
            if self.0.get(&host).is_none_or(|known| known.at < machine.at) {
                self.0.insert(host, machine);
            }
        }
        self
    }

    fn add_machine(&mut self, host: &str, fingerprints: BTreeSet<String>, by: String) {
        let known = self.0.get(host);
        if known.is_some_and(|known| known.fingerprints == fingerprints) {
            return;
        }
        // The clock of the controller that confirmed the last machine may have been ahead.
        let after = known.and_then(|known| known.at.checked_add(SignedDuration::from_secs(1)).ok());
        let at = Timestamp::now().max(after.unwrap_or_default());
        let machine = ConfirmedMachine {
            fingerprints,
            at,
            by,
        };
        self.0.insert(host.to_owned(), machine);
    }

    fn to_text(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).unwrap_or_default()
    }
}

/// What the controller knows of one cluster's confirmed machines. Clones share it.
#[derive(Clone)]
pub struct SharedHostKeys {
    /// The controller's copy of the list. A timer can't write `known_hosts`, and would trust none of
    /// the hosts once all are replaced.
    copy: PathBuf,
    latest: Arc<Mutex<Option<(Instant, ConfirmedMachines)>>>,
    sink: Arc<dyn EventSink>,
}

impl SharedHostKeys {
    /// `cluster` is [`ClusterSite::cluster`]. `sink` gets a note for each key that is learned.
    pub fn new(state: &Path, cluster: &str, sink: Arc<dyn EventSink>) -> Self {
        let name = cluster_facts::name_inventory(cluster);
        Self {
            copy: state.join("host-keys").entry(name),
            latest: Arc::default(),
            sink,
        }
    }

    /// Merges `list` into the controller's copy, and returns that.
    fn remember(&self, list: ConfirmedMachines) -> ConfirmedMachines {
        let before = ConfirmedMachines::parse(&std::fs::read(&self.copy).unwrap_or_default());
        let merged = before.clone().merge(list);
        if merged != before {
            let _read_again = cluster_facts::write_private(&self.copy, &merged.to_text());
        }
        merged
    }
}

impl ClusterSite {
    /// Accepts the key that `error` refuses, if another controller has confirmed it for that host.
    /// Returns true if it has.
    pub(crate) async fn learn_host_key(&self, name: &str, error: &LinkError) -> bool {
        let (LinkError::HostKeyChanged { fingerprint, .. }
        | LinkError::UnknownHostKey { fingerprint, .. }) = error
        else {
            return false;
        };

        let mut latest = self.host_keys.latest.lock().await;
        latest.take_if(|(at, _)| at.elapsed() > FRESH_FOR);
        if latest.is_none() {
            let servers = groups::servers(self).into_iter();
            let questions = servers.map(|host| read_trusted_list(self.clone(), host));
            let lists = collect_answers(questions.collect::<Vec<_>>(), NEXT_HOST_LIMIT).await;
            let list = lists.into_iter().reduce(ConfirmedMachines::merge);
            let list = self.host_keys.remember(list.unwrap_or_default());
            *latest = Some((Instant::now(), list));
        }

        let machine = latest.as_ref().and_then(|(_, list)| list.0.get(name));
        let machine = machine.filter(|machine| machine.fingerprints.contains(fingerprint));
        let (Some(machine), Ok(target)) = (machine, (self.target)(name)) else {
            return false;
        };
        if self.pool.admit_host_key(&target, fingerprint) {
            let text = format!(
                "{name}: accepted the new host key {fingerprint}, which {} confirmed on {}",
                flatten_text(&machine.by),
                machine.at.strftime("%F")
            );
            self.host_keys.sink.inform(None, text);
        }
        true
    }
}

/// Reads the list of a host whose own key is checked. Returns `None` if that is not possible.
async fn read_trusted_list(site: ClusterSite, host: String) -> Option<ConfirmedMachines> {
    let target = (site.target)(&host).ok()?;
    if target.connection.accepts_any_host_key() {
        return None;
    }
    let remote = site.connect_known_host(&host).await.ok()?;
    read_list(&remote).await.ok()
}

async fn read_list(remote: &RemoteHost) -> Result<ConfirmedMachines, OperationError> {
    let files = host_files::files(remote, &[LIST_FILE]).await?;
    let text = files.get(LIST_FILE).map(|file| file.bytes.expose());
    Ok(text.map_or_else(Default::default, |text| ConfirmedMachines::parse(text)))
}

/// Returns the fingerprints of a host's keys, or `None` unless `known_hosts` has the one that it presents.
async fn read_machine(site: &ClusterSite, host: &str) -> Option<BTreeSet<String>> {
    let remote = site.host_within(host, NEXT_HOST_LIMIT).await?.ok()?;
    let target = (site.target)(host).ok()?;
    let presented = scan_host_key(&target, &site.pool).await.ok()?;
    if presented.verdict != HostKeyVerdict::Known {
        return None;
    }

    let files = host_files::files(&remote, &PUBLIC_KEYS).await;
    let files = files.unwrap_or_default().into_values();
    let others =
        files.filter_map(|file| fingerprint_of_line(&String::from_utf8_lossy(file.bytes.expose())));
    Some(others.chain([presented.fingerprint]).collect())
}

/// Adds the keys of the `new` machines, and those that `--accept-new-host-key` has accepted, to the
/// list on each control-plane and etcd host that answers. A failure is only a warning.
pub async fn share_host_keys(cx: &RunContext, mut new: Vec<String>) {
    let site = &cx.site;
    new.extend(site.pool.settings().accept_new.iter().cloned());
    new.retain(|host| site.inventory.has_host(host));
    if new.is_empty() {
        return;
    }

    let read_server = async |host: &String| {
        let remote = site.host_within(host, NEXT_HOST_LIMIT).await?.ok()?;
        Some((read_list(&remote).await.ok()?, remote))
    };
    let servers = groups::servers(site);
    let (servers, machines) = tokio::join!(
        join_all(servers.iter().map(read_server)),
        join_all(new.iter().map(|host| read_machine(site, host)))
    );
    let servers: Vec<_> = servers.into_iter().flatten().collect();

    let lists = servers.iter().map(|(list, _)| list.clone());
    let mut merged = lists.reduce(ConfirmedMachines::merge).unwrap_or_default();
    let meta = cx.run.meta();
    for (host, fingerprints) in new.iter().zip(machines) {
        if let Some(fingerprints) = fingerprints {
            merged.add_machine(host, fingerprints, format!("{}@{}", meta.user, meta.host));
        }
    }

    let text = &merged.to_text();
    let outdated = servers.iter().filter(|(list, _)| *list != merged);
    let writes = outdated.map(|(_, remote)| remote.write(LIST_FILE, text, ["0600", "0", "0"]));
    let results = join_all(writes).await;
    if let Some(Err(why)) = results.first()
        && results.iter().all(Result::is_err)
    {
        let text = format!("other controllers will not learn the new host keys: {why}");
        cx.warn(None, text);
    }
    site.host_keys.remember(merged);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_has_missed_a_replacement_brings_no_old_key_back() {
        let confirm = |mut list: ConfirmedMachines, key: &str| {
            list.add_machine("node4", [key.to_owned()].into(), String::new());
            list
        };
        let mut first = confirm(ConfirmedMachines::default(), "first");
        for machine in first.0.values_mut() {
            machine.at += SignedDuration::from_hours(24);
        }
        let second = confirm(first.clone(), "second");

        assert_eq!(first.clone().merge(second.clone()), second);
        assert_eq!(second.clone().merge(first), second);
    }
}
