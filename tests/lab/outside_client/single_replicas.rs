//! What a client notices of twenty Deployments with one replica each, and of the API, while the nodes are upgraded and patched.
//! It runs in the network of node5, which has none of their pods and is left out.

use super::{ClientReport, NOISE, record_requests};
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD, PLANES};
use crate::machines::{TestLab, finish, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const DEPLOYMENTS: usize = 20;
const CLIENT: &str = "node5";

/// Like most servers, it answers for some seconds after its pod is deleted, until every kube-proxy has heard of that.
fn describe_shop(number: usize) -> [Value; 2] {
    let name = format!("shop{number}");
    let labels = json!({ "shop": name });
    let container = json!({
        "name": "shop", "image": "lab/idle:1",
        "command": ["sh", "-c", "trap exit TERM; echo open >/tmp/index.html; busybox httpd -f -h /tmp & wait"],
        "readinessProbe": { "tcpSocket": { "port": 80 }, "periodSeconds": 2, "timeoutSeconds": 5 },
        "lifecycle": { "preStop": { "sleep": { "seconds": 5 } } },
    });
    let template =
        json!({ "metadata": { "labels": labels }, "spec": { "containers": [container] } });
    [
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": name }, "spec": { "selector": { "matchLabels": labels }, "template": template } }),
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": name, "labels": labels }, "spec": { "selector": labels, "ports": [{ "port": 80 }] } }),
    ]
}

fn wait_for_shops(cluster: &KubeCluster) {
    cluster.kubectl(&[
        "wait",
        "--for=condition=Available",
        "deployments",
        "--all",
        "--timeout=5m",
    ]);
}

/// Returns the addresses of the Services.
fn open_shops(cluster: &KubeCluster) -> String {
    cluster.kubectl(&["taint", "node", CLIENT, "client:NoSchedule"]);
    for plane in PLANES {
        cluster.kubectl(&["patch", "node", plane, "-p", r#"{"spec":{"taints":[]}}"#]);
    }
    let items: Vec<_> = (0..DEPLOYMENTS).flat_map(describe_shop).collect();
    cluster.apply(&json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string());
    wait_for_shops(cluster);

    let addresses = cluster.kubectl(&["get", "services", "-l=shop", "-o=jsonpath={..clusterIP}"]);
    for address in addresses.split(' ') {
        let mut curl = cluster.0.inside_host(CLIENT, "curl");
        curl.args(["-sm2", "--noproxy", "*", address]);
        wait_for("the Service answers", Duration::from_secs(60), || {
            finish(&mut curl).stdout == "open\n"
        });
    }
    addresses.replace(' ', ",")
}

/// Returns the report, and the most pods that one Deployment has got meanwhile.
fn record_rollout(
    cluster: &KubeCluster,
    services: &str,
    title: &str,
    operation: impl FnOnce(),
) -> (ClientReport, usize) {
    cluster.kubectl(&["delete", "--raw=/api/v1/namespaces/default/events"]);
    let python = cluster.0.inside_host(CLIENT, "python3");
    let report = record_requests(&cluster.0, python, services, title, operation);

    let created = "--field-selector=reason=SuccessfulCreate";
    let path = r#"-o=jsonpath={range .items[*]}{.involvedObject.name}{"\n"}{end}"#;
    let mut moves = BTreeMap::<_, usize>::new();
    let events = cluster.kubectl(&["get", "events", created, path]);
    for replica_set in events.lines() {
        *moves.entry(replica_set).or_default() += 1;
    }
    println!(
        "{title}: {} moves: {:?}",
        events.lines().count(),
        moves.values()
    );
    (report, moves.into_values().max().expect("a move"))
}

/// Runs `work` while the virtual IP leads straight to the API server of its holder, as with kube-vip.
fn without_haproxy(lab: &TestLab, work: impl FnOnce()) {
    let rule = "ip daddr 10.99.0.251 tcp dport 8443 dnat to 10.99.0.251:6443";
    let chain = |hook| format!("chain {hook} {{ type nat hook {hook} priority -150; {rule}; }}");
    let rules = format!(
        "add table ip direct {{ {}; {}; }}",
        chain("prerouting"),
        chain("output")
    );
    for plane in PLANES {
        finish(lab.inside_host(plane, "nft").arg(&rules)).says(0, &[]);
        lab.sh(plane, "systemctl stop haproxy");
    }
    work();
    for plane in PLANES {
        lab.sh(
            plane,
            "systemctl is-active keepalived && systemctl start haproxy",
        );
        finish(lab.inside_host(plane, "nft").arg("delete table ip direct")).says(0, &[]);
    }
}

#[test]
#[ignore = "make test-long"]
fn no_request_fails_during_an_upgrade_and_a_patch() {
    let lab = TestLab::with("singles", &format!("balanced-{OLD}"), &NODES[..5]);
    let cluster = &KubeCluster::of_lab(lab);
    let lab = &cluster.0;
    let services = &open_shops(cluster);

    let (by_hand, _) = record_rollout(cluster, services, "kubectl drain", || {
        for node in &NODES[..4] {
            cluster.kubectl(&["drain", node, "--ignore-daemonsets"]);
            wait_for_shops(cluster);
            cluster.kubectl(&["uncordon", node]);
        }
    });
    assert!(by_hand.service.failed > 0);

    let mut rollouts = Vec::new();
    let mut roll = |command: &[&str]| {
        let options = [
            "--yes",
            "--skip-check=backup",
            "--limit",
            &format!("!{CLIENT}"),
        ];
        rollouts.push(record_rollout(cluster, services, command[0], || {
            println!("{}", lab.succeed(&[command, &options].concat()).text());
        }));
        let taints = cluster.kubectl(&["get", "nodes", "-o=jsonpath={..taints}"]);
        assert!(!taints.contains("kopsrun.io"), "{taints}");
    };
    without_haproxy(lab, || roll(&["upgrade", "--to", NEW]));
    roll(&["patch", "--reboot=always"]);

    for (report, moves) in rollouts {
        assert!(report.service.failed <= NOISE, "{report:?}");
        assert!(report.api.failed * 100 < report.api.requests, "{report:?}");
        assert!(moves <= 2, "{moves}");
    }
}
