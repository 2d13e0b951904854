//! Whether the cluster has its quorum, or may be about to have it.

use super::facts::AnsweringMajority;
use crate::etcd::status;
use futures::future::join_all;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::{
    ClusterView, EtcdCluster, EtcdError, MemberHealth, ObservedMember, RemoteHost,
};
use std::time::{Duration, Instant};

/// How long members may take to elect a leader before their quorum counts as lost.
const ELECTION: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_secs(1);

/// What a member that still answers says: its name, revision, raft index.
pub(crate) type LiveMember = (String, i64, u64);

/// Who is there.
#[derive(Debug, Default)]
pub(crate) struct MemberCensus {
    /// A majority that answers.
    pub(crate) quorum: Option<AnsweringMajority>,
    /// Without one, whoever still answers.
    pub(crate) alive: Vec<LiveMember>,
    /// All members, as whoever answers lists them.
    pub(crate) members: Vec<ObservedMember>,
}

/// Asks until there is a majority, or there can't be one: with fewer processes than that, nobody is elected.
///
/// # Errors
/// etcd denies access, so it may well have a quorum.
pub(crate) async fn majority(remotes: &[RemoteHost]) -> Result<MemberCensus, EtcdError> {
    let begin = Instant::now();
    let mut roll = MemberCensus::default();
    loop {
        let Ok(etcd) = status::open_through(remotes).await else {
            return Ok(roll);
        };
        let (view, running) = tokio::join!(
            etcd.cluster_view(),
            join_all(remotes.iter().map(may_run_etcd))
        );
        let running = remotes.iter().zip(running).filter(|(_, runs)| *runs);
        let running: Vec<&str> = running.map(|(remote, _)| remote.name.as_str()).collect();
        let possible = match view {
            Ok(view) => {
                roll.quorum = quorum(&view);
                if let Some(quorum) = &mut roll.quorum {
                    quorum.has = etcd.count().await.ok();
                    return Ok(roll);
                }
                roll.alive = alive(&view);
                let possible = roll.alive.len() + count_starting(&etcd, &view, &running);
                let enough = possible >= view.voters().quorum();
                roll.members = view.members;
                enough
            }
            Err(error @ EtcdError::Denied(_)) => return Err(error),
            // One that is starting may know the others.
            Err(_) => !running.is_empty(),
        };
        if !possible || begin.elapsed() > ELECTION {
            return Ok(roll);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn quorum(view: &ClusterView) -> Option<AnsweringMajority> {
    let voters = view.voters();
    let unwell = view.members.iter().filter(|s| !s.healthy());
    (!view.stale && voters.has_quorum()).then(|| AnsweringMajority {
        cluster_id: view.cluster_id,
        healthy: voters.healthy,
        voters: voters.total,
        unwell: unwell.map(|s| s.member.label().to_owned()).collect(),
        has: None,
    })
}

fn alive(view: &ClusterView) -> Vec<LiveMember> {
    let started = view
        .members
        .iter()
        .filter(|s| s.health != MemberHealth::Unstarted);
    started
        .filter_map(|seen| Some((seen, seen.status.as_ref()?)))
        .map(|(seen, s)| (seen.member.label().to_owned(), s.revision, s.raft_index))
        .collect()
}

/// Hosts on which an etcd runs that doesn't answer yet.
fn count_starting(etcd: &EtcdCluster, view: &ClusterView, running: &[&str]) -> usize {
    let answers = |host: &str| {
        let gate = etcd.gates().find(|gate| gate.host_access.host() == host);
        let urls = gate
            .map(|gate| gate.settings.client_urls())
            .unwrap_or_default();
        let mut seen = view.members.iter().filter(|seen| seen.status.is_some());
        seen.any(|seen| seen.member.client_urls.iter().any(|url| urls.contains(url)))
    };
    running.iter().filter(|host| !answers(host)).count()
}

/// An etcd runs there, or systemd is about to start it again. Where it can't be told, one may.
pub(crate) async fn may_run_etcd(remote: &RemoteHost) -> bool {
    let instances = EtcdInstances::read(remote).await;
    instances.map_or(true, |instances| instances.may_run())
}
