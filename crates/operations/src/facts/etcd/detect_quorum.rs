//! Whether the cluster has its quorum, or may be about to have it.

use crate::engine;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups::list_group;
use crate::facts::etcd::status;
use futures::future::join_all;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::etcd::quorum;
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
/// etcd denies access, or runs on enough hosts and answers on none. Either way it may well have a quorum.
pub(crate) async fn majority(
    site: &ClusterSite,
    remotes: &[RemoteHost],
) -> Result<MemberCensus, StepFailure> {
    let begin = Instant::now();
    let (mut roll, mut first) = (MemberCensus::default(), None);
    loop {
        let is_last = begin.elapsed() > ELECTION;
        let (opened, activities) = tokio::join!(
            open_view(remotes),
            join_all(remotes.iter().map(read_activity))
        );
        let first = first.get_or_insert_with(|| activities.clone());
        let running = remotes
            .iter()
            .zip(&activities)
            .filter(|(_, now)| now.may_run);
        let running: Vec<&str> = running.map(|(remote, _)| remote.name.as_str()).collect();
        let possible = match opened {
            Ok((etcd, view)) => {
                roll.quorum = quorum(&view);
                if let Some(quorum) = &mut roll.quorum {
                    quorum.has = etcd.count().await.ok();
                    return Ok(roll);
                }
                roll.alive = alive(&view);
                let possible = roll.alive.len() + count_starting(&view, &running);
                let enough = possible >= view.voters().quorum();
                roll.members = view.members;
                enough
            }
            Err(error @ EtcdError::Denied(_)) => return Err(error.into()),
            Err(why) if is_last => {
                // A process that crashes again and again serves nobody.
                let all = remotes.iter().zip(first.iter().zip(&activities));
                let steady =
                    all.filter(|(_, (first, now))| now.pid.is_some() && first.pid == now.pid);
                let steady = Vec::from_iter(steady.map(|(remote, _)| remote.name.as_str()));
                if steady.len() >= quorum::quorum(list_group(site)?.len()) {
                    return Err(refuse_silent_members(&steady, &why));
                }
                false
            }
            // One that is starting may know the others.
            Err(_) => !running.is_empty(),
        };
        if !possible || is_last {
            return Ok(roll);
        }
        engine::pause("etcd members that are starting", PAUSE).await;
    }
}

async fn open_view(remotes: &[RemoteHost]) -> Result<(EtcdCluster, ClusterView), EtcdError> {
    let etcd = status::open_through(remotes).await?;
    let view = etcd.cluster_view().await?;
    Ok((etcd, view))
}

fn refuse_silent_members(hosts: &[&str], why: &EtcdError) -> StepFailure {
    StepFailure::new(format!(
        "etcd runs on {}, but no member answers: {why}. It may have quorum and newer data",
        hosts.join(", ")
    ))
    .hint("if certificates have expired: kopsrun certs renew --only etcd")
    .hint("else check the firewall for etcd's client and peer ports, and read etcd's log")
    .hint("if you are sure that it serves nobody, stop etcd on these hosts, then run this command again")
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
fn count_starting(view: &ClusterView, running: &[&str]) -> usize {
    let answers = |host: &str| {
        view.member_configured_on(host)
            .is_some_and(|seen| seen.status.is_some())
    };
    running.iter().filter(|host| !answers(host)).count()
}

#[derive(Clone)]
struct EtcdActivity {
    may_run: bool,
    /// Of its process, if it has one now.
    pid: Option<u32>,
}

async fn read_activity(remote: &RemoteHost) -> EtcdActivity {
    let instances = EtcdInstances::read(remote).await.ok();
    EtcdActivity {
        may_run: instances.as_ref().is_none_or(EtcdInstances::may_run),
        pid: instances.and_then(|instances| instances.pid()),
    }
}

/// An etcd runs there, or systemd is about to start it again. Where that is unknown, one may.
pub(crate) async fn may_run_etcd(remote: &RemoteHost) -> bool {
    read_activity(remote).await.may_run
}

/// A majority that answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnsweringMajority {
    pub cluster_id: u64,
    pub healthy: usize,
    pub voters: usize,
    /// Members that are unwell.
    pub unwell: Vec<String>,
    /// Its revision and number of keys; none: it didn't say.
    pub has: Option<(i64, u64)>,
}
