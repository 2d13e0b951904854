//! Who leads by a key of a real etcd.

use crate::local_etcd::LocalCluster;
use futures::FutureExt;
use kopsrun::cluster::EtcdCluster;
use kopsrun::healing::leader_election::{LeaderStatus, LeaseTiming, PendingElection};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const TIMING: LeaseTiming = LeaseTiming {
    duration: Duration::from_secs(10),
    deadline: Duration::from_secs(8),
    retry: Duration::from_secs(1),
};
const KEY: &str = "/kopsrun/heal/leader";

struct ElectionDaemon {
    leader_status: LeaderStatus,
    cancel: CancellationToken,
    running: JoinHandle<()>,
}

async fn daemon(cluster: &LocalCluster, who: &str) -> ElectionDaemon {
    let accesses = cluster.accesses();
    let open = move || {
        let etcd = EtcdCluster::open(accesses.clone());
        async { etcd.await.map(Arc::new).map_err(|error| error.to_string()) }.boxed()
    };
    let election = PendingElection::etcd(Arc::new(open), KEY, who, TIMING);
    let (leader_status, cancel) = (election.leader_status(), CancellationToken::new());
    let running = tokio::spawn(election.run(cancel.clone()));
    ElectionDaemon {
        leader_status,
        cancel,
        running,
    }
}

/// How long it takes until this one leads.
async fn leads(daemon: &ElectionDaemon) -> Duration {
    let begin = Instant::now();
    while daemon.leader_status.leadership_deadline().is_none() {
        let trouble = daemon.leader_status.last_error();
        assert!(begin.elapsed() < Duration::from_secs(40), "{trouble:?}");
        sleep(Duration::from_millis(20)).await;
    }
    begin.elapsed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_leads_by_a_key_of_etcd() {
    let mut cluster = LocalCluster::start(3);
    let first = daemon(&cluster, "first").await;
    leads(&first).await;
    let second = daemon(&cluster, "second").await;
    second.leader_status.wait_known().await;
    assert_eq!(second.leader_status.leadership_deadline(), None);
    let other = second.leader_status.other_leader().expect("it is known");
    assert!(other.starts_with("first_"), "{other}");

    // A member dies, perhaps etcd's leader: ours goes on.
    cluster.kill(0);
    let stays =
        tokio::time::timeout(Duration::from_secs(12), first.leader_status.wait_deposed()).await;
    assert!(stays.is_err(), "{:?}", first.leader_status.last_error());
    let term = first.leader_status.term();

    // It goes as planned.
    first.cancel.cancel();
    first.running.await.expect("it ends");
    let took = leads(&second).await;
    assert!(took < Duration::from_secs(5), "{took:?}");
    assert!(second.leader_status.term() > term);

    let third = daemon(&cluster, "third").await;
    third.leader_status.wait_known().await;
    assert_eq!(third.leader_status.leadership_deadline(), None);

    // A crash.
    second.running.abort();
    let took = leads(&third).await;
    assert!(took < Duration::from_secs(14), "{took:?}");

    // Without a quorum there is no leader.
    cluster.kill(1);
    let begin = Instant::now();
    third.leader_status.wait_deposed().await;
    assert!(begin.elapsed() < Duration::from_secs(9));
    assert!(third.leader_status.leadership_deadline().is_none());
}
