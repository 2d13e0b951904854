//! What `etcd status` shows.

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

/// A host may be off if it lets us in so much later than the others.
const LAG: Duration = Duration::from_millis(150);

/// The cluster now, and what kept it from being seen better.
#[derive(Debug, Serialize, Deserialize)]
pub struct EtcdStatus {
    pub view: ClusterView,
    /// Hosts of the group through which the cluster can't be reached, and why.
    pub closed: Vec<(String, String)>,
    /// Who works on the cluster.
    pub lock: Option<LockHolder>,
    /// Bytes of a database at which etcd takes no more writes.
    #[serde(default)]
    pub quota: i64,
    /// The hosts have different member lists, and `view` is only one of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<String>,
}

/// Only a person can say whose writes count.
pub const SPLIT_ADVICE: &str = "each side takes its own writes: stop etcd on the side whose writes may be lost, then for each of its hosts: kopsrun replace-node NODE --discard-data";

/// Before members change.
pub(crate) async fn require_no_split(etcd: &EtcdCluster) -> Result<(), StepFailure> {
    let split = etcd.describe_split().await;
    split.map_or(Ok(()), |split| {
        Err(StepFailure::new(split).hint(SPLIT_ADVICE))
    })
}

/// Look at the cluster through all hosts of the group `etcd`. Changes nothing and needs no lock.
pub async fn etcd(site: &ClusterSite) -> Result<EtcdStatus, StepFailure> {
    Ok(open_with_status(site).await?.1)
}

/// [`etcd`], and the client that has seen it.
pub(crate) async fn open_with_status(
    site: &ClusterSite,
) -> Result<(EtcdCluster, EtcdStatus), StepFailure> {
    let logins = crate::engine::groups::etcd_hosts(site)
        .into_iter()
        .map(|host| {
            let site = site.clone();
            async move { site.host(&host).await.ok() }
        });
    let logins = Vec::from_iter(logins);
    let count = logins.len();
    // A host may be off. etcd's time limits then run beside that of SSH, not after it.
    let early = async {
        if !(1..count).contains(&collect_answers(logins, LAG).await.len()) {
            return None;
        }
        read_status(open_within(site, LAG).await.ok()?).await.ok()
    };
    let (early, all) = tokio::join!(early, open(site));
    let (etcd, closed) = all?;
    match early {
        Some((client, early)) if early.closed.len() == closed.len() => {
            Ok((client, EtcdStatus { closed, ..early }))
        }
        _ => read_status((etcd, closed)).await,
    }
}

async fn read_status(
    (etcd, closed): (EtcdCluster, Vec<(String, String)>),
) -> Result<(EtcdCluster, EtcdStatus), StepFailure> {
    let (view, split) = tokio::join!(after_election(&etcd), etcd.describe_split());
    let mut view = view?;
    let split = match split {
        None => etcd.describe_other_clusters(&view).await,
        split => split,
    };
    let name = |s: &ObservedMember| s.member.label().to_owned();
    view.members.sort_by_cached_key(name);
    let held = if view.stale {
        // Without a majority nobody can hold it, and asking takes its time.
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

/// A number in the settings of each member; `usual` where it has none, or 0.
fn setting(etcd: &EtcdCluster, name: &str, usual: i64) -> impl Iterator<Item = i64> {
    etcd.gates().map(move |gate| {
        gate.settings
            .get(name)
            .and_then(|text| text.parse().ok())
            .filter(|number| *number > 0)
            .unwrap_or(usual)
    })
}

/// In bytes. The smallest counts: one member's alarm stops all.
pub(crate) fn quota(etcd: &EtcdCluster) -> i64 {
    setting(etcd, "QUOTA_BACKEND_BYTES", 2 << 30)
        .min()
        .unwrap_or_default()
}

/// While a majority runs without a leader, it gets two election timeouts: raft begins to vote after one to two.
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
    let group = crate::engine::groups::list_group(site).unwrap_or_default();
    super::connect_hosts(site, group).await.0
}

/// A way into the cluster through these hosts.
pub(crate) async fn open_through(remotes: &[RemoteHost]) -> Result<EtcdCluster, EtcdError> {
    let access = |remote: &RemoteHost| Arc::new(remote.clone()) as Arc<dyn HostAccess>;
    let accesses = remotes.iter().map(access).collect();
    EtcdCluster::open(accesses).await
}

/// A way into the cluster through the hosts of the group `etcd`, and the hosts that gave none, with the reason.
pub async fn open(site: &ClusterSite) -> Result<(EtcdCluster, Vec<(String, String)>), StepFailure> {
    open_within(site, Duration::MAX).await
}

/// One warning for each cause, however many hosts have it.
pub(crate) fn warn_of_closed_hosts(closed: &[(String, String)], sink: &dyn EventSink) {
    for cause in describe_causes(closed) {
        sink.warn(None, format!("no access to etcd through {cause}"));
    }
}

/// [`open`] for those who share it, and want a sentence where it fails.
pub async fn connect_shared(site: ClusterSite) -> Result<Arc<EtcdCluster>, String> {
    let opened = open_within(&site, Duration::from_secs(4)).await;
    opened
        .map(|(etcd, _)| Arc::new(etcd))
        .map_err(|why| why.message)
}

/// The same without hosts that take longer than `each` to let us in: one that is off keeps nobody waiting.
pub async fn open_within(
    site: &ClusterSite,
    each: Duration,
) -> Result<(EtcdCluster, Vec<(String, String)>), StepFailure> {
    let group = crate::engine::groups::list_group(site)?;
    let connected = join_all(group.iter().map(|name| site.host_within(name, each))).await;
    let (mut remotes, mut closed) = (Vec::new(), Vec::new());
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
