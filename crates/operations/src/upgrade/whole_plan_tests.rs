use super::kubernetes_change::UpgradeTarget;
use super::*;
use crate::operation::draw_operation;
use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};
use kopsrun_step_engine::wording::count_of;
use kopsrun_steps::provisioner::NodeProvisioner;
use kopsrun_steps::rolling::findings_for_tests::{make_rollout, make_target};
use std::collections::BTreeMap;

#[test]
fn both_versions_are_staged_before_the_first_node_is_drained() {
    let cluster = TestCluster::new();
    let version = |text| ReleaseVersion::parse(text).expect("a version");
    let before = version("1.33.4");
    let to = version("1.35.2");
    let mut options = UpgradeOptions::default();
    options.via.push("1.34.3".to_owned());

    let targets = (1..=6).map(|number| {
        let node = make_target(&cluster, &format!("node{number}"));
        let provisioner = NodeProvisioner::Kubeadm;
        (
            node.name.clone(),
            UpgradeTarget {
                node,
                before,
                provisioner,
                next_containerd: None,
            },
        )
    });
    let targets: BTreeMap<_, _> = targets.collect();
    let nodes = targets.values().map(|target| ObservedNode {
        is_server_assumed: false,
        name: target.node.name.clone(),
        host: target.node.host.clone(),
        is_control_plane: target.node.is_control_plane,
        server: target.node.is_control_plane.then_some(before),
        kubelet: before,
        zone: String::new(),
        serves: true,
        leads: target.node.name == "node1",
        chosen: true,
        fit: true,
    });
    let facts = UpgradeFacts {
        nodes: nodes.collect(),
        ..UpgradeFacts::default()
    };

    let plan = plan(&facts, to, &options).expect("a plan");
    let rolls = plan
        .versions
        .iter()
        .zip(["-v1.34.3", ""])
        .map(|(one, suffix)| {
            let change = Arc::new(KubernetesChange::new(one, &targets, false));
            (
                Arc::clone(&change),
                make_rollout(&cluster, COMMAND, suffix, change),
            )
        });
    let findings = UpgradeFindings {
        notes: plan.notes.clone(),
        catch_up: PlanPart::default(),
        trials: PlanPart::default(),
        etcd: None,
        kubespray: Arc::default(),
        rolls: rolls.collect(),
        to,
        outdates_backups: true,
        nodes: count_of(targets.len(), "node"),
    };

    assert_plan(
        "upgrade-two-minors",
        &draw_operation(&cluster, &options, &findings),
    );
}
