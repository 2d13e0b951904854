//! Plans with the stand-in checkout. node2 and node1 are control-plane nodes and etcd members, node3
//! has only an etcd member, and node4 is a worker. node1 has the etcd leader, and etcd is 3.5.21.

use super::*;
use crate::upgrade::plan;
use kopsrun_state::PlantedState;
use kopsrun_step_engine::test_cluster::{TestCluster, view_of};
use serde_json::json;

const CHECKOUT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../tests/lab/kubespray-checkout"
);
const ALL: &str = "node1 node2 node3 node4";

fn parse_version(text: &str) -> ReleaseVersion {
    ReleaseVersion::parse(text).expect("a version")
}

struct UpgradeCase {
    cluster: TestCluster,
    state: PlantedState,
    facts: UpgradeFacts,
    options: UpgradeOptions,
    to: ReleaseVersion,
}

/// `variables` are lines of the inventory for all hosts, and `selected` the hosts of `--limit`.
fn make_case(variables: &str, selected: &str) -> UpgradeCase {
    let cluster = TestCluster::with_inventory(&format!(
        "[etcd]\nnode1 ip=10.0.0.1\nnode2 ip=10.0.0.2\nnode3 ip=10.0.0.3\n\
         [kube_control_plane]\nnode2\nnode1\n[kube_node]\nnode4 ip=10.0.0.4\n\
         [all:vars]\nkubespray_dir={CHECKOUT}\n{variables}\n"
    ));
    let mut options = UpgradeOptions::default();
    options.rolling.hosts = selected.split(' ').map(str::to_owned).collect();
    let before = parse_version("1.33.4");
    let nodes = ["node1", "node2", "node4"].map(|name| ObservedNode {
        is_server_assumed: false,
        name: name.to_owned(),
        host: name.to_owned(),
        is_control_plane: name != "node4",
        server: (name != "node4").then_some(before),
        kubelet: before,
        zone: String::new(),
        serves: true,
        leads: name == "node2",
        chosen: selected.contains(name),
        fit: true,
    });

    let mut case = UpgradeCase {
        state: PlantedState::new(&cluster.cx),
        facts: UpgradeFacts {
            nodes: nodes.into(),
            ..UpgradeFacts::default()
        },
        cluster,
        options,
        to: parse_version("1.34.3"),
    };
    case.plant_nodes("");
    case.plant_etcd("+++");
    for host in ["node1", "node3"] {
        case.state.plant_failure(&["hosts", host, "machine"]);
    }
    case.state
        .plant_json(&["hosts", "node2", "connection"], json!(null));
    case.state
        .plant_json(&["hosts", "node2", "is_api_server_ready"], json!(true));
    case
}

impl UpgradeCase {
    fn plant_nodes(&mut self, unready: &str) {
        let nodes = self.facts.nodes.iter().map(|node| {
            let ready = if node.name == unready {
                "Unknown"
            } else {
                "True"
            };
            let status = json!({
                "conditions": [{ "type": "Ready", "status": ready }],
                "nodeInfo": { "containerRuntimeVersion": "containerd://2.1.5" },
            });
            json!({ "metadata": { "name": node.name }, "status": status })
        });
        self.state.plant_json(&["nodes"], nodes.collect());
    }

    fn plant_etcd(&mut self, health: &str) {
        let etcd = json!({ "view": view_of(health), "configured_on": {} });
        self.state.plant_json(&["etcd"], etcd);
    }

    /// Returns the order of the nodes and the decisions, or the refusal.
    fn decide(&mut self) -> Result<(String, KubesprayUpgrade), String> {
        use kopsrun_state::PlanOutcome;
        let site = &self.cluster.cx.site;
        let decide = |state: &ClusterState| {
            let mut input = KubesprayInput {
                site,
                state,
                facts: &self.facts,
                options: &self.options,
                to: self.to,
            };
            let facts = UpgradeFacts {
                first_host: input.find_first()?,
                ..self.facts.clone()
            };
            input.facts = &facts;

            let plan = plan(&facts, self.to, &self.options)?;
            let order: Vec<_> = plan.nodes().iter().map(|node| node.name.clone()).collect();
            Ok((order.join(" "), input.decide(&plan)?))
        };
        let result = self.state.result(|state| decide(state).attempt());
        result.map_err(|why| why.to_line())
    }

    #[track_caller]
    fn require_plan(&mut self) -> KubesprayUpgrade {
        self.decide().expect("a plan").1
    }

    #[track_caller]
    fn assert_refused(&mut self, expected: &str) {
        let text = self.decide().map(drop).expect_err("a refusal");
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn the_plan_names_each_version_and_restart() {
    let upgrade = make_case("etcd_version=3.5.30", ALL).require_plan();

    assert_eq!(upgrade.members.list_hosts(), ["node2", "node3", "node1"]);
    assert_eq!(
        upgrade.proxy_server.as_deref(),
        Some("https://127.0.0.1:6443")
    );
    assert_eq!(
        upgrade.notes[..3],
        [
            "RESTART: etcd on node2, node3, node1 (one at a time), which gets 3.5.30",
            "RESTART: containerd on node1, node2, node4, which goes from 2.1.5 to 2.2.1",
            "RESTART: with node2, on all nodes and without a drain: calico 3.30.6, CoreDNS 1.12.1, kube-proxy if it runs",
        ]
    );
}

#[test]
fn kube_proxy_keeps_an_external_load_balancer() {
    let mut case = make_case("loadbalancer_apiserver={'port': 8443}", ALL);
    assert_eq!(case.require_plan().proxy_server, None);
}

#[test]
fn the_checkouts_first_host_goes_first_although_it_has_the_leader() {
    assert_eq!(
        make_case("", ALL).decide().expect("a plan").0,
        "node2 node1 node4"
    );
    make_case("", "node1").assert_refused("only with node2, so node1 would keep its old version");

    let old = tempfile::tempdir().expect("a directory");
    let tasks = old.path().join("roles/kubernetes/control-plane/tasks");
    std::fs::create_dir_all(&tasks).expect("made");
    std::fs::write(tasks.join("define-first-kube-control.yml"), "[]").expect("written");
    for name in ["scale.yml", "upgrade-cluster.yml"] {
        std::fs::write(old.path().join(name), "- hosts: all").expect("written");
    }
    let variables = format!(
        "kubespray_dir={}\netcd_version=3.5.21",
        old.path().display()
    );
    let mut case = make_case(&variables, ALL);
    case.facts.nodes[0].leads = true;
    case.facts.nodes[1].leads = false;
    assert_eq!(case.decide().expect("a plan").0, "node1 node2 node4");
}

#[test]
fn etcd_is_planned_by_its_group() {
    let upgrade = make_case("etcd_version=3.5.30", "node3").require_plan();
    assert_eq!(upgrade.members.title(), "Upgrade etcd on node3 to 3.5.30");
    assert_eq!(upgrade.members.oldest, Some(parse_version("3.5.21")));
    assert_eq!(
        upgrade.notes[0],
        "not upgraded to 3.5.30: etcd on node2, node1"
    );
}

#[test]
fn etcd_is_never_downgraded() {
    let upgrade = make_case("etcd_version=3.5.16", ALL).require_plan();
    assert!(upgrade.members.is_empty());
    assert!(upgrade.notes[0].starts_with("etcd stays at 3.5.21, which is newer"));

    make_case("etcd_version=3.5.16\netcd_deployment_type=kubeadm", ALL)
        .assert_refused("would downgrade etcd from 3.5.21 to the checkout's 3.5.16");
}

#[test]
fn etcd_skips_no_release_that_it_needs() {
    let mut case = make_case("etcd_version=3.6.8", ALL);
    case.assert_refused("kubespray would install etcd 3.6.8, but the upgrade from 3.5.21 to 3.6.8 needs etcd 3.5.32");

    case.options.etcd_programs = vec!["/etcd-3.6.8".into()];
    case.facts.etcd = Some(parse_version("3.6.8"));
    assert!(case.require_plan().members.is_empty());
}

#[test]
fn what_kubespray_would_find_after_the_drain_is_refused() {
    let mut case = make_case("etcd_version=3.5.30", ALL);
    case.plant_etcd("++-");
    case.assert_refused("only if all members are healthy, and the one on node3 is not");

    let mut case = make_case("", ALL);
    case.plant_nodes("node1");
    case.assert_refused("only if all are Ready, and node1 is not");

    let mut case = make_case("", "node3 node4");
    case.to = parse_version("1.34.5");
    for node in &mut case.facts.nodes {
        node.server = node.server.map(|_| case.to);
    }
    case.require_plan();
    case.state.plant_failure(&["hosts", "node2", "connection"]);
    case.assert_refused(
        "runs tasks on node2, the first host of kube_control_plane, which is unreachable",
    );
}

#[test]
fn an_inventory_that_contradicts_the_hosts_is_refused() {
    make_case("container_manager=crio", ALL)
        .assert_refused("node1 runs containerd, which kubespray would remove to install cri-o");

    let recording = include_str!("../../../../../tests/vectors/states/kubespray-healthy.json");
    let recording: serde_json::Value = serde_json::from_str(recording).expect("JSON");
    let machine = &recording["cluster"]["state"]["hosts"]["node1"]["machine"]["read"];
    let mut case = make_case("etcd_deployment_type=kubeadm", ALL);
    case.state
        .plant_json(&["hosts", "node1", "machine"], machine.clone());
    case.assert_refused(
        "the unit etcd.service starts etcd, but kubespray would install it as a static pod",
    );
}

#[test]
fn a_checkout_takes_only_its_own_versions() {
    let mut case = make_case("", ALL);
    case.to = parse_version("1.34.9");
    case.assert_refused("has no checksums of Kubernetes v1.34.9");

    case.to = parse_version("1.35.2");
    case.options.via = vec!["1.34.3".to_owned()];
    case.assert_refused("start with --to v1.34.3");
}
