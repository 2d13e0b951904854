//! Tests of the reasons to refuse an upgrade of the control-plane node node1.

use super::kubernetes_change::UpgradeTarget;
use super::provisioner::choose_provisioner;
use super::*;
use kopsrun_cluster::machine::layout::KUBEADM_FLAGS;
use kopsrun_state::PlantedState;
use kopsrun_step_engine::test_cluster::TestCluster;
use kopsrun_steps::kubespray::KubesprayCheckout;
use kopsrun_steps::provisioner::NodeProvisioner;
use kopsrun_steps::rolling::findings_for_tests::{make_rollout, make_target};
use serde_json::json;
use std::collections::BTreeMap;

fn parse_version(text: &str) -> ReleaseVersion {
    ReleaseVersion::parse(text).expect("a version")
}

fn make_cluster(variables: &str) -> TestCluster {
    TestCluster::with_inventory(&format!("[etcd]\nnode1 ip=10.0.0.1 {variables}\n"))
}

pub(super) fn make_kubespray() -> NodeProvisioner {
    let cluster = make_cluster("kubespray_dir=/kubespray");
    let mut state = PlantedState::new(&cluster.cx);
    state.plant(&["is_kubespray", "/kubespray"], true);
    let checkout =
        state.result(|state| KubesprayCheckout::for_host(&cluster.cx.site, "node1", state));
    NodeProvisioner::Kubespray(checkout)
}

pub(super) fn make_targets(provisioner: NodeProvisioner) -> BTreeMap<String, UpgradeTarget> {
    let target = UpgradeTarget {
        node: make_target(&TestCluster::new(), "node1"),
        before: parse_version("1.33.4"),
        provisioner,
        next_containerd: None,
    };
    BTreeMap::from([("node1".to_owned(), target)])
}

fn make_node() -> ObservedNode {
    ObservedNode {
        name: "node1".to_owned(),
        host: "node1".to_owned(),
        chosen: true,
        ..ObservedNode::default()
    }
}

fn make_plan() -> VersionPlan {
    VersionPlan {
        version: parse_version("1.34.3"),
        waves: vec![vec![make_node()]],
        skipping: Vec::new(),
    }
}

#[track_caller]
fn assert_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "{text}");
}

#[test]
fn a_release_on_the_way_must_be_a_version() {
    let via = ["latest".to_owned()];
    let refusal = route::route(&[], parse_version("1.35.2"), &via).expect_err("no version");
    assert_eq!(refusal.message, "'latest' is not a version like v1.34.2");
}

/// Returns the refusal of `--to MINOR` for a node without packages.
fn refuse_minor(node: ObservedNode, minor: &str) -> String {
    let cluster = make_cluster("provisioner=binaries");
    let facts = UpgradeFacts {
        nodes: vec![node],
        ..UpgradeFacts::default()
    };
    let options = UpgradeOptions {
        to: minor.to_owned(),
        ..UpgradeOptions::default()
    };

    PlantedState::new(&cluster.cx).refusal(|state| {
        package_sources::complete_versions(&cluster.cx.site, &facts, &options, state)
    })
}

#[test]
fn a_minor_version_is_not_enough_for_a_node_without_packages() {
    let text = refuse_minor(make_node(), "1.34");
    assert_has(&text, "the newest patch release of 1.34 is unknown");
}

#[test]
fn an_older_minor_version_is_refused_as_a_downgrade() {
    let node = ObservedNode {
        kubelet: parse_version("1.20.15"),
        ..make_node()
    };
    assert_has(&refuse_minor(node, "1.19"), "which is newer than 1.19");
}

#[test]
fn an_unreachable_node_must_be_repaired_or_left_out() {
    let cluster = TestCluster::new();
    let plan = UpgradePlan {
        notes: Vec::new(),
        versions: vec![make_plan()],
    };
    let options = RollingOptions {
        hosts: vec!["node1".to_owned(), "node4".to_owned()],
        ..RollingOptions::default()
    };
    let mut state = PlantedState::new(&cluster.cx);
    state.plant_failure(&["hosts", "node1", "connection"]);

    let text = state.refusal(|state| {
        collect_facts::find_targets(&cluster.cx.site, &plan, &options, state).map(drop)
    });
    assert_has(&text, "node1 is unreachable: ");
    assert_has(&text, "repair the host, or exclude it");
}

#[test]
fn a_node_without_packages_needs_a_source_of_programs() {
    let cluster = make_cluster("");
    let mut state = PlantedState::new(&cluster.cx);
    let paths = format!("{:?}", [KUBEADM_FLAGS]);
    state.plant_json(&["hosts", "node1", "missing_paths", &paths], json!([]));
    let packages = ["hosts", "node1", "package_versions", "kubeadm kubelet"];
    state.plant_json(&packages, json!({}));

    let text = state.refusal(|state| choose_provisioner(&cluster.cx.site, "node1", state));
    assert_has(&text, "node1 has no packages of kubeadm, and the inventory");
}

#[test]
fn binaries_must_exist_and_fit_the_processor() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = make_cluster(&format!("kubernetes_programs={}", dir.path().display()));
    let targets = make_targets(NodeProvisioner::Binaries);
    let change = KubernetesChange::new(&make_plan(), &targets, false);
    let check = |state: &ClusterState| programs::check(&cluster.cx.site, &change, true, state);
    let plant_node = |architecture: &str| {
        let status = json!({ "nodeInfo": { "architecture": architecture } });
        let node = json!({ "metadata": { "name": "node1" }, "status": status });
        let mut state = PlantedState::new(&cluster.cx);
        state.plant_json(&["nodes"], json!([node]));
        state
    };

    let text = plant_node("amd64").refusal(check);
    assert_has(&text, "node1: no kubelet binary for v1.34.3 found in");

    let amd64_header = [b"\x7fELF".as_slice(), &[0; 14], &[62, 0]].concat();
    std::fs::write(dir.path().join("kubelet"), amd64_header).expect("written");
    plant_node("amd64").result(check);
    let text = plant_node("arm64").refusal(check);
    assert_has(&text, "node1 is arm64, but the binaries in");
}

#[test]
fn kubespray_takes_no_rollback() {
    let cluster = TestCluster::new();
    let targets = make_targets(make_kubespray());
    let change = Arc::new(KubernetesChange::new(&make_plan(), &targets, true));
    let rollout = make_rollout(&cluster, COMMAND, "", Arc::clone(&change) as _);

    let text =
        PlantedState::new(&cluster.cx).refusal(|state| change.check_step_files(&rollout, state));
    assert_has(&text, "kubespray can't roll back to an older version");
}

#[test]
fn only_kubeadm_can_keep_the_cross_certificate_that_pods_need() {
    let cluster = PlantedState::load_cluster("units-healthy");
    let mut recorded = PlantedState::new(&cluster.cx)
        .result(|state| state.host("node1").certificates().map(|all| json!(all)));
    let mut files = recorded["files"].as_array_mut().expect("files").iter_mut();
    let served = files.find(|file| file["usage"]["is_served_by_api_server"] == true);
    let chain = &mut served.expect("a served certificate")["certificates"];
    *chain = json!([chain[0], chain[0]]);

    let mut state = PlantedState::new(&cluster.cx);
    state.plant_json(&["hosts", "node1", "certificates", "[]"], recorded);
    state.plant_json(&["root_ca_change"], json!("2027-01-01T00:00:00Z"));
    state.plant_json(&["pods_before_root_ca_change"], json!(3));

    let targets = make_targets(NodeProvisioner::Kubeadm);
    assert!(state.result(|state| check_requirements::needs_cross_certificate(&targets, state)));
    let targets = make_targets(make_kubespray());
    let text = state.refusal(|state| check_requirements::needs_cross_certificate(&targets, state));
    assert_has(&text, "would drop the cross-certificate by which 3 pods");
}

#[test]
fn binaries_cannot_upgrade_a_control_plane_of_static_pods() {
    let cluster = PlantedState::load_cluster("kubeadm-healthy");
    let targets = make_targets(NodeProvisioner::Binaries);
    let route = [parse_version("1.34.5")];

    let mut state = PlantedState::new(&cluster.cx);
    state.plant(
        &["kubeadm_settings", "kube-proxy", "/mode"],
        json!("nftables"),
    );
    state.plant_failure(&["hosts", "node1", "kubelet_setup"]);

    let text =
        state.refusal(|state| check_requirements::check(&cluster.cx.site, &targets, &route, state));
    assert_has(
        &text,
        "static pods, and the provisioner `binaries` would upgrade only the kubelet",
    );
}
