//! Connects to etcd, and reads the status that `etcd status` shows.

use crate::unrecorded::NOT_RECORDED;
use futures::future::join_all;
use kopsrun_cluster::common_cause::describe_causes;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdError, RemoteHost, RemoteHostError, holder};
use kopsrun_journal::{EventSink, LockHolder};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::first_answers::collect_answers;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::{OperationError, pause};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The delay after the other hosts' SSH logins beyond which a host is suspected to be powered off.
const LOGIN_LAG_LIMIT: Duration = Duration::from_millis(150);

/// The current state of etcd, and the hosts through which it could not be reached.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EtcdStatus {
    pub view: ClusterView,
    /// Hosts of the group through which the cluster can't be reached, and why.
    pub closed: Vec<(String, String)>,
    /// The holder of the cluster lock, or `None` if it is free or unknown.
    pub lock: Option<LockHolder>,
    /// True if the cluster lock could not be read, so that it may have a holder.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lock_unknown: bool,
    /// The database size in bytes at which etcd accepts no more writes.
    #[serde(default)]
    pub quota: i64,
    /// A description of the split if the hosts have different member lists. `view` shows only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<String>,
}

/// Returns the hint for a split cluster. Only the operator can decide whose writes are kept.
pub fn advise_on_split() -> OperatorHint {
    suggest_command(
        "each side takes its own writes: stop etcd on the side whose writes may be lost, then for each of its hosts",
        "kopsrun replace-node NODE --discard-data",
    )
}

/// Refuses if there is a description of a split. Needed before a membership change.
pub fn refuse_split(split: Option<&str>) -> Result<(), OperationError> {
    split.map_or(Ok(()), |split| {
        Err(OperationError::new(split).hint(advise_on_split()))
    })
}

impl EtcdStatus {
    /// Joins the facts, and sorts the members by name.
    pub fn new(
        mut view: ClusterView,
        access: &EtcdAccess,
        split: Option<String>,
        lock: Result<Option<&LockHolder>, OperationError>,
    ) -> Self {
        view.members
            .sort_by_cached_key(|seen| seen.member.label().to_owned());
        Self {
            view,
            closed: access.list_closed(),
            is_lock_unknown: lock.is_err(),
            lock: lock.unwrap_or_default().cloned(),
            quota: access.quota,
            split,
        }
    }
}

/// The hosts through which a client reaches etcd, and what their settings say.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EtcdAccess {
    /// The hosts that have usable settings and certificates.
    pub hosts: Vec<String>,
    closed: Vec<ClosedEtcdHost>,
    /// The result of [`quota`].
    pub quota: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct ClosedEtcdHost {
    host: String,
    /// The reason is not recorded, because it may quote a login or the options of SSH.
    #[serde(skip)]
    reason: Option<String>,
    lacks_certificate: bool,
}

impl EtcdAccess {
    pub fn new(etcd: &EtcdCluster) -> Self {
        let hosts = etcd.gates().map(|gate| gate.host_access.host().to_owned());
        let closed = etcd.closed.iter().map(|(host, why)| ClosedEtcdHost {
            host: host.clone(),
            reason: Some(why.message.clone()),
            lacks_certificate: etcd.lacks_certificate(host),
        });
        Self {
            hosts: hosts.collect(),
            closed: closed.collect(),
            quota: quota(etcd),
        }
    }

    /// Returns true if the host gave no access because it has no client certificate.
    pub fn lacks_certificate(&self, host: &str) -> bool {
        let mut closed = self.closed.iter();
        closed.any(|closed| closed.host == host && closed.lacks_certificate)
    }

    /// Returns the hosts that gave no access, each with the reason.
    pub fn list_closed(&self) -> Vec<(String, String)> {
        let describe = |closed: &ClosedEtcdHost| {
            let reason = closed.reason.as_deref().unwrap_or(NOT_RECORDED);
            (closed.host.clone(), reason.to_owned())
        };
        self.closed.iter().map(describe).collect()
    }
}

/// A view that was read while the logins to some etcd hosts were still pending.
///
/// A host may be powered off. Reading early through the other hosts lets etcd's timeouts run in
/// parallel with the SSH timeout, not after it.
pub struct EarlyView {
    view: ClusterView,
    /// The number of hosts that gave access.
    hosts: usize,
}

impl EarlyView {
    /// Returns `None` if no login lags behind the others, or if etcd doesn't answer.
    pub async fn read(site: &ClusterSite) -> Option<Self> {
        let logins = kopsrun_step_engine::groups::etcd_hosts(site)
            .into_iter()
            .map(|host| {
                let site = site.clone();
                async move { site.host(&host).await.ok() }
            });
        let logins: Vec<_> = logins.collect();
        let count = logins.len();
        if !(1..count).contains(&collect_answers(logins, LOGIN_LAG_LIMIT).await.len()) {
            return None;
        }

        let (etcd, _) = open_within(site, LOGIN_LAG_LIMIT).await.ok()?;
        Some(Self {
            view: after_election(&etcd).await.ok()?,
            hosts: etcd.gates().count(),
        })
    }
}

/// Returns the `early` view if no further host has given access to `etcd`. Otherwise reads a view.
pub async fn read_view(
    etcd: &EtcdCluster,
    early: Option<EarlyView>,
) -> Result<ClusterView, OperationError> {
    match early {
        Some(early) if early.hosts == etcd.gates().count() => Ok(early.view),
        _ => after_election(etcd).await,
    }
}

/// Returns the holder of the cluster lock, or `None` if there is none.
pub async fn read_lock_holder(
    etcd: &EtcdCluster,
    view: &ClusterView,
) -> Result<Option<LockHolder>, OperationError> {
    // Without a quorum nobody can hold the lock, and the request would be slow.
    if view.stale {
        return Ok(None);
    }
    let Some(held) = holder(etcd).await? else {
        return Ok(None);
    };
    serde_json::from_str(&held)
        .map(Some)
        .map_err(|_| OperationError::new("the cluster lock has a value in an unknown format"))
}

/// Reads a view through a new client. A step that waits for a member needs that: the run's client
/// knows neither the hosts that have come back, nor new certificates.
pub async fn read_view_anew(site: &ClusterSite) -> Result<ClusterView, OperationError> {
    let (early, opened) = tokio::join!(EarlyView::read(site), open(site));
    let (etcd, _) = opened?;
    read_view(&etcd, early).await
}

/// Returns a numeric setting of each member, or `usual` for a member where it is unset or 0.
fn setting(etcd: &EtcdCluster, name: &str, usual: i64) -> impl Iterator<Item = i64> {
    etcd.gates().map(move |gate| {
        gate.settings
            .get(name)
            .and_then(|text| text.parse().ok())
            .filter(|number| *number > 0)
            .unwrap_or(usual)
    })
}

/// Returns the smallest backend quota of all members, in bytes: one member's alarm stops all
/// writes.
pub fn quota(etcd: &EtcdCluster) -> i64 {
    setting(etcd, "QUOTA_BACKEND_BYTES", 2 << 30)
        .min()
        .unwrap_or_default()
}

/// Returns a view of the cluster. If a quorum runs but has no leader, waits for one for up to two
/// election timeouts: Raft starts an election after one to two.
pub async fn after_election(etcd: &EtcdCluster) -> Result<ClusterView, OperationError> {
    // etcd itself allows no more than 50 s.
    let milliseconds = setting(etcd, "ELECTION_TIMEOUT", 1000)
        .max()
        .unwrap_or_default()
        .min(50_000);
    let until = Instant::now() + Duration::from_millis(milliseconds.unsigned_abs()) * 2;

    loop {
        let is_last = Instant::now() > until;
        let view = etcd.cluster_view().await?;
        let voters = view.voters();
        if is_last || !view.stale && voters.has_quorum() || !view.quorum_is_running() {
            return Ok(view);
        }
        pause("an etcd leader", Duration::from_millis(250)).await;
    }
}

/// Connects to the etcd hosts. Unreachable hosts are left out.
pub async fn remotes(site: &ClusterSite) -> Vec<RemoteHost> {
    let group = kopsrun_step_engine::groups::require_etcd_hosts(site).unwrap_or_default();
    super::connect_hosts(site, group).await.0
}

/// Connects to etcd through these hosts.
pub async fn open_through(remotes: &[RemoteHost]) -> Result<EtcdCluster, EtcdError> {
    let access = |remote: &RemoteHost| Arc::new(remote.clone()) as Arc<dyn HostAccess>;
    let accesses = remotes.iter().map(access).collect();
    EtcdCluster::open(accesses).await
}

/// Connects to etcd through the hosts of the group `etcd`. Also returns the hosts that gave no
/// access, each with the reason.
pub async fn open(
    site: &ClusterSite,
) -> Result<(EtcdCluster, Vec<(String, String)>), OperationError> {
    open_within(site, Duration::MAX).await
}

/// Warns of the hosts that gave no access to etcd, with one warning for each distinct cause.
pub fn warn_of_closed_hosts(closed: &[(String, String)], sink: &dyn EventSink) {
    for cause in describe_causes(closed) {
        sink.warn(None, format!("no access to etcd through {cause}"));
    }
}

/// Connects like [`open_within`] with a limit of four seconds, for callers that share the client
/// and need the error as a sentence.
pub async fn connect_shared(site: ClusterSite) -> Result<Arc<EtcdCluster>, String> {
    let opened = open_within(&site, Duration::from_secs(4)).await;
    opened
        .map(|(etcd, _)| Arc::new(etcd))
        .map_err(|why| why.message)
}

/// Connects like [`open`], but skips hosts whose SSH login takes longer than `each`, so that a
/// powered-off host causes no long wait.
pub async fn open_within(
    site: &ClusterSite,
    each: Duration,
) -> Result<(EtcdCluster, Vec<(String, String)>), OperationError> {
    let group = kopsrun_step_engine::groups::require_etcd_hosts(site)?;
    let etcd = open_through_hosts(site, group, each).await?;
    let closed = EtcdAccess::new(&etcd).list_closed();
    Ok((etcd, closed))
}

/// Connects to etcd through those of `hosts` whose SSH login takes at most `each`.
pub(crate) async fn open_through_hosts(
    site: &ClusterSite,
    hosts: Vec<String>,
    each: Duration,
) -> Result<EtcdCluster, OperationError> {
    let connected = join_all(hosts.iter().map(|name| site.host_within(name, each))).await;
    let mut remotes = Vec::new();
    let mut unreachable = Vec::new();
    for (name, result) in hosts.into_iter().zip(connected) {
        match result {
            Some(Ok(remote)) => remotes.push(remote),
            Some(Err(why)) => unreachable.push((name, why.into())),
            None => unreachable.push((name, OperationError::new("the host didn't answer in time"))),
        }
    }

    let etcd = open_through(&remotes).await;
    let mut etcd = etcd.map_err(|error| OperationError::from_etcd(error, &unreachable))?;
    etcd.skips_silent_members = site.is_for_report && !unreachable.is_empty();

    let unreachable = unreachable.into_iter();
    let unreachable = unreachable.map(|(host, why)| (host, RemoteHostError::new(why.message)));
    let unusable = std::mem::take(&mut etcd.closed);
    etcd.closed = unreachable.chain(unusable).collect();
    Ok(etcd)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_of_a_closed_host_is_not_recorded() {
        let closed = ClosedEtcdHost {
            host: "node1".to_owned(),
            reason: Some("hunter2@node1: permission denied".to_owned()),
            lacks_certificate: false,
        };

        let text = serde_json::to_string(&closed).expect("JSON");

        assert!(!text.contains("hunter2"), "{text}");
    }
}
