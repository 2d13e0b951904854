//! Connects to etcd, and reads the status that `etcd status` shows.

use crate::engine;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::first_answers::collect_answers;
use futures::future::join_all;
use kopsrun_cluster::common_cause::describe_causes;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdError, ObservedMember, RemoteHost, holder};
use kopsrun_journal::{EventSink, LockHolder};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The delay after the other hosts' SSH logins beyond which a host is suspected to be powered off.
const LOGIN_LAG_LIMIT: Duration = Duration::from_millis(150);

/// The current state of etcd, and the hosts through which it could not be reached.
#[derive(Debug, Serialize, Deserialize)]
pub struct EtcdStatus {
    pub view: ClusterView,
    /// Hosts of the group through which the cluster can't be reached, and why.
    pub closed: Vec<(String, String)>,
    /// The holder of the cluster lock.
    pub lock: Option<LockHolder>,
    /// The database size in bytes at which etcd accepts no more writes.
    #[serde(default)]
    pub quota: i64,
    /// A description of the split if the hosts have different member lists. `view` shows only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<String>,
}

/// The hint for a split cluster. Only the operator can decide whose writes are kept.
pub const SPLIT_ADVICE: &str = "each side takes its own writes: stop etcd on the side whose writes may be lost, then for each of its hosts: kopsrun replace-node NODE --discard-data";

/// Refuses a cluster whose hosts have different member lists. Needed before a membership change.
pub(crate) async fn require_no_split(etcd: &EtcdCluster) -> Result<(), StepFailure> {
    refuse_split(etcd.describe_split().await.as_deref())
}

/// Refuses if there is a description of a split.
pub(crate) fn refuse_split(split: Option<&str>) -> Result<(), StepFailure> {
    split.map_or(Ok(()), |split| {
        Err(StepFailure::new(split).hint(SPLIT_ADVICE))
    })
}

/// Reads the status through all hosts of the group `etcd`. Changes nothing and needs no lock.
pub async fn etcd(site: &ClusterSite) -> Result<EtcdStatus, StepFailure> {
    Ok(open_with_status(site).await?.1)
}

/// Reads the status like [`etcd`], and also returns the client that was used.
pub(crate) async fn open_with_status(
    site: &ClusterSite,
) -> Result<(EtcdCluster, EtcdStatus), StepFailure> {
    let logins = crate::engine::groups::etcd_hosts(site)
        .into_iter()
        .map(|host| {
            let site = site.clone();
            async move { site.host(&host).await.ok() }
        });
    let logins: Vec<_> = logins.collect();
    let count = logins.len();

    // A host may be powered off. Reading early through the other hosts lets etcd's timeouts run in
    // parallel with the SSH timeout, not after it.
    let early = async {
        if !(1..count).contains(&collect_answers(logins, LOGIN_LAG_LIMIT).await.len()) {
            return None;
        }
        let (etcd, closed) = open_within(site, LOGIN_LAG_LIMIT).await.ok()?;
        read_status(etcd, closed).await.ok()
    };

    let (early, all) = tokio::join!(early, open(site));
    let (etcd, closed) = all?;
    match early {
        Some((client, early)) if early.closed.len() == closed.len() => {
            Ok((client, EtcdStatus { closed, ..early }))
        }
        _ => read_status(etcd, closed).await,
    }
}

async fn read_status(
    etcd: EtcdCluster,
    closed: Vec<(String, String)>,
) -> Result<(EtcdCluster, EtcdStatus), StepFailure> {
    let (view, split) = tokio::join!(after_election(&etcd), etcd.describe_split());
    let mut view = view?;
    let split = match split {
        None => etcd.describe_other_clusters(&view).await,
        split => split,
    };
    let name = |seen: &ObservedMember| seen.member.label().to_owned();
    view.members.sort_by_cached_key(name);

    let held = if view.stale {
        // Without a quorum nobody can hold the lock, and the request would be slow.
        None
    } else {
        holder(&etcd).await.unwrap_or_default()
    };

    let status = EtcdStatus {
        quota: quota(&etcd),
        view,
        split,
        closed,
        lock: held.and_then(|text| serde_json::from_str(&text).ok()),
    };
    Ok((etcd, status))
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
pub(crate) fn quota(etcd: &EtcdCluster) -> i64 {
    setting(etcd, "QUOTA_BACKEND_BYTES", 2 << 30)
        .min()
        .unwrap_or_default()
}

/// Returns a view of the cluster. If a quorum runs but has no leader, waits for one for up to two
/// election timeouts: Raft starts an election after one to two.
pub(crate) async fn after_election(etcd: &EtcdCluster) -> Result<ClusterView, StepFailure> {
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
        engine::pause("an etcd leader", Duration::from_millis(250)).await;
    }
}

/// Connects to the etcd hosts. Unreachable hosts are left out.
pub(crate) async fn remotes(site: &ClusterSite) -> Vec<RemoteHost> {
    let group = crate::engine::groups::require_etcd_hosts(site).unwrap_or_default();
    super::connect_hosts(site, group).await.0
}

/// Connects to etcd through these hosts.
pub(crate) async fn open_through(remotes: &[RemoteHost]) -> Result<EtcdCluster, EtcdError> {
    let access = |remote: &RemoteHost| Arc::new(remote.clone()) as Arc<dyn HostAccess>;
    let accesses = remotes.iter().map(access).collect();
    EtcdCluster::open(accesses).await
}

/// Connects to etcd through the hosts of the group `etcd`. Also returns the hosts that gave no
/// access, each with the reason.
pub async fn open(site: &ClusterSite) -> Result<(EtcdCluster, Vec<(String, String)>), StepFailure> {
    open_within(site, Duration::MAX).await
}

/// Warns of the hosts that gave no access to etcd, with one warning for each distinct cause.
pub(crate) fn warn_of_closed_hosts(closed: &[(String, String)], sink: &dyn EventSink) {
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
) -> Result<(EtcdCluster, Vec<(String, String)>), StepFailure> {
    let group = crate::engine::groups::require_etcd_hosts(site)?;
    let connected = join_all(group.iter().map(|name| site.host_within(name, each))).await;
    let mut remotes = Vec::new();
    let mut closed = Vec::new();
    for (name, result) in group.into_iter().zip(connected) {
        match result {
            Some(Ok(remote)) => remotes.push(remote),
            Some(Err(why)) => closed.push((name, why.into())),
            None => closed.push((name, StepFailure::new("the host didn't answer in time"))),
        }
    }

    let etcd = open_through(&remotes).await;
    let mut etcd = etcd.map_err(|error| StepFailure::from_etcd(error, &closed))?;
    etcd.skips_silent_members = site.is_for_report && !closed.is_empty();
    let unusable = etcd.closed.iter().cloned();
    let closed = closed.into_iter().map(|(host, why)| (host, why.message));
    let closed = closed
        .chain(unusable.map(|(host, why)| (host, why.message)))
        .collect();
    Ok((etcd, closed))
}
