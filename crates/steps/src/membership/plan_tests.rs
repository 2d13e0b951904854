use super::super::facts::MemberHost;
use super::*;
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_cluster::{ClusterView, MemberStatus};
use kopsrun_step_engine::hint::list_texts;
use proptest::prelude::*;
use std::time::Duration;

const CLUSTER: u64 = 77;

fn place(n: u64) -> MemberHost {
    MemberHost {
        host: format!("node{n}"),
        member: format!("etcd{n}"),
        peer_url: format!("https://10.0.0.{n}:2380"),
        client_url: format!("https://10.0.0.{n}:2379"),
    }
}

fn seen(n: u64, health: MemberHealth) -> ObservedMember {
    let p = place(n);
    ObservedMember {
        member: EtcdMember {
            id: n,
            name: p.member,
            peer_urls: vec![p.peer_url],
            client_urls: vec![p.client_url],
            learner: health == MemberHealth::Learning,
        },
        status: matches!(
            health,
            MemberHealth::Healthy { .. } | MemberHealth::Learning
        )
        .then(|| MemberStatus {
            version: "3.5.16".into(),
            leader: 1,
            applied_index: 100,
            ..MemberStatus::default()
        }),
        health,
    }
}

fn well() -> MemberHealth {
    MemberHealth::Healthy {
        took: Duration::from_millis(2),
    }
}

fn dead() -> MemberHealth {
    MemberHealth::Sick {
        reason: "connection refused".into(),
    }
}

/// Builds facts in which node3's machine is wiped. `states` has the health of each node in order.
fn facts(states: &[MemberHealth]) -> MembershipFacts {
    MembershipFacts {
        node: place(3),
        target: place(3),
        view: ClusterView {
            cluster_id: CLUSTER,
            members: (1..).zip(states).map(|(n, h)| seen(n, h.clone())).collect(),
            leader: Some(1),
            alarms: Vec::new(),
            stale: states.iter().filter(|h| **h == well()).count() < states.len() / 2 + 1,
            configured_on: Default::default(),
        },
        hosts: HostsByMember(
            (1..=states.len() as u64)
                .map(|n| (n, format!("node{n}")))
                .collect(),
        ),
        term_stable: true,
        machine: MachineState::Reachable {
            running: false,
            data: DataDirState::None,
        },
        certificates: CertificateSource::Backup("20261120".into()),
        earlier: None,
        unit: Some("etcd.service".to_owned()),
    }
}

fn actions(plan: &MembershipPlan) -> Vec<&'static str> {
    plan.steps
        .iter()
        .filter(|s| !s.done)
        .map(|s| s.step.id)
        .collect()
}

fn refusal(facts: &MembershipFacts, overrides: MembershipOverrides) -> String {
    let failure = plan(facts, overrides).expect_err("refused");
    assert!(
        !failure.hints.is_empty() || failure.message.contains("kubeadm"),
        "{failure:?}"
    );
    std::iter::once(failure.message)
        .chain(list_texts(&failure.hints))
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn a_dead_member_goes_first_and_comes_back_as_a_learner() {
    let plan = plan(
        &facts(&[well(), well(), dead()]),
        MembershipOverrides::default(),
    )
    .expect("a plan");

    assert_eq!(plan.branch, MembershipOrder::RemoveFirst);
    assert_eq!(
        actions(&plan),
        [
            "stop-old",
            "prepare",
            "certificates",
            "remove-member",
            "add-learner",
            "start",
            "catch-up",
            "promote",
            "verify"
        ]
    );

    let counts: Vec<(usize, usize, i64)> = plan
        .steps
        .iter()
        .filter(|s| {
            matches!(
                s.step.id,
                "stop-old" | "remove-member" | "add-learner" | "promote"
            )
        })
        .map(|s| (s.after.voters, s.after.learners, s.after.tolerance))
        .collect();
    assert_eq!(counts, [(3, 0, 0), (2, 0, 0), (2, 1, 0), (3, 0, 1)]);
}

#[test]
fn a_lost_quorum_is_refused_with_what_to_do() {
    let text = refusal(
        &facts(&[well(), dead(), dead()]),
        MembershipOverrides::default(),
    );
    assert!(
        text.contains("quorum is lost: 1 of 3 voters are running, 2 are needed"),
        "{text}"
    );
    assert!(
        text.contains("down: etcd2 on node2 (connection refused)"),
        "{text}"
    );
    assert!(
        text.contains("bring back 1 of them") && text.contains("kopsrun recover"),
        "{text}"
    );
}

#[test]
fn with_one_dead_a_healthy_one_is_left_alone_whatever_is_wished() {
    let facts = facts(&[well(), dead(), well()]);
    for overrides in [
        MembershipOverrides::default(),
        MembershipOverrides {
            in_place: true,
            discard_data: true,
            ..MembershipOverrides::default()
        },
    ] {
        let text = refusal(&facts, overrides);
        assert!(
            text.contains("another member is unhealthy: etcd2 on node2"),
            "{text}"
        );
        assert!(text.contains("kopsrun replace-node node2"), "{text}");
    }
}

#[test]
fn two_dead_members_dont_point_at_each_other() {
    let facts = facts(&[well(), dead(), dead(), well(), well()]);
    let text = refusal(&facts, MembershipOverrides::default());
    assert!(text.contains("kopsrun etcd remove 2"), "{text}");
    assert!(!text.contains("kopsrun replace-node"), "{text}");
}

#[test]
fn a_healthy_member_is_replaced_only_on_request() {
    let mut facts = facts(&[well(), well(), well()]);
    facts.machine = MachineState::Reachable {
        running: true,
        data: DataDirState::Of(WalIdentity {
            member: 3,
            cluster: CLUSTER,
        }),
    };
    let text = refusal(&facts, MembershipOverrides::default());
    assert!(
        text.contains("is healthy") && text.contains("--with NEWNODE"),
        "{text}"
    );

    let overrides = MembershipOverrides {
        in_place: true,
        ..MembershipOverrides::default()
    };
    let in_place = plan(&facts, overrides).expect("a plan");
    assert_eq!(in_place.branch, MembershipOrder::InPlace);
    assert_eq!(actions(&in_place)[..2], ["remove-member", "stop-old"]);
    assert_eq!(
        in_place.steps.iter().map(|s| s.after.tolerance).min(),
        Some(0)
    );
}

#[test]
fn another_machine_joins_before_the_healthy_one_leaves() {
    let mut facts = facts(&[well(), well(), well()]);
    facts.target = place(6);
    let plan = plan(&facts, MembershipOverrides::default()).expect("a plan");
    assert_eq!(plan.branch, MembershipOrder::LearnerFirst);
    assert_eq!(
        actions(&plan),
        [
            "stop-old",
            "prepare",
            "certificates",
            "add-learner",
            "start",
            "catch-up",
            "promote",
            "remove-member",
            "retire",
            "verify"
        ]
    );
    assert_eq!(plan.steps.iter().map(|s| s.after.tolerance).min(), Some(1));
}

#[test]
fn in_place_is_refused_where_nothing_may_fail() {
    for states in [vec![well()], vec![well(), well()]] {
        let mut facts = facts(&states);
        facts.node = place(1);
        facts.target = place(1);
        let text = refusal(
            &facts,
            MembershipOverrides {
                in_place: true,
                discard_data: true,
                ..MembershipOverrides::default()
            },
        );
        assert!(text.contains("add a member first"), "{text}");
    }
}

#[test]
fn every_gate_of_the_cluster_holds() {
    type Spoil = fn(&mut MembershipFacts);
    let cases: Vec<(&str, Spoil)> = vec![
        ("alarm: NOSPACE on node1", |f| {
            f.view.alarms.push("NOSPACE on node1".into());
        }),
        ("different leaders", |f| f.view.leader = None),
        ("leadership changed", |f| f.term_stable = false),
        ("more than one minor version apart", |f| {
            if let Some(status) = &mut f.view.members[0].status {
                status.version = "3.3.27".into();
            }
        }),
        ("20000 entries behind", |f| {
            if let Some(status) = &mut f.view.members[0].status {
                status.applied_index = 20_100;
            }
        }),
        ("is a learner that this run did not add", |f| {
            f.view.members.push(seen(9, MemberHealth::Learning));
        }),
        ("is not usable: refused", |f| {
            f.machine = MachineState::Unreachable(OperationError::new("refused"));
        }),
        ("its etcd is stopped".trim_start_matches("its "), |f| {
            f.machine = MachineState::Reachable {
                running: false,
                data: DataDirState::Of(WalIdentity {
                    member: 3,
                    cluster: CLUSTER,
                }),
            };
        }),
        ("unreadable or belongs to another member", |f| {
            f.machine = MachineState::Reachable {
                running: false,
                data: DataDirState::Of(WalIdentity {
                    member: 3,
                    cluster: 1,
                }),
            };
            f.view.members[2].member.id = 4;
        }),
        ("no backup", |f| {
            f.certificates =
                CertificateSource::Missing(OperationError::new("no backup").hint("take one"));
        }),
    ];

    for (words, change) in cases {
        let mut facts = facts(&[well(), well(), dead()]);
        change(&mut facts);
        let text = refusal(&facts, MembershipOverrides::default());
        assert!(text.contains(words), "{words}: {text}");
    }
}

#[test]
fn neighbouring_minor_versions_are_fine() {
    let mut facts = facts(&[well(), well(), dead()]);
    if let Some(status) = &mut facts.view.members[0].status {
        status.version = "3.4.23".into();
    }
    assert!(plan(&facts, MembershipOverrides::default()).is_ok());
}

/// After a kill at any moment, the same command recognizes what is done and resumes.
#[test]
fn interrupted_runs_go_on_where_they_stopped() {
    let gone = facts(&[well(), well()]);
    let plan_of = |f: &MembershipFacts| plan(f, MembershipOverrides::default()).expect("a plan");
    assert_eq!(
        actions(&plan_of(&gone)),
        [
            "stop-old",
            "prepare",
            "certificates",
            "add-learner",
            "start",
            "catch-up",
            "promote",
            "verify"
        ]
    );

    let mut added = facts(&[well(), well(), MemberHealth::Unstarted]);
    added.view.members[2].member.learner = true;
    added.view.members[2].member.name.clear();
    added.certificates = CertificateSource::OnMachine;
    assert_eq!(
        actions(&plan_of(&added)),
        [
            "stop-old", "prepare", "start", "catch-up", "promote", "verify"
        ]
    );

    let mut started = facts(&[well(), well(), MemberHealth::Learning]);
    started.machine = MachineState::Reachable {
        running: true,
        data: DataDirState::Of(WalIdentity {
            member: 3,
            cluster: CLUSTER,
        }),
    };
    started.certificates = CertificateSource::OnMachine;
    assert_eq!(
        actions(&plan_of(&started)),
        ["stop-old", "prepare", "catch-up", "promote", "verify"]
    );

    let mut promoted = facts(&[well(), well(), well()]);
    promoted.machine = started.machine;
    promoted.earlier = Some(MembershipIntent {
        node: "node3".into(),
        target: "node3".into(),
        old: Some("99".into()),
        branch: MembershipOrder::RemoveFirst,
    });
    assert_eq!(actions(&plan_of(&promoted)), ["verify"]);
}

#[test]
fn a_learner_whose_disk_was_lost_again_is_removed_first() {
    let mut facts = facts(&[well(), well(), dead()]);
    facts.view.members[2].member.learner = true;
    let plan = plan(&facts, MembershipOverrides::default()).expect("a plan");
    assert_eq!(
        actions(&plan)[..4],
        ["stop-old", "prepare", "certificates", "remove-member"]
    );
    assert_eq!(plan.steps.iter().map(|s| s.after.voters).min(), Some(2));
    assert_eq!(plan.steps.last().map(|s| s.after.voters), Some(3));
}

#[test]
fn a_node_that_is_added_replaces_nobody_but_its_own_lost_learner() {
    let adds = MembershipOverrides {
        adds: true,
        ..MembershipOverrides::default()
    };
    let mut lost = facts(&[well(), well(), dead()]);
    lost.view.members[2].member.learner = true;
    let again = plan(&lost, adds).expect("a plan");
    assert_eq!(
        actions(&again)[..4],
        ["stop-old", "prepare", "certificates", "remove-member"]
    );

    let new = plan(&facts(&[well(), well()]), adds).expect("a plan");
    assert!(new.steps.iter().all(|step| step.step.id != "remove-member"));
    let notes = new.notes.join("\n");
    assert!(!notes.contains("already removed"), "{notes}");

    // The member is healthy, so only its Kubernetes node may be missing.
    let mut healthy = facts(&[well(), well(), well()]);
    healthy.machine = MachineState::Reachable {
        running: true,
        data: DataDirState::Of(WalIdentity {
            member: 3,
            cluster: CLUSTER,
        }),
    };
    assert_eq!(actions(&plan(&healthy, adds).expect("a plan")), ["verify"]);
}

#[test]
fn a_member_that_came_back_is_not_taken_for_the_new_one() {
    let mut facts = facts(&[well(), well(), well()]);
    facts.earlier = Some(MembershipIntent {
        node: "node3".into(),
        target: "node3".into(),
        old: Some("3".into()),
        branch: MembershipOrder::RemoveFirst,
    });
    assert!(refusal(&facts, MembershipOverrides::default()).contains("is healthy"));
}

#[test]
fn names_that_are_part_of_others_are_not_mixed_up() {
    let mut facts = facts(&[well(), well(), dead()]);
    facts.view.members[0].member.name = "etcd33".into();
    let plan = plan(&facts, MembershipOverrides::default()).expect("a plan");
    assert_eq!(plan.old.map(|m| m.id), Some(3));
}

#[test]
fn a_machine_with_a_new_host_key_gets_a_whole_plan() {
    let mut facts = facts(&[well(), well(), dead()]);
    let confirmed = actions(&plan(&facts, MembershipOverrides::default()).expect("a plan"));
    facts.machine = MachineState::NewKey;
    let plan = plan(&facts, MembershipOverrides::default()).expect("a plan");
    assert_eq!(actions(&plan), confirmed);
}

fn health() -> impl Strategy<Value = MemberHealth> {
    prop_oneof![3 => Just(well()), 1 => Just(dead()), 1 => Just(MemberHealth::Learning), 1 => Just(MemberHealth::Unstarted)]
}

proptest! {
    /// In any state of the cluster, a plan never loses the quorum, removes a healthy member only on
    /// request, and ends with every voter healthy and no learner.
    #[test]
    fn plans_are_safe(
        states in prop::collection::vec(health(), 1..8),
        node in 1u64..9,
        elsewhere: bool,
        in_place: bool,
        discard_data: bool,
        adds: bool,
    ) {
        let mut facts = facts(&states);
        facts.node = place(node);
        facts.target = if elsewhere { place(50) } else { place(node) };
        if let Ok(plan) = plan(&facts, MembershipOverrides { in_place, discard_data, adds }) {
            prop_assert!(plan.steps.iter().all(|s| s.after.tolerance >= 0));
            let healthy = plan.old.as_ref().and_then(|m| facts.view.by_id(m.id)).is_some_and(ObservedMember::healthy);
            if healthy {
                prop_assert!(in_place || elsewhere);
            }
            let end = plan.steps.last().expect("steps").after;
            prop_assert_eq!((end.learners, end.healthy), (0, end.voters));
            prop_assert_eq!(plan.steps.last().map(|s| s.step.id), Some("verify"));
        }
    }
}
