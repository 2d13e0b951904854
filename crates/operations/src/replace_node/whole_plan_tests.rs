use super::*;
use crate::operation::draw_operation;
use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};
use kopsrun_steps::remove::{RemoveFacts, RemoveFindings, RemoveGoal, RemoveOptions};

/// Renders the plan of a replacement. `health` describes etcd's members, if the node has one. With
/// `NodePlacement::NewMachine`, the old machine is dead.
fn draw_replacement(
    node: &str,
    with: Option<&str>,
    placement: NodePlacement,
    health: Option<&str>,
) -> String {
    let cluster = TestCluster::new();
    let options = ReplaceOptions {
        node: node.to_owned(),
        with: with.map(str::to_owned),
        hooks: HookFiles {
            before: health.map(|_| "/before.yml".into()),
            after: Some("/after.yml".into()),
            ..HookFiles::default()
        },
        ..ReplaceOptions::default()
    };

    let mut old = RemoveFacts::for_test(node);
    if placement == NodePlacement::NewMachine {
        old.ready = "Unknown".to_owned();
        old.other_machine = true;
    }
    let leaving = RemoveOptions {
        goal: RemoveGoal::Remove,
        replaced: true,
        ..RemoveOptions::default()
    };

    let request = MembershipRequest {
        node: node.to_owned(),
        with: options.with.clone(),
        ..MembershipRequest::default()
    };
    let routes = health
        .and(with)
        .map(|_| route::RouteFindings::for_test(&cluster, node));

    let facts = ReplaceFindings {
        node: Some(NodeReplacement {
            placement,
            before: Some(join::ReplacedNode::default()),
            leave: Some(RemoveFindings::for_test(&cluster, old, leaving)),
            join: Some(join::JoinFindings::for_test(
                &cluster,
                &[options.target_host()],
                health.is_some(),
            )),
            routes: routes.unwrap_or_default(),
            hooks: options.hooks.clone(),
            ..NodeReplacement::default()
        }),
        member: health.map(|health| MemberFindings::for_test(&cluster, &request, health)),
        new_key: None,
    };
    draw_operation(&cluster, &options, &facts)
}

#[test]
fn new_machine_is_prepared_before_the_dead_worker_leaves() {
    let plan = draw_replacement("node4", None, NodePlacement::NewMachine, None);
    assert_plan("replace-dead-worker", &plan);
}

#[test]
fn healthy_worker_leaves_after_its_successor_has_joined() {
    let plan = draw_replacement("node4", Some("node7"), NodePlacement::OtherHost, None);
    assert_plan("replace-worker-with-another", &plan);
}

#[test]
fn worker_in_place_is_reset_before_it_is_prepared() {
    let plan = draw_replacement("node4", None, NodePlacement::SameMachine, None);
    assert_plan("replace-worker-in-place", &plan);
}

#[test]
fn dead_control_plane_node_is_deleted_before_its_kubelet_starts() {
    let plan = draw_replacement("node3", None, NodePlacement::NewMachine, Some("++-"));
    assert_plan("replace-dead-control-plane", &plan);
}

#[test]
fn clients_leave_a_control_plane_node_before_its_member_does() {
    let plan = draw_replacement(
        "node3",
        Some("node7"),
        NodePlacement::OtherHost,
        Some("+++"),
    );
    assert_plan("replace-control-plane-with-another", &plan);
}

#[test]
fn nothing_precedes_the_wait_for_the_old_kubelet() {
    let cluster = TestCluster::new();
    let options = ReplaceOptions {
        node: "node3".to_owned(),
        hooks: HookFiles {
            before: Some("/before.yml".into()),
            ..HookFiles::default()
        },
        ..ReplaceOptions::default()
    };
    let request = options.build_member_request();
    let facts = ReplaceFindings {
        node: Some(NodeReplacement {
            awaited_node: Some("node3".to_owned()),
            hooks: options.hooks.clone(),
            ..NodeReplacement::default()
        }),
        member: Some(MemberFindings::for_test(&cluster, &request, "++-")),
        new_key: None,
    };

    let plan = options.plan(&cluster.cx, &facts);
    let plan = plan.unwrap_or_else(|stop| panic!("{:?}", stop.into_report()));

    assert_eq!(plan.part.planned[0].id, "wait-lease");
    assert_eq!(plan.part.first_waits[0].id(), "wait-lease");
    assert_eq!(plan.part.preparation[0].id(), "wait-unreachable");
    assert_eq!(plan.part.effects.dead_nodes, ["node3"]);
}
