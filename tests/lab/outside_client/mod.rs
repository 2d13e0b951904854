//! What a client outside the cluster notices of a patch of all nodes. It asks a Service behind MetalLB, and the API behind haproxy and
//! keepalived. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "figures for people")]

mod single_replicas;

use crate::likeness::assert_healthy;
use crate::machines::kubernetes::{KubeCluster, NODES, OLD};
use crate::machines::{TestLab, finish, wait_for};
use serde::Deserialize;
use serde_json::json;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const SERVICE: &str = "10.99.0.250";
const API: &str = "10.99.0.251:8443";
/// A busy machine loses so many requests whatever the cluster does.
const NOISE: usize = 10;

/// The kinds that MetalLB watches, each with its plural.
const KINDS: [(&str, &str); 8] = [
    ("BFDProfile", "bfdprofiles"),
    ("BGPAdvertisement", "bgpadvertisements"),
    ("BGPPeer", "bgppeers"),
    ("Community", "communities"),
    ("IPAddressPool", "ipaddresspools"),
    ("L2Advertisement", "l2advertisements"),
    ("ServiceBGPStatus", "servicebgpstatuses"),
    ("ServiceL2Status", "servicel2statuses"),
];

/// What ask.py prints.
#[derive(Debug, Deserialize)]
struct ClientReport {
    service: RequestSummary,
    api: RequestSummary,
}

#[derive(Debug, Deserialize)]
struct RequestSummary {
    requests: usize,
    failed: usize,
}

fn start_metallb(cluster: &KubeCluster) {
    cluster.0.run(&["images", "metallb"]);
    let describe_version = |name: &str| {
        json!({
            "name": name, "served": true, "storage": name == "v1beta1", "subresources": { "status": {} },
            "schema": { "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } },
        })
    };
    let definitions = KINDS.map(|(kind, plural)| {
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.metallb.io") },
            "spec": {
                "group": "metallb.io", "scope": "Namespaced", "names": { "kind": kind, "plural": plural },
                "versions": [describe_version("v1beta1"), describe_version("v1beta2")],
            },
        })
    });
    cluster.apply(&json!({ "apiVersion": "v1", "kind": "List", "items": definitions }).to_string());
    cluster.apply(include_str!("metallb.yml"));

    let url = format!("http://{SERVICE}");
    cluster.until("the Service answers", || {
        finish(
            cluster
                .0
                .inside("curl")
                .args(["-sm2", "--noproxy", "*", &url]),
        )
        .stdout
            == "open\n"
    });
    assert_healthy(cluster, "the start of MetalLB");
}

/// `services` has addresses, separated by commas.
fn record_requests(
    lab: &TestLab,
    mut python: Command,
    services: &str,
    title: &str,
    operation: impl FnOnce(),
) -> ClientReport {
    python
        .args(["-c", include_str!("ask.py"), services, API])
        .current_dir(lab.home().join("administrator"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let client = python.spawn().expect("the client starts");
    let begin = Instant::now();

    operation();

    // Waiting closes its standard input, which ends the recording.
    let output = client.wait_with_output().expect("the client ends").stdout;
    let output = String::from_utf8_lossy(&output);
    println!("{title}, {:.0?}: {output}", begin.elapsed());
    serde_json::from_str(&output).expect("a report")
}

/// As a careful operator does it: the next node follows when the static pods of this one are ready again.
fn reboot_by_hand(cluster: &KubeCluster, host: &str) {
    let read_boot = || {
        let path = r#"-o=jsonpath={.status.nodeInfo.bootID} {.status.conditions[?(@.type=="Ready")].status}"#;
        // The API server that is shut down may take a request, and never answer.
        cluster.kubectl(&["get", "node", host, path, "--request-timeout=3s"])
    };
    let before = read_boot();

    cluster.kubectl(&["drain", host, "--ignore-daemonsets"]);
    cluster.0.run(&["reboot", host]);
    // systemd may wait 90 seconds for an API server that has lost its etcd.
    wait_for("the node is back", Duration::from_secs(300), || {
        let now = read_boot();
        now != before && now.ends_with("True")
    });
    let on_node = format!("--field-selector=spec.nodeName={host}");
    cluster.kubectl(&["wait", "--for=condition=Ready", "pods", "-A", &on_node]);
    cluster.kubectl(&["uncordon", host]);
}

/// Both ways take the same client, so it must notice an outage.
fn outage_is_noticed(lab: &TestLab) {
    let report = record_requests(
        lab,
        lab.inside("python3"),
        SERVICE,
        "all cables pulled",
        || {
            lab.run(&[&["cut"], &NODES[..5]].concat());
            std::thread::sleep(Duration::from_secs(3));
        },
    );
    assert!(report.service.failed > 0 && report.api.failed > 0);
}

#[test]
#[ignore = "make test-long"]
fn a_patch_costs_fewer_requests_than_drain_and_reboot() {
    let hosts = &NODES[..5];
    let cluster = KubeCluster::of_lab(TestLab::with("outside", &format!("balanced-{OLD}"), hosts));
    let lab = &cluster.0;
    start_metallb(&cluster);

    let by_hand = record_requests(
        lab,
        lab.inside("python3"),
        SERVICE,
        "kubectl drain and reboot",
        || {
            for host in hosts {
                reboot_by_hand(&cluster, host);
            }
        },
    );
    assert_healthy(&cluster, "reboots by hand");

    let patch = ["patch", "--reboot=always", "--skip-check=backup", "--yes"];
    let ours = record_requests(lab, lab.inside("python3"), SERVICE, "kopsrun patch", || {
        println!("{}", lab.succeed(&patch).text());
    });
    assert_healthy(&cluster, "a patch");

    assert!(ours.service.requests > 100, "{ours:?}");
    assert!(ours.service.failed <= by_hand.service.failed + NOISE);
    assert!(ours.api.failed < by_hand.api.failed);
    outage_is_noticed(lab);
}
