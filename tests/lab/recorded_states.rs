//! Keeps the recordings in `tests/vectors/states` true: they must give the plans that real clusters
//! give. `INSTA_UPDATE=always` records them anew. `tests/cli/recorded_plans.rs` uses them.

use crate::disasters::external_etcd::make_etcd_services;
use crate::machines::checkout::KUBE_NODES;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD};
use crate::machines::{FinishedCommand, TestLab};
use crate::nodes::{arrange, falls_silent};
use serde_json::{Value, json};
use std::fs;

const PASSWORD: &str = "pods-have-passwords";
const CONSENTS: &str = "--skip-check=backup --force --delete-emptydir-data --skip-check=downtime";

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

/// The commands whose results a recording must give. node5 is an empty machine, and in
/// kubespray's cluster a worker.
const COMMANDS: [&str; 12] = [
    "remove-node node1 CONSENTS --plan",
    "remove-node node3 --fenced node3 CONSENTS --plan",
    "remove-node node4 --fenced node4 CONSENTS --plan",
    "node drain node4 --plan",
    "replace-node node3 --skip-check=backup --plan",
    "replace-node node4 --plan",
    "replace-node node4 --in-place CONSENTS --plan",
    "add-node node5 --plan",
    "certs renew --limit node1,node2 --plan",
    "recover --plan",
    "etcd remove MEMBER --plan",
    "doctor",
];

/// Returns the exit code, and the steps of a plan or the checks that `doctor` finds bad. The
/// sentences are left out, because they have numbers that vary.
fn outline_result(ran: &FinishedCommand) -> (i32, Vec<Value>) {
    if let Ok(Value::Array(findings)) = serde_json::from_str(&ran.stdout) {
        let bad = findings.iter().filter(|finding| finding["state"] == "bad");
        let checks = bad.map(|finding| json!([finding["about"], finding["what"]]));
        return (ran.code, checks.collect());
    }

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
    let cluster = serde_json::from_str::<Value>(report).expect("JSON")["cluster"].take();
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").expect("a version");
    let text = format!("{}\n", json!({ "cluster": cluster }));
    fs::write(path, text.replace(kernel.trim(), "6.1.0")).expect("written");
}

/// Returns a text for each command whose result from a recording differs from the live one.
fn compare_recording(lab: &TestLab, name: &str, member: &str) -> Vec<String> {
    let report = format!("{name}.json");
    let doctor = lab.kopsrun(&["doctor", "--report", &report]);
    let text = fs::read_to_string(lab.home().join(&report)).unwrap_or_else(|_| panic!("{doctor}"));
    assert!(text.contains("\"bare\""), "{text}");
    for secret in [PASSWORD, "PRIVATE KEY", "LS0tLS1CRUdJT"] {
        assert!(!text.contains(secret), "{secret} is in the report");
    }

    let recording = format!(
        "{}/tests/vectors/states/{report}",
        env!("CARGO_MANIFEST_DIR")
    );
    if is_update_requested() {
        save_recording(&text, &recording);
    }

    let mut steps = 0;
    let mut differences = Vec::new();
    for command in COMMANDS {
        let line = command
            .replace("CONSENTS", CONSENTS)
            .replace("MEMBER", member);
        let words: Vec<_> = line.split(' ').chain(["--output", "json"]).collect();
        let live = lab.kopsrun(&words);
        steps += outline_result(&live).1.len();

        let recorded = [&report, &recording]
            .map(|file| lab.bare(&[&words[..], &["--from-report", file]].concat()));
        let mut recorded = recorded.iter();
        if let Some(other) = recorded.find(|ran| outline_result(ran) != outline_result(&live)) {
            differences.push(format!("{name}: {line}\nrecorded: {other}\nlive: {live}"));
        }
    }
    assert!(steps > 0, "every plan was refused");
    differences
}

/// The cluster has the control-plane nodes node1 to node3, and the worker node4. `member` is the
/// name of node3's etcd member.
fn check_layout(mut cluster: KubeCluster, layout: &str, member: &str) {
    cluster.0.more(&["node5"]);
    let lab = &cluster.0;
    let compare = |state: &str| compare_recording(lab, &format!("{layout}-{state}"), member);
    arrange(lab, &NODES[..3], &NODES[3..5], &[]);
    prepare_recording(&cluster, &NODES[..4]);
    let mut differences = compare("healthy");

    lab.run(&["kill", "node3", "node4"]);
    falls_silent(&cluster, "node3");
    falls_silent(&cluster, "node4");
    differences.extend(compare("two-dead"));

    lab.run(&["replace", "node3"]);
    lab.run(&["replace", "node4"]);
    fs::remove_file(lab.known_hosts()).expect("removed");
    arrange(lab, &NODES[..3], &NODES[3..5], &[]);
    differences.extend(compare("two-reinstalled"));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn prepare_recording(cluster: &KubeCluster, nodes: &[&str]) {
    cluster.apply(&describe_bare_pod());
    plant_password(&cluster.0, nodes);
    cluster.until("the controllers have leaders", || {
        !cluster.0.kopsrun(&["status"]).text().contains("Lease")
    });
}

/// Puts a password where the files of a node usually have one.
fn plant_password(lab: &TestLab, nodes: &[&str]) {
    let script = format!(
        "mkdir -p /etc/systemd/system/kubelet.service.d && \
         printf '[Service]\\nEnvironment=REGISTRY_LOGIN={PASSWORD}\\n' \
         > /etc/systemd/system/kubelet.service.d/login.conf && systemctl daemon-reload"
    );
    for host in nodes {
        lab.sh(host, &script);
    }
}

#[test]
#[ignore = "make test-long"]
fn static_pods_of_kubeadm() {
    let cluster = KubeCluster::of_kubeadm("record-pods", OLD, &NODES[..4]);
    check_layout(cluster, "kubeadm", "node3");
}

#[test]
#[ignore = "make test-long"]
fn systemd_units_and_local_balancers() {
    let cluster = KubeCluster::on("record-units", NEW, &NODES[..4]);
    check_layout(cluster, "units", "etcd3");
}

#[test]
#[ignore = "make test-long"]
fn kubeadm_with_an_external_etcd() {
    let cluster = KubeCluster::of_kubeadm("record-external", OLD, &NODES[..4]);
    make_etcd_services(&cluster.0, &NODES[..3]);
    check_layout(cluster, "external", "node3");
}

/// node3 has only an etcd member.
#[test]
#[ignore = "by hand: no package registry has kubespray"]
fn cluster_of_the_real_kubespray() {
    let cluster = KubeCluster::of_checkout("record-kubespray");
    let lab = &cluster.0;
    let compare = |state: &str| compare_recording(lab, &format!("kubespray-{state}"), "etcd3");
    prepare_recording(&cluster, &KUBE_NODES);
    let mut differences = compare("healthy");

    lab.run(&["kill", "node3", "node4"]);
    falls_silent(&cluster, "node4");
    differences.extend(compare("two-dead"));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
