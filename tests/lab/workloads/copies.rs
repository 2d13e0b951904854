//! A stand-in for Longhorn, which can't run in the lab: its objects are real, but this test writes their status.

use super::run;
use crate::cluster_check::ClusterCheck;
use crate::healing::{self, HealDaemon, monitoring};
use crate::machines::finish;
use crate::machines::kubernetes::{KubeCluster, ONE_PLANE};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::process::Child;
use std::thread::sleep;
use std::time::Duration;

const PATCH: &str = "patch --yes --soak=0 --reboot=always --skip-check=backup --limit=node4,node5";

/// It takes the place of the built-in rule, and gives up sooner.
const IMPATIENT_RULE: &str = "
kopsrun_copy_rules:
  Longhorn:
    resource: volumes.longhorn.io
    wanted: item.spec.numberOfReplicas
    timeout: 5
    copies: {resource: replicas.longhorn.io, node: item.spec.nodeID, healthy_when: item.spec.healthyAt != ''}
";

pub fn define_resources(cluster: &KubeCluster) {
    for kind in ["Volume", "Replica", "Engine"] {
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        let version = json!({ "name": "v1beta2", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema } });
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.longhorn.io") },
            "spec": { "group": "longhorn.io", "scope": "Namespaced", "names": { "kind": kind, "plural": plural }, "versions": [version] },
        });
        cluster.apply(&definition.to_string());
    }
    cluster.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]);
}

fn make_object(kind: &str, name: &str, spec: Value, status: Value) -> Value {
    json!({ "apiVersion": "longhorn.io/v1beta2", "kind": kind, "metadata": { "name": name }, "spec": spec, "status": status })
}

/// Writes a volume with replicas on node4 and node5. That of the node `rebuilt` is `percent` done.
pub fn write_volume(cluster: &KubeCluster, rebuilt: Option<&str>, percent: u32) {
    let robustness = rebuilt.map_or("healthy", |_| "degraded");
    let claim = json!({ "namespace": "shop", "pvcName": "db" });
    let status =
        json!({ "state": "attached", "robustness": robustness, "kubernetesStatus": claim });
    let rebuilds = rebuilt.map(|_| json!({ "replica": { "progress": percent } }));
    let mut objects = vec![
        make_object("Volume", "pvc-1", json!({ "numberOfReplicas": 2 }), status),
        make_object(
            "Engine",
            "pvc-1-e",
            json!({ "volumeName": "pvc-1" }),
            json!({ "rebuildStatus": rebuilds }),
        ),
    ];

    for node in ["node4", "node5"] {
        let since = if rebuilt == Some(node) {
            ""
        } else {
            "2026-01-01T00:00:00Z"
        };
        let spec =
            json!({ "volumeName": "pvc-1", "nodeID": node, "healthyAt": since, "failedAt": "" });
        objects.push(make_object("Replica", node, spec, json!({})));
    }
    cluster.apply(&json!({ "apiVersion": "v1", "kind": "List", "items": objects }).to_string());
}

/// Lets the node's replica fail when the node is cordoned, and returns when the node is back.
fn fail_during_drain(cluster: &KubeCluster, node: &str) {
    cluster.until("the cordon", || cluster.cordoned(node));
    write_volume(cluster, Some(node), 0);
    cluster.until("the node is back", || !cluster.cordoned(node));
}

fn is_running(patch: &mut Child) -> bool {
    patch.try_wait().expect("a child").is_none()
}

#[test]
#[ignore = "make test-long"]
fn a_volume_that_rebuilds_holds_the_next_node() {
    let cluster = KubeCluster::with_one_plane("copies");
    let lab = &cluster.0;
    define_resources(&cluster);
    for host in ["node4", "node5"] {
        lab.sh(
            host,
            concat!("kernel=false\n", include_str!("../patch/updates.sh")),
        );
    }

    write_volume(&cluster, Some("node5"), 0);
    run(lab, "remove-node node4 --yes").says(5, &["last copy of shop/db", "--abandon-volumes"]);
    run(lab, "node drain node4 --plan").says(0, &["DOWNTIME: shop/db: 1 of 2 copies"]);
    write_volume(&cluster, None, 0);
    run(lab, "remove-node node4 --plan")
        .says(0, &["shop/db: 2 copies, 1 without node4"])
        .is_shown_in(
            "application-data.md",
            "kopsrun remove-node node4 -i inventory.yml --plan",
        );

    let first = format!("{PATCH} --package=tool");
    let mut patch = lab.start(&first.split(' ').collect::<Vec<_>>());
    fail_during_drain(&cluster, "node4");
    for percent in (10..=100).step_by(10) {
        sleep(Duration::from_secs(12));
        assert!(!cluster.cordoned("node5") && is_running(&mut patch));
        write_volume(&cluster, Some("node4"), percent);
    }
    write_volume(&cluster, None, 0);

    // The next command would take a rebuild for an old fault, so this one must outlast it.
    fail_during_drain(&cluster, "node5");
    sleep(Duration::from_secs(20));
    assert!(is_running(&mut patch));
    write_volume(&cluster, None, 0);
    assert!(patch.wait().expect("it ends").success());

    lab.write("group_vars/all.yml", IMPATIENT_RULE);
    let second = format!("{PATCH} --package=held");
    let mut patch = lab.start(&second.split(' ').collect::<Vec<_>>());
    fail_during_drain(&cluster, "node4");
    assert_eq!(patch.wait().expect("it ends").code(), Some(2));

    // A second try remembers the start of the first. Without the rule, nothing holds node5.
    let way_past = "kopsrun_ignored_copies: [default/pvc-1]";
    run(lab, &second).says(2, &["default/pvc-1 has 1 of 2 copies", way_past]);
    assert!(!cluster.cordoned("node5"));
    lab.write("group_vars/all.yml", &format!("{IMPATIENT_RULE}{way_past}"));
    run(lab, &second).says(0, &[]);
    ClusterCheck::new(&cluster, cluster.control_planes(), &ONE_PLANE).assert_healthy("patches");
}

/// Returns true if the node has a pod of the test's Deployment.
fn has_pods(cluster: &KubeCluster, node: &str) -> bool {
    cluster.pods_on(node) > 0
}

fn prometheus_holds_a_drain(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.write("exporter/metrics", "maintenance 1\n");
    let _prometheus = monitoring::start_prometheus(cluster);
    cluster.until("Prometheus has the metric", || {
        let url = "http://127.0.0.1:9090/api/v1/query?query=maintenance";
        let answer = finish(lab.inside("curl").args(["-sS", url]));
        answer.stdout.contains("disks")
    });

    let log = lab.home().join("drain.log");
    let line = "node drain node6 --yes --gate=http://127.0.0.1:9090 --gate-query=maintenance==1";
    let mut command = lab.command(&line.split(' ').collect::<Vec<_>>());
    let output = File::create(&log).expect("a log");
    command
        .stdout(output.try_clone().expect("a log"))
        .stderr(output);
    let mut drain = command.spawn().expect("it starts");
    cluster.until("the drain waits", || {
        fs::read_to_string(&log).is_ok_and(|text| text.contains("waiting for the gate"))
    });
    assert!(!cluster.cordoned("node6") && is_running(&mut drain));

    lab.write("exporter/metrics", "maintenance 0\n");
    assert!(drain.wait().expect("it ends").success());
    assert!(cluster.cordoned("node6"));
    run(lab, "node uncordon node6").says(0, &[]);
}

fn a_copy_that_fails_during_the_question_is_awaited(cluster: &KubeCluster) {
    let fail_copy = || write_volume(cluster, Some("node5"), 0);
    let ran = cluster
        .0
        .run_and_answer(&["node", "drain", "node4"], fail_copy);

    ran.says(2, &["less safe"]);
    assert!(!cluster.cordoned("node4"));
}

fn healing_spares_the_only_healthy_copy(cluster: &KubeCluster) {
    write_volume(cluster, Some("node5"), 0);
    assert!(has_pods(cluster, "node4"));
    let daemon = HealDaemon::start(cluster, "copies", healing::SETTINGS);
    healing::fails(cluster, "node4", true);
    daemon.until_said("only node4 has a healthy copy");
    assert!(has_pods(cluster, "node4"));

    write_volume(cluster, None, 0);
    cluster.until("node4 is drained", || !has_pods(cluster, "node4"));
    healing::fails(cluster, "node4", false);
    cluster.until("node4 is back", || !cluster.cordoned("node4"));
    daemon.kill();
}

/// The second try has nothing to install, and must not report success all the same.
fn a_second_try_waits_for_the_last_rebuild(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.sh(
        "node5",
        concat!("kernel=false\n", include_str!("../patch/updates.sh")),
    );
    let line =
        "patch --yes --soak=0 --reboot=always --skip-check=backup --limit=node5 --package=tool";
    let mut patch = lab.start(&line.split(' ').collect::<Vec<_>>());
    fail_during_drain(cluster, "node5");
    assert_eq!(patch.wait().expect("it ends").code(), Some(2));

    run(lab, line).says(2, &["all steps are done, but data are less safe"]);
    write_volume(cluster, None, 0);
    run(lab, line).says(0, &["nothing to install"]);
}

/// Each of the two removals would be allowed alone.
fn apply_keeps_the_node_of_the_last_copy(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.declare(&["node1"], &["node6"]);

    run(lab, "apply --prune --max-prune=2 --yes --skip-check=backup")
        .says(2, &["default/pvc-1 has 1 of 2 copies"]);
    let left = cluster.kubectl(&["get", "nodes", "-o=jsonpath={.items[*].metadata.name}"]);
    assert_eq!(left, "node1 node5 node6");
    assert!(!cluster.cordoned("node5"));
    lab.declare(&["node1"], &["node5", "node6"]);
}

pub fn all_commands_pass_the_same_gate(cluster: &KubeCluster) {
    define_resources(cluster);
    write_volume(cluster, None, 0);
    cluster.0.write("group_vars/all.yml", IMPATIENT_RULE);

    run_case!(prometheus_holds_a_drain(cluster));
    run_case!(a_copy_that_fails_during_the_question_is_awaited(cluster));
    run_case!(healing_spares_the_only_healthy_copy(cluster));
    run_case!(a_second_try_waits_for_the_last_rebuild(cluster));
    run_case!(apply_keeps_the_node_of_the_last_copy(cluster));
}
