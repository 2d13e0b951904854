//! Detects whether etcd has a quorum, or may be about to get one.

use crate::etcd::status;
use futures::future::join_all;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::etcd::quorum;
use kopsrun_cluster::{
    ClusterView, EtcdCluster, EtcdError, MemberHealth, ObservedMember, RemoteHost,
};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::require_etcd_hosts;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, pause};
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// The time that members may take to elect a leader before their quorum counts as lost.
const ELECTION_LIMIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_secs(1);

/// The name, revision and Raft index of a member that still answers.
pub type LiveMember = (String, i64, u64);

/// The etcd members that answer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MemberCensus {
    /// The quorum, if there is one.
    pub quorum: Option<AnsweringMajority>,
    /// The members that answer.
    pub alive: Vec<LiveMember>,
    /// All members, as listed by a member that answers. Meaningful only without a quorum.
    pub members: Vec<ObservedMember>,
}

/// Polls the members until they have a quorum, too few processes run to elect a leader, or
/// `ELECTION_LIMIT` has passed.
///
/// # Errors
/// etcd denies access, or runs on enough hosts but answers on none. In both cases it may have a
/// quorum.
pub async fn majority(
    site: &ClusterSite,
    remotes: &[RemoteHost],
) -> Result<MemberCensus, OperationError> {
    let begin = Instant::now();
    let mut census = MemberCensus::default();
    let mut first = None;

    loop {
        let is_last = begin.elapsed() > ELECTION_LIMIT;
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
                census.alive = alive(&view);
                census.quorum = quorum(&view);
                if let Some(quorum) = &mut census.quorum {
                    quorum.has = etcd.count().await.ok();
                    return Ok(census);
                }
                let possible = census.alive.len() + count_starting(&view, &running);
                let enough = possible >= view.voters().quorum();
                census.members = view.members;
                enough
            }
            Err(error @ EtcdError::Denied(_)) => return Err(error.into()),
            Err(why) if is_last => {
                // Count only processes whose PID is unchanged: one in a crash loop serves nobody.
                let all = remotes.iter().zip(first.iter().zip(&activities));
                let steady =
                    all.filter(|(_, (first, now))| now.pid.is_some() && first.pid == now.pid);
                let steady: Vec<_> = steady.map(|(remote, _)| remote.name.as_str()).collect();
                if steady.len() >= quorum::quorum(require_etcd_hosts(site)?.len()) {
                    return Err(refuse_silent_members(&steady, &why));
                }
                false
            }
            // A member that is still starting may be able to list the others later.
            Err(_) => !running.is_empty(),
        };

        if !possible || is_last {
            return Ok(census);
        }
        pause("etcd members that are starting", PAUSE).await;
    }
}

async fn open_view(remotes: &[RemoteHost]) -> Result<(EtcdCluster, ClusterView), EtcdError> {
    let etcd = status::open_through(remotes).await?;
    let view = etcd.cluster_view().await?;
    Ok((etcd, view))
}

fn refuse_silent_members(hosts: &[&str], why: &EtcdError) -> OperationError {
    OperationError::new(format!(
        "etcd runs on {}, but no member answers: {why}. It may have quorum and newer data",
        hosts.join(", ")
    ))
    .hint(suggest_command("if certificates have expired", "kopsrun certs renew --only etcd"))
    .hint("else check the firewall for etcd's client and peer ports, and read etcd's log")
    .hint("if you are sure that it serves nobody, stop etcd on these hosts, then run this command again")
}

fn quorum(view: &ClusterView) -> Option<AnsweringMajority> {
    let voters = view.voters();
    let unhealthy = view.members.iter().filter(|seen| !seen.healthy());
    (!view.stale && voters.has_quorum()).then(|| AnsweringMajority {
        cluster_id: view.cluster_id,
        healthy: voters.healthy,
        voters: voters.total,
        unwell: unhealthy
            .map(|seen| seen.member.label().to_owned())
            .collect(),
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

/// Counts the hosts on which etcd runs but doesn't answer yet.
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
    /// The ID of the etcd process, if one runs now.
    pid: Option<u32>,
}

async fn read_activity(remote: &RemoteHost) -> EtcdActivity {
    let instances = EtcdInstances::read(remote).await.ok();
    EtcdActivity {
        may_run: instances.as_ref().is_none_or(EtcdInstances::may_run),
        pid: instances.and_then(|instances| instances.pid()),
    }
}

/// Returns whether etcd runs on the host, or systemd is about to restart it. Also returns true if
/// that can't be determined.
pub async fn may_run_etcd(remote: &RemoteHost) -> bool {
    read_activity(remote).await.may_run
}

/// The state of an etcd cluster in which a quorum answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnsweringMajority {
    pub cluster_id: u64,
    pub healthy: usize,
    pub voters: usize,
    /// The names of the unhealthy members.
    pub unwell: Vec<String>,
    /// The revision and the number of keys, or `None` if they could not be read.
    pub has: Option<(i64, u64)>,
}
