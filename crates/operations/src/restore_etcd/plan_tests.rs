use super::*;
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_facts::etcd::detect_quorum::AnsweringMajority;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_facts::etcd::member_host::FutureMember;

fn machine(host: &str) -> RestoreMachine {
    RestoreMachine {
        place: FutureMember {
            host: host.to_owned(),
            member: format!("etcd-{host}"),
            peer_urls: vec![format!("https://{host}:2380")],
        },
        version: ReleaseVersion::parse("3.5.16"),
        can_bump_revision: true,
        can_run: true,
        free: Some(10 << 30),
        data: Some(DataDirState::None),
    }
}

/// Returns a quorum of this cluster that answers, with 50 keys at revision 500.
fn serves(cluster_id: u64, healthy: usize, voters: usize) -> Option<AnsweringMajority> {
    Some(AnsweringMajority {
        cluster_id,
        healthy,
        voters,
        unwell: Vec::new(),
        has: Some((500, 50)),
    })
}

/// Returns the facts of a cluster of three members that has lost its quorum and all its data.
fn lost() -> RestoreFacts {
    RestoreFacts {
        set: "cluster-1".to_owned(),
        set_version: ReleaseVersion::parse("3.5.16"),
        set_revision: 100,
        set_keys: 40,
        set_cluster: Some(7),
        set_size: 1 << 20,
        verified: true,
        foreign: None,
        quorum: None,
        emptied_revision: None,
        machines: ["a", "b", "c"].map(machine).to_vec(),
        closed: Vec::new(),
        strangers: Vec::new(),
        seen_revision: 130,
        seen_where: "seen yesterday".to_owned(),
        raft_index: 1_000,
        clock: 0,
        earlier: None,
        served: false,
    }
}

/// Asserts that the plan is refused, and that the message or the hints contain all `words`.
fn refused(facts: &RestoreFacts, overrides: &RestoreOverrides, words: &[&str]) {
    let why = plan(facts, overrides, "t").expect_err("refused");
    let text = why.to_line();
    for word in words {
        assert!(text.contains(word), "no '{word}' in: {text}");
    }
}

#[test]
fn a_lost_cluster_is_restored_beyond_what_it_may_have_reached() {
    let plan = plan(&lost(), &RestoreOverrides::default(), "t").expect("a plan");
    assert_eq!(plan.intent.bump, Some(1_000_000_030));
    assert_eq!(plan.intent.revision, 1_000_000_130);
    assert_eq!(
        plan.intent.initial_cluster(),
        "etcd-a=https://a:2380,etcd-b=https://b:2380,etcd-c=https://c:2380"
    );
}

/// Neither the backup set nor the controller knows which revision the cluster reached after the
/// previous restore.
#[test]
fn the_same_set_is_restored_further_each_time() {
    let at = |clock| {
        let facts = RestoreFacts { clock, ..lost() };
        plan(&facts, &RestoreOverrides::default(), "t")
            .expect("a plan")
            .intent
    };
    let first = at(1_766_000_000);
    let second = at(1_766_000_060);
    assert!(second.revision >= first.revision + 60_000);
    assert_eq!(second.bump, u64::try_from(second.revision - 100).ok());
}

#[test]
fn without_the_tool_the_revision_is_raised_by_writing() {
    let mut facts = lost();
    facts.machines[1].can_bump_revision = false;
    let decided = plan(&facts, &RestoreOverrides::default(), "t").expect("a plan");
    assert_eq!(decided.intent.bump, None, "all members or none");
    assert_eq!(decided.intent.revision, 130 + 1_071);
    facts.raft_index = 50_000_000;
    let far = plan(&facts, &RestoreOverrides::default(), "t").expect("a plan");
    assert_eq!(far.intent.revision, 130 + MAX_REVISION_MARGIN);
}

#[test]
fn with_a_quorum_nothing_is_restored() {
    let mut facts = lost();
    facts.quorum = serves(7, 2, 3).map(|quorum| AnsweringMajority {
        unwell: vec!["etcd3".to_owned()],
        ..quorum
    });
    let all = RestoreOverrides {
        lost_keys: true,
        rollback: false,
        unverified: true,
        other_cluster: true,
        fenced: Vec::new(),
    };
    refused(
        &facts,
        &all,
        &[
            "has quorum: 2 of 3 voters are healthy. A restore would lose everything written since the backup",
            "etcd3",
            "kopsrun replace-node",
        ],
    );

    // The first member of kubeadm starts a new cluster if its data directory is empty.
    facts.quorum = serves(8, 1, 1);
    refused(
        &facts,
        &all,
        &["is not the cluster that was backed up", "stop it"],
    );

    // The quorum is accepted if an earlier attempt of this restore has started that cluster.
    let begun = decide(&facts, "before");
    facts.quorum = serves(begun.cluster_id(), 3, 3);
    facts.earlier = Some(begun.clone());
    let going_on = plan(&facts, &RestoreOverrides::default(), "t").expect("a plan");
    assert!(going_on.running);
    assert_eq!(going_on.intent, begun);

    // With a different list of members, the running cluster is not the one of this restore.
    facts.machines.pop();
    refused(&facts, &all, &["has quorum"]);
}

/// An empty member with the same address and the same settings gets the same IDs as before.
#[test]
fn single_member_that_came_back_empty_is_not_taken_for_healthy() {
    let mut facts = lost();
    facts.machines.truncate(1);
    facts.quorum = serves(7, 1, 1);
    refused(&facts, &RestoreOverrides::default(), &["--rollback"]);

    if let Some(quorum) = &mut facts.quorum {
        quorum.has = Some((5, 3));
    }
    refused(
        &facts,
        &RestoreOverrides::default(),
        &[
            "the running etcd has restarted empty or from older data: it has 3 keys at revision 5",
            "but cluster-1 has 40 keys at revision 100",
            "systemctl stop etcd",
        ],
    );

    // Its revision may have passed that of the set.
    let emptied = RestoreFacts {
        quorum: serves(7, 1, 1),
        emptied_revision: Some(500),
        ..facts.clone()
    };
    refused(&emptied, &RestoreOverrides::default(), &["kopsrun recover"]);
    let rollback = RestoreOverrides {
        rollback: true,
        ..RestoreOverrides::default()
    };
    let planned = plan(&emptied, &rollback, "t").expect("a plan");
    assert_eq!(planned.intent.emptied_revision, Some(500));
    assert!(planned.notes[0].contains("has started empty"));

    // The error does not advise stopping a healthy cluster if the backup is of another cluster.
    facts.foreign = Some("its CA".to_owned());
    refused(&facts, &RestoreOverrides::default(), &["--rollback"]);
}

/// A restore was killed after it had started etcd. It is resumed when the cluster has been serving
/// for weeks.
#[test]
fn a_restored_cluster_that_serves_is_left_alone() {
    let mut facts = lost();
    let begun = decide(&facts, "kopsrun-1");
    for machine in &mut facts.machines {
        machine.data = Some(DataDirState::Of(WalIdentity {
            member: begun.member_id(&machine.place),
            cluster: begun.cluster_id(),
        }));
    }
    facts.earlier = Some(begun.clone());
    facts.served = true;
    facts.quorum = serves(begun.cluster_id(), 2, 3);

    let whole = plan(&facts, &RestoreOverrides::default(), "t").expect("a plan");
    assert!(whole.running && whole.left.is_empty(), "{whole:?}");

    // One host has lost its disk, and the member of another host was replaced.
    facts.machines[1].data = Some(DataDirState::None);
    facts.machines[2].data = Some(DataDirState::Of(WalIdentity {
        member: 1,
        cluster: begun.cluster_id(),
    }));
    let some = plan(&facts, &RestoreOverrides::default(), "t").expect("a plan");
    assert!(some.running);
    assert_eq!(some.left, ["b", "c"]);
    assert!(some.notes.iter().any(|n| n.contains("replace-node b")));

    // If the restored cluster loses its quorum too, the next restore reuses nothing of it.
    facts.quorum = None;
    let again = plan(&facts, &RestoreOverrides::default(), "t").expect("a plan");
    assert_eq!((again.intent.token.as_str(), again.running), ("t", false));
}

#[test]
fn all_tries_move_old_data_to_the_same_place() {
    let intent = decide(&lost(), "kopsrun-20261217-173913-bnwe");
    assert_eq!(intent.old_data_name(), "member.before-20261217-173913-bnwe");
}

#[test]
fn an_earlier_try_is_gone_on_with() {
    let mut facts = lost();
    facts.earlier = Some(decide(&facts, "before"));
    facts.raft_index = 99_999;
    let again = plan(&facts, &RestoreOverrides::default(), "t").expect("a plan");
    assert_eq!(
        (again.intent.token.as_str(), again.running),
        ("before", false)
    );
    assert_eq!(
        again.intent.bump,
        Some(MIN_REVISION_BUMP.unsigned_abs() + 30),
        "all members the same"
    );
    facts.set = "cluster-2".to_owned();
    let other = plan(&facts, &RestoreOverrides::default(), "t").expect("a plan");
    assert_eq!(other.intent.token, "t");
}

#[test]
fn what_would_do_harm_is_refused() {
    let overrides = RestoreOverrides::default();
    let with = |change: fn(&mut RestoreFacts)| {
        let mut facts = lost();
        change(&mut facts);
        facts
    };

    refused(
        &with(|f| f.foreign = Some("its CA".to_owned())),
        &overrides,
        &["another cluster: its CA", "--skip-check=cluster-identity"],
    );

    let unreachable = with(|f| {
        f.machines.pop();
        f.closed.push(("c".to_owned(), "no route".to_owned()));
    });
    refused(
        &unreachable,
        &overrides,
        &[
            "c is unreachable, and its etcd may still be running: no route",
            "--fenced c",
        ],
    );
    let fenced = RestoreOverrides {
        fenced: vec!["c".to_owned()],
        ..RestoreOverrides::default()
    };
    let two = plan(&unreachable, &fenced, "t").expect("a plan");
    assert_eq!(two.intent.members.len(), 2);
    assert!(two.notes.iter().any(|n| n.contains("c is left out")));

    refused(
        &with(|f| f.strangers.push("etcd9".to_owned())),
        &overrides,
        &[
            "etcd9 of the backed-up cluster is on no host of the inventory",
            "--fenced etcd9",
        ],
    );
    refused(
        &with(|f| f.machines.clear()),
        &overrides,
        &["no host is left"],
    );
    refused(
        &with(|f| f.machines[0].can_run = false),
        &overrides,
        &["static pod"],
    );
    refused(
        &with(|f| f.machines[2].version = None),
        &overrides,
        &[
            "c has no etcd with etcdutl (or etcdctl before 3.6), and no other host can provide them",
            "--programs",
        ],
    );
    refused(
        &with(|f| f.machines[1].version = ReleaseVersion::parse("3.4.9")),
        &overrides,
        &["b has etcd 3.4.9", "3.5.16"],
    );
    refused(
        &with(|f| f.machines[1].free = Some(1 << 20)),
        &overrides,
        &["b has 1 MiB free for the etcd data directory, but needs 66 MiB"],
    );
}

/// RKE cleans the nodes first, and accepts any snapshot that is equal on all hosts. KubeKey removes
/// the data without checking the snapshot.
#[test]
fn rke_and_kubekey_remove_data_before_they_look_at_the_snapshot() {
    let mut facts = lost();
    facts.verified = false;
    refused(
        &facts,
        &RestoreOverrides::default(),
        &[
            "is not verified: etcd may fail to start from it",
            "backup drill cluster-1",
            "--skip-check=verification",
        ],
    );
}
