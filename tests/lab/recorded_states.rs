//! Keeps the recordings in `tests/vectors/states` true: they must give the plans that real clusters
//! give. `INSTA_UPDATE=always` records them anew. `tests/cli/recorded_plans.rs` uses them.

use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD};
use crate::machines::{FinishedCommand, TestLab};
use crate::nodes::falls_silent;
use serde_json::{Value, json};
use std::fs;

const PASSWORD: &str = "pods-have-passwords";
const CONSENTS: &str = "--without-backup --force --delete-emptydir-data --allow-downtime";

/// A pod that no controller brings back, and that has a secret in all the usual places.
fn describe_bare_pod() -> String {
    let container = json!({
        "name": "bare",
        "image": "registry.k8s.io/pause:3.10.1",
        "env": [{ "name": "PASSWORD", "value": PASSWORD }],
    });
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": "bare", "annotations": { "password": PASSWORD } },
        "spec": { "nodeName": "node4", "containers": [container] },
    });
    pod.to_string()
}

/// Returns the exit code and the steps of a plan. Its sentences have numbers that vary.
fn outline_plan(ran: &FinishedCommand) -> (i32, Vec<Value>) {
    let mut events = ran.stdout.lines().flat_map(serde_json::from_str::<Value>);
    let plan = events
        .find(|event| event["event"] == "plan")
        .unwrap_or_default();
    let steps = plan["steps"].as_array().into_iter().flatten();
    (ran.code, steps.map(|step| step["id"].clone()).collect())
}

#[allow(clippy::disallowed_methods, reason = "insta reads the same variable")]
fn is_update_requested() -> bool {
    std::env::var_os("INSTA_UPDATE").is_some_and(|mode| mode == "always")
}

/// Saves the state in a report, without the kernel version: the lab has that of the computer.
fn save_recording(report: &str, path: &str) {
    let mut cluster = serde_json::from_str::<Value>(report).expect("JSON")["cluster"].take();
    for node in cluster["state"]["nodes"]["read"]
        .as_array_mut()
        .expect("nodes")
    {
        node["status"]["nodeInfo"]["kernelVersion"] = "".into();
    }
    fs::write(path, format!("{}\n", json!({ "cluster": cluster }))).expect("written");
}

fn check_recording(lab: &TestLab, name: &str) {
    let report = format!("{name}.json");
    let doctor = lab.kopsrun(&["doctor", "--report", &report]);
    let text = fs::read_to_string(lab.home().join(&report)).unwrap_or_else(|_| panic!("{doctor}"));
    assert!(
        text.contains("\"bare\"") && !text.contains(PASSWORD),
        "{text}"
    );

    let recording = format!(
        "{}/tests/vectors/states/{report}",
        env!("CARGO_MANIFEST_DIR")
    );
    if is_update_requested() {
        save_recording(&text, &recording);
    }

    let mut steps = 0;
    for command in [
        format!("remove-node node1 {CONSENTS}"),
        format!("remove-node node3 --fenced {CONSENTS}"),
        format!("remove-node node4 --fenced {CONSENTS}"),
        "node drain node4".to_owned(),
    ] {
        let line = format!("{command} --plan --output json");
        let words: Vec<_> = line.split(' ').collect();
        let live = lab.kopsrun(&words);
        for file in [&report, &recording] {
            let recorded = lab.bare(&[&words[..], &["--from-report", file]].concat());
            assert_eq!(
                outline_plan(&recorded),
                outline_plan(&live),
                "{file}: {recorded}\n{live}"
            );
        }
        steps += outline_plan(&live).1.len();
    }
    assert!(steps > 0, "every plan was refused");
}

/// The cluster has the control-plane nodes node1 to node3, and the worker node4.
fn check_layout(cluster: &KubeCluster, layout: &str) {
    let lab = &cluster.0;
    cluster.apply(&describe_bare_pod());
    check_recording(lab, &format!("{layout}-healthy"));

    lab.run(&["kill", "node3", "node4"]);
    falls_silent(cluster, "node3");
    falls_silent(cluster, "node4");
    check_recording(lab, &format!("{layout}-two-dead"));
}

#[test]
#[ignore = "make test-full"]
fn static_pods_of_kubeadm() {
    check_layout(
        &KubeCluster::of_kubeadm("record-pods", OLD, &NODES[..4]),
        "kubeadm",
    );
}

#[test]
#[ignore = "make test-full"]
fn systemd_units_and_local_balancers() {
    check_layout(&KubeCluster::on("record-units", NEW, &NODES[..4]), "units");
}
