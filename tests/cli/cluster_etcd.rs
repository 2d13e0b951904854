//! `cluster` against a real etcd with TLS.

use crate::local_etcd::LocalCluster;
use kopsrun::cluster::etcd::temporary_etcd::{EtcdBinaries, TemporaryEtcd};
use kopsrun::cluster::{
    ClusterLock, ClusterView, EtcdCluster, LeaseError, MemberHealth, etcd::wal,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

async fn open(cluster: &LocalCluster) -> Arc<EtcdCluster> {
    Arc::new(
        EtcdCluster::open(cluster.accesses())
            .await
            .expect("a way in"),
    )
}

/// Wait until the cluster looks as wanted.
async fn until(
    etcd: &EtcdCluster,
    what: &str,
    wanted: impl Fn(&ClusterView) -> bool,
) -> ClusterView {
    let begin = Instant::now();
    let mut last = None;
    while begin.elapsed() < Duration::from_secs(60) {
        match etcd.cluster_view().await {
            Ok(view) if wanted(&view) => return view,
            other => last = Some(other),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("not within a minute: {what}; last seen: {last:#?}");
}

fn id(view: &ClusterView, name: &str) -> u64 {
    let seen = view.members.iter().find(|s| s.member.name == name);
    seen.expect("a member of that name").member.id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_member_is_replaced_by_a_learner() {
    let mut cluster = LocalCluster::start(3);
    let etcd = open(&cluster).await;
    let view = until(&etcd, "three healthy members", |v| {
        v.voters().healthy == 3 && v.leader.is_some()
    })
    .await;
    assert!(!view.stale && view.alarms.is_empty());
    assert!(view.members.iter().all(|s| {
        s.status
            .as_ref()
            .is_some_and(|t| t.version.starts_with("3."))
    }));
    etcd.put("/canary", b"alive").await.expect("written");
    let old = id(&view, "node3");
    let identity = wal::identity(&cluster.nodes[2].log_head()).expect("an identity");
    assert_eq!((identity.member, identity.cluster), (old, view.cluster_id));

    cluster.kill(2);
    let view = until(&etcd, "one sick member", |v| {
        v.voters().healthy == 2 && v.leader.is_some()
    })
    .await;
    let sick = view.by_id(old).expect("still listed");
    assert!(matches!(sick.health, MemberHealth::Sick { .. }), "{sick:?}");
    assert_eq!(view.voters().tolerance(), 0);

    etcd.remove(old).await.expect("removed");
    etcd.remove(old).await.expect("removed twice is removed");
    let n = cluster.prepare("node3");
    let url = [cluster.nodes[n].peer_url()];
    let new = etcd.add_learner(&url).await.expect("added");
    assert_eq!(etcd.add_learner(&url).await.expect("added twice"), new);
    let taken = etcd
        .add_learner(&[cluster.nodes[0].peer_url()])
        .await
        .expect_err("refused");
    assert!(
        taken
            .to_string()
            .contains("is already used by member node1"),
        "{taken}"
    );

    let members: Vec<String> = [0, 1, n]
        .map(|i| format!("{}={}", cluster.nodes[i].name, cluster.nodes[i].peer_url()))
        .into();
    cluster.run(n, &members.join(","), "existing");
    let etcd = open(&cluster).await;
    until(&etcd, "a learner that answers", |v| {
        v.by_id(new)
            .is_some_and(|s| s.health == MemberHealth::Learning)
    })
    .await;
    etcd.promote(new).await.expect("promoted");
    etcd.promote(new).await.expect("promoted twice");
    let view = until(&etcd, "three voters", |v| {
        v.voters().healthy == 3 && v.leader.is_some()
    })
    .await;
    assert_eq!((view.voters().total, view.voters().learners), (3, 0));
    let members: Vec<_> = view.members.iter().map(|s| s.member.clone()).collect();
    let (revision, same) = etcd.compare_hashes(&members).await.expect("hashes");
    assert!(same && revision > 1);
    assert_eq!(
        etcd.get("/canary").await.expect("read").as_deref(),
        Some(&b"alive"[..])
    );

    let target = view
        .members
        .iter()
        .map(|s| s.member.id)
        .find(|id| Some(*id) != view.leader)
        .expect("a follower");
    etcd.move_leader(target).await.expect("moved");
    until(&etcd, "the new leader", |v| v.leader == Some(target)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lock_is_held_by_one_and_goes_with_its_holder() {
    let cluster = LocalCluster::start(1);
    let etcd = open(&cluster).await;
    until(&etcd, "a leader", |v| v.leader.is_some()).await;
    let nobody = |_: &str| false;
    let mut first = ClusterLock::take(Arc::clone(&etcd), "run a".into(), nobody)
        .await
        .expect("free");
    first.reacquire_if_lost().await.expect("still ours");
    let second = ClusterLock::take(Arc::clone(&etcd), "run b".into(), nobody).await;
    assert!(matches!(&second, Err(LeaseError::Held(by)) if by == "run a"));
    // The holder died without giving it back, and we know it: no waiting.
    let begin = Instant::now();
    drop(first);
    let third = ClusterLock::take(Arc::clone(&etcd), "run c".into(), |held| held == "run a")
        .await
        .expect("taken over");
    assert!(begin.elapsed() < Duration::from_secs(5));
    third.release().await;
    let again = ClusterLock::take(Arc::clone(&etcd), "run d".into(), nobody)
        .await
        .expect("free after release");
    again.release().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lock_is_released_although_the_first_new_connection_fails() {
    let mut cluster = LocalCluster::start(1);
    let etcd = open_healthy(&cluster).await;
    let lock = ClusterLock::take(etcd, "run a".into(), |_| false).await;
    let lock = lock.expect("free");

    cluster.kill(0);
    cluster.run(0, &cluster.initial(), "existing");
    let other = open_healthy(&cluster).await;
    cluster.fails_once.store(true, Ordering::Relaxed);
    lock.release().await;

    let taken = ClusterLock::take(other, "run b".into(), |_| false).await;
    taken.expect("free after release");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_the_view_says_so() {
    let mut cluster = LocalCluster::start(3);
    let etcd = open(&cluster).await;
    until(&etcd, "three healthy members", |v| v.voters().healthy == 3).await;
    cluster.kill(1);
    cluster.kill(2);
    let view = until(&etcd, "no majority", |v| v.stale && v.voters().healthy == 0).await;
    assert_eq!((view.voters().total, view.leader), (3, None));
    let error = etcd.put("/x", b"y").await.expect_err("no majority");
    assert!(!error.is_final(), "{error}");
}

#[tokio::test]
async fn no_way_in_names_every_host_and_why() {
    let mut cluster = LocalCluster::start(0);
    cluster.prepare("node1");
    let error = EtcdCluster::open(cluster.accesses())
        .await
        .err()
        .expect("no way in");
    assert_eq!(
        error.to_string(),
        "can't reach etcd through any host: node1: etcd is not configured"
    );
}

async fn open_healthy(cluster: &LocalCluster) -> Arc<EtcdCluster> {
    let etcd = open(cluster).await;
    until(&etcd, "healthy members", |v| {
        v.voters().dead() == 0 && !v.stale
    })
    .await;
    etcd
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_with_authentication_are_read_and_keep_it() {
    let mut cluster = LocalCluster::start(1);
    let etcd = open_healthy(&cluster).await;
    etcd.put("/canary", b"alive").await.expect("written");
    for call in [
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ] {
        cluster.etcdctl(0, call);
    }
    let denied = etcd.cluster_view().await.expect_err("denied").to_string();
    assert_eq!(
        denied,
        "etcd has authentication on, and CN=node1 is no user with the role root"
    );
    cluster.kill(0);

    let program = crate::local_etcd::etcd();
    let programs = EtcdBinaries::find(program.parent().expect("its directory")).await;
    let programs = programs.expect("etcd's programs");
    let home = cluster.nodes[0].data.parent().expect("its directory");
    let survivor = TemporaryEtcd::start_from_data_dir(&programs, home, None).await;
    let mut survivor = survivor.expect("started");
    let snapshot = home.join("snapshot.db");
    survivor
        .snapshot(std::fs::File::create(&snapshot).expect("a file"))
        .await
        .expect("a snapshot");
    let without_user = |dir: &std::path::Path| {
        let mut etcdctl = std::process::Command::new(program.with_file_name("etcdctl"));
        etcdctl.args(["--endpoints=unix://client:1", "get", "/canary"]);
        etcdctl
            .current_dir(dir)
            .output()
            .expect("etcdctl runs")
            .status
            .success()
    };
    assert!(!without_user(home));
    survivor.stop().await;

    let dir = tempfile::tempdir().expect("a directory");
    let drill = TemporaryEtcd::start(&programs, &snapshot, dir.path()).await;
    assert_eq!(drill.as_ref().err().map(ToString::to_string), None);
    let mut drill = drill.expect("started");
    assert_eq!(drill.count().await.expect("counted").1, 1);
    // As the drill's API server asks.
    assert!(without_user(dir.path()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_without_client_certificates_or_tls_is_reached() {
    let mut cluster = LocalCluster::start(1);
    cluster.remove_client_certificates(0);
    for scheme in ["https", "http"] {
        cluster.kill(0);
        let url = cluster.nodes[0].client_url().replace("https", scheme);
        cluster.nodes[0].changes = vec![
            ("TRUSTED_CA_FILE", String::new()),
            ("CLIENT_CERT_AUTH", String::new()),
            ("LISTEN_CLIENT_URLS", url.clone()),
            ("ADVERTISE_CLIENT_URLS", url),
        ];
        cluster.run(0, &cluster.initial(), "new");
        open_healthy(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_listed_under_a_prefix_or_all() {
    let cluster = LocalCluster::start(1);
    let etcd = open_healthy(&cluster).await;
    for key in ["/a", "/a/b", "/a0", "z"] {
        etcd.put(key, b"").await.expect("written");
    }

    let some = etcd.list_revisions_under("/a/").await.expect("listed");
    assert_eq!(some.into_keys().collect::<Vec<_>>(), [b"/a/b"]);
    assert_eq!(etcd.list_key_revisions().await.expect("listed").len(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_forgot_the_others_is_a_split() {
    let mut cluster = LocalCluster::start(3);
    assert_eq!(open_healthy(&cluster).await.describe_split().await, None);
    cluster.kill(0);
    cluster.nodes[0].changes = vec![
        ("FORCE_NEW_CLUSTER", "true".to_owned()),
        // Members that reach it are told that they were removed, and stop.
        ("LISTEN_PEER_URLS", "https://127.0.0.1:0".to_owned()),
    ];
    cluster.run(0, &cluster.initial(), "new");
    let begin = Instant::now();
    let split = loop {
        if let Some(split) = open(&cluster).await.describe_split().await {
            break split;
        }
        assert!(begin.elapsed() < Duration::from_secs(60), "no split");
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    assert!(split.contains("[node1] on node1"), "{split}");
}
