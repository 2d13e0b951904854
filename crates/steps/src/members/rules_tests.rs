use super::*;
use kopsrun_cluster::{MemberHealth, MemberStatus};
use std::time::Duration;

fn seen(id: u64, healthy: bool, learner: bool) -> ObservedMember {
    let name = format!("etcd{id}");
    ObservedMember {
        member: EtcdMember {
            id,
            peer_urls: vec![format!("https://10.0.0.{id}:2380")],
            client_urls: vec![format!("https://10.0.0.{id}:2379")],
            name,
            learner,
        },
        health: match (healthy, learner) {
            (true, true) => MemberHealth::Learning,
            (true, false) => MemberHealth::Healthy {
                took: Duration::from_millis(1),
            },
            _ => MemberHealth::Sick {
                reason: "no answer".to_owned(),
            },
        },
        status: healthy.then(|| MemberStatus {
            applied_index: 10_000,
            revision: 500,
            db_size: 100 << 20,
            db_in_use: 40 << 20,
            ..MemberStatus::default()
        }),
    }
}

/// Returns a cluster whose first `healthy` voters are healthy. The first voter is the leader.
fn cluster(voters: u64, healthy: u64) -> ClusterView {
    ClusterView {
        cluster_id: 1,
        members: (1..=voters)
            .map(|id| seen(id, id <= healthy, false))
            .collect(),
        leader: Some(1),
        ..ClusterView::default()
    }
}

fn refused(view: &ClusterView, member_change: &MemberChange, words: &str) {
    let why = check_rules(view, member_change).expect_err("refused");
    let text = why.to_line();
    assert!(text.contains(words), "no '{words}' in: {text}");
}

fn remove_member(id: u64) -> MemberChange {
    MemberChange::Remove(format!("etcd{id}"))
}

#[test]
fn nothing_changes_without_a_quorum() {
    let lost = cluster(3, 1);
    for member_change in [
        remove_member(3),
        MemberChange::Compact { keep: 0 },
        MemberChange::Add("https://x:2380".into()),
    ] {
        refused(&lost, &member_change, "quorum is lost: 1 of 3");
    }
}

/// RKE and kubeadm remove members without checking the quorum. No removal by kopsrun loses it.
#[test]
fn no_removal_costs_the_quorum_or_its_last_reserve() {
    for total in 1..=7 {
        for healthy in 1..=total {
            let view = cluster(total, healthy);
            for id in 1..=total {
                let Ok(plan) = check_rules(&view, &remove_member(id)) else {
                    continue;
                };
                let left = if id <= healthy { healthy - 1 } else { healthy };
                assert!(left > (total - 1) / 2, "{healthy} of {total}, without {id}");
                assert!(id > healthy || total > 3, "a healthy one of {total}");
                let leads = plan[0].contains("transfer leadership");
                assert_eq!(leads, id == 1, "{plan:?}");
            }
        }
    }

    refused(
        &cluster(3, 3),
        &remove_member(2),
        "replace-node NODE --with",
    );
    refused(
        &cluster(5, 4),
        &remove_member(2),
        "another member is unhealthy",
    );
    assert!(
        check_rules(&cluster(3, 2), &remove_member(3)).is_ok(),
        "a dead one"
    );
}

/// Names must match exactly: `grep node1` would find node10 too.
#[test]
fn names_are_whole_names() {
    let mut view = cluster(5, 5);
    refused(
        &view,
        &MemberChange::Remove("etcd".into()),
        "there is no member etcd",
    );
    refused(
        &view,
        &MemberChange::Remove("0".into()),
        "the members are etcd1 (1)",
    );

    view.members[4].member.name = "etcd1".to_owned();
    refused(&view, &remove_member(1), "several members are called etcd1");
    assert!(
        check_rules(&view, &MemberChange::Remove("5".into())).is_ok(),
        "by id"
    );
}

#[test]
fn learners_come_one_at_a_time_and_level() {
    let url = MemberChange::Add("https://10.0.0.9:2380".into());
    assert!(check_rules(&cluster(3, 3), &url).is_ok());
    refused(&cluster(3, 2), &url, "etcd3 is unhealthy");
    refused(
        &cluster(3, 3),
        &MemberChange::Add("10.0.0.9".into()),
        "is not a peer URL",
    );
    refused(
        &cluster(3, 3),
        &MemberChange::Add("https://10.0.0.2:2380".into()),
        "already belongs to etcd2",
    );

    let mut view = cluster(3, 3);
    view.members.push(seen(4, true, true));
    refused(&view, &url, "already has a learner");

    let promotion = MemberChange::Promote("etcd4".into());
    assert!(
        check_rules(&view, &promotion).expect("level")[1].contains("4 voters, 4 healthy, 3 needed")
    );
    view.members[3]
        .status
        .as_mut()
        .expect("alive")
        .applied_index = 8_999;
    refused(&view, &promotion, "1001 entries behind");
    view.members[3].status = None;
    refused(&view, &promotion, "would add an unhealthy voter");

    refused(
        &view,
        &MemberChange::Promote("etcd1".into()),
        "is already a voter",
    );
    refused(
        &view,
        &MemberChange::MoveLeader("etcd4".into()),
        "can't become the leader",
    );
}

#[test]
fn leadership_moves_only_to_a_healthy_voter() {
    let change = MemberChange::MoveLeader("etcd3".into());
    assert!(check_rules(&cluster(3, 3), &change).is_ok());
    refused(
        &cluster(3, 2),
        &change,
        "etcd3 is unhealthy, so the leadership can't move to it",
    );
}

#[test]
fn databases_are_rewritten_when_it_pays_the_leader_last() {
    let all = MemberChange::Defragment {
        member: None,
        free: 50,
    };
    let plan = check_rules(&cluster(3, 3), &all).expect("well");
    assert_eq!(plan.len(), 3);
    assert!(plan[2].contains("etcd1"), "{plan:?}");
    refused(&cluster(3, 2), &all, "etcd3 is unhealthy");

    let strict = MemberChange::Defragment {
        member: None,
        free: 70,
    };
    assert!(
        check_rules(&cluster(3, 3), &strict)
            .expect("well")
            .is_empty()
    );

    let mut full = cluster(3, 3);
    full.alarms.push("NOSPACE on etcd2".to_owned());
    assert_eq!(check_rules(&full, &strict).expect("well").len(), 3);
}

#[test]
fn alarms_of_corruption_stay() {
    let mut view = cluster(3, 3);
    view.alarms.push("CORRUPT on etcd2".to_owned());
    refused(
        &view,
        &MemberChange::Disarm { corrupt: false },
        "doesn't repair it",
    );
    assert!(check_rules(&view, &MemberChange::Disarm { corrupt: true }).is_ok());
}

/// Mistakes that other tools make. Each test is named after the tool that makes the mistake.
mod defects_of_peers {
    use super::*;

    /// A member that is added as a voter counts towards quorum even if it never starts.
    #[test]
    fn rke_adds_a_voter_at_once() {
        let plan = check_rules(
            &cluster(3, 3),
            &MemberChange::Add("https://10.0.0.9:2380".into()),
        );
        let plan = plan.expect("well");
        assert!(
            plan[0].contains("as a learner, which doesn't count"),
            "{plan:?}"
        );
        assert!(plan[1].contains("afterwards: 3 voters"), "{plan:?}");
    }

    /// KubeKey finds the member with `grep $hostname` in the member list.
    #[test]
    fn kubekey_removes_node10_where_node1_is_meant() {
        let mut view = cluster(5, 4);
        view.members[0].member.name = "node10".to_owned();
        view.members[4].member.name = "node1".to_owned();
        let plan = check_rules(&view, &MemberChange::Remove("node1".into())).expect("the dead one");
        assert!(plan[0].contains("node1 (5)"), "{plan:?}");

        view.members[4].member.name = "node2".to_owned();
        refused(
            &view,
            &MemberChange::Remove("node1".into()),
            "there is no member node1",
        );
    }

    /// kubespray computes `has_quorum = healthy >= unhealthy`, then wipes the other members' data.
    #[test]
    fn kubespray_takes_two_of_four_for_a_quorum() {
        refused(
            &cluster(4, 2),
            &remove_member(4),
            "quorum is lost: 2 of 4 voters are healthy, 3 are needed",
        );
    }

    /// kubespray's handler restarts half of the members at once: two of four.
    #[test]
    fn kubespray_restarts_more_members_than_may_fail() {
        for members in 1..=7 {
            let voters = cluster(members, members).voters();
            let half = i64::try_from(members / 2).expect("small");
            let even = members % 2 == 0;
            assert_eq!(voters.tolerance() < half, even, "{members}");
        }

        let one = MemberChange::Defragment {
            member: None,
            free: 0,
        };
        refused(&cluster(4, 3), &one, "etcd4 is unhealthy");
    }

    /// KubeOne schedules a removal after one failed probe, and doesn't check the quorum before the
    /// next removal.
    #[test]
    fn kubeone_removes_one_member_after_the_other() {
        let view = cluster(5, 3);
        assert!(
            check_rules(&view, &remove_member(5)).is_ok(),
            "dead, with quorum"
        );

        let mut then = cluster(4, 2);
        then.members[0].member.name = "etcd1".to_owned();
        refused(&then, &remove_member(4), "quorum is lost");
        refused(&view, &remove_member(1), "2 other members are unhealthy");
    }

    /// With a long log, ninety percent may be a million entries behind the leader.
    #[test]
    fn etcd_promotes_a_learner_at_ninety_percent() {
        let mut view = cluster(3, 3);
        view.members.push(seen(4, true, true));
        let index = |view: &mut ClusterView, member: usize, index: u64| {
            view.members[member]
                .status
                .as_mut()
                .expect("alive")
                .applied_index = index;
        };

        index(&mut view, 0, 10_000_000);
        index(&mut view, 3, 9_900_000);
        refused(
            &view,
            &MemberChange::Promote("etcd4".into()),
            "100000 entries behind",
        );
    }

    /// etcd's own check counts every member that has a name, even a dead one.
    #[test]
    fn etcd_takes_a_started_member_for_a_healthy_one() {
        // Three started voters, of which one is dead: removing a healthy one loses the quorum.
        let view = cluster(3, 2);
        refused(&view, &remove_member(2), "2 voters would be left");
    }
}
