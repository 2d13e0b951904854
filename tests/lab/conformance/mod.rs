//! Kubernetes' own conformance tests, after each operation that changes a whole cluster. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "figures for people")]

use crate::disasters::{newest_set, proven_set};
use crate::machines::empty::EmptyMachines;
use crate::machines::kubernetes::{NEW, NODES, OLD};
use crate::machines::{TestLab, finish};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;

/// The tests that fail on every cluster of the lab, each with its cause.
const CANT_PASS: [(&str, &str); 5] = [
    (
        "HostPort validates that there is no conflict",
        "the lab's network add-on doesn't call the plugin portmap",
    ),
    (
        "ConfigMap should be consumable via the environment",
        DROPPED_VARIABLE,
    ),
    (
        "ConfigMap should be consumable as environment variable names with various",
        DROPPED_VARIABLE,
    ),
    (
        "Secrets should be consumable via the environment",
        DROPPED_VARIABLE,
    ),
    (
        "Secrets should be consumable as environment variable names variable names",
        DROPPED_VARIABLE,
    ),
];
const DROPPED_VARIABLE: &str =
    "the shell of Debian's busybox drops variables with a hyphen in their name";

/// The result of one run of the suite.
struct SuiteReport {
    passed: Vec<String>,
    /// The message of each failed test, by its name.
    failures: BTreeMap<String, String>,
}

impl SuiteReport {
    /// Reads ginkgo's JSON report. A failure of the suite's own setup has an empty name.
    fn parse(report: &Value) -> Self {
        let mut passed = Vec::new();
        let mut failures = BTreeMap::new();
        for spec in report[0]["SpecReports"].as_array().expect("a list") {
            let containers = spec["ContainerHierarchyTexts"].as_array().into_iter();
            let parts = containers.flatten().chain([&spec["LeafNodeText"]]);
            let name = Vec::from_iter(parts.filter_map(Value::as_str)).join(" ");
            match spec["State"].as_str().expect("a state") {
                "passed" if spec["LeafNodeType"] == "It" => passed.push(name),
                "passed" | "skipped" | "pending" => {}
                _ => {
                    let message = format!("{:.600}", spec["Failure"]["Message"].to_string());
                    failures.insert(name, message);
                }
            }
        }
        Self { passed, failures }
    }
}

fn list_chosen() -> Vec<&'static str> {
    let lines = include_str!("chosen.txt").lines();
    lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect()
}

/// Runs the conformance tests that have one of `names` in their name, against the API server of `host`.
fn run_suite(lab: &TestLab, host: &str, names: &[&str]) -> SuiteReport {
    let programs = lab.run(&["images", "conformance"]);
    let programs = programs.trim_end();
    let address = lab.run(&["ip", host]);
    let server = format!("server: https://{}:6443", address.trim_end());
    let kubeconfig = format!("sed 's|server: .*|{server}|' /etc/kubernetes/admin.conf");
    let kubeconfig = lab.write("conformance.conf", &lab.sh(host, &kubeconfig));
    let kubectl = format!("{}/kubectl", lab.run(&["fetch-kubernetes", NEW]).trim_end());
    let report = lab.home().join("conformance.json");
    fs::remove_file(&report).ok();

    let mut ginkgo = lab.inside(format!("{programs}/ginkgo"));
    ginkgo
        .args([
            "--procs=5",
            "--timeout=80m",
            "--no-color",
            "--silence-skips",
        ])
        .args([
            "--label-filter=Conformance",
            "--json-report=conformance.json",
        ])
        .arg(format!("--output-dir={}", lab.home().display()))
        .args(names.iter().map(|name| format!("--focus=\\Q{name}\\E")))
        .args([&format!("{programs}/e2e.test"), "--"])
        .arg(format!("--kubectl-path={kubectl}"))
        .args(["--provider=skeleton", "--dump-logs-on-failure=false"])
        .env("KUBECONFIG", kubeconfig);
    let ran = finish(&mut ginkgo);
    // The suite doesn't wait until its namespaces are gone, and a drain would refuse their pods.
    lab.patiently(&[
        "kubectl",
        "delete",
        "namespaces",
        "-l=e2e-run",
        "--timeout=5m",
    ]);

    let text = fs::read(&report).unwrap_or_else(|_| panic!("no report: {ran}"));
    SuiteReport::parse(&serde_json::from_slice(&text).expect("JSON"))
}

#[track_caller]
fn assert_conforms(lab: &TestLab, host: &str, after: &str) {
    let chosen = list_chosen();
    let report = run_suite(lab, host, &chosen);
    println!(
        "conformance after {after}: {} of {} passed",
        report.passed.len(),
        chosen.len()
    );

    assert!(report.failures.is_empty(), "{:#?}", report.failures);
    for part in chosen {
        let matches = report.passed.iter().filter(|name| name.contains(part));
        assert_eq!(matches.count(), 1, "{part}");
    }
}

fn every_node_is_replaced(lab: &mut TestLab) {
    for host in &NODES[..5] {
        lab.start_newer_machine(host);
        lab.succeed(&["replace-node", host, "--yes", "--accept-new-host-key", host]);
    }
    assert_conforms(lab, "node1", "the replacement of every node");
}

fn cluster_is_upgraded(lab: &TestLab) {
    proven_set(lab);
    lab.succeed(&["upgrade", "--to", NEW, "--yes", "--soak=0"]);
    assert_conforms(lab, "node1", "an upgrade");
}

fn authorities_are_rotated(lab: &TestLab) {
    lab.succeed(&["certs", "rotate", "--yes", "--skip-check=backup"]);
    lab.succeed(&["certs", "rotate", "--yes", "--commit"]);
    assert_conforms(lab, "node1", "a CA rotation");
}

fn etcd_is_restored(lab: &TestLab) {
    let set = proven_set(lab);
    lab.succeed(&["restore", "etcd", &set, "--rollback", "--yes"]);
    assert_conforms(lab, "node1", "a restore");
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_of_kubeadm_conforms_after_each_operation() {
    let mut lab = TestLab::with("conform", &format!("balanced-{OLD}"), &NODES[..5]);
    assert_conforms(&lab, "node1", "kubeadm");
    run_case!(every_node_is_replaced(&mut lab));
    run_case!(cluster_is_upgraded(&lab));
    run_case!(authorities_are_rotated(&lab));
    run_case!(etcd_is_restored(&lab));
}

fn create_cluster(name: &str) -> TestLab {
    let lab = EmptyMachines::with_version(name, NEW, &["node1"], &["node2", "node3"]).0;
    lab.succeed(&["apply", "--yes"]);
    lab
}

fn cluster_is_rebuilt(lab: &mut TestLab) {
    lab.succeed(&["backup", "create"]);
    let set = newest_set(lab);
    lab.run(&["rm", "node1", "node2", "node3"]);
    lab.more_empty(&["node4", "node5", "node6"]);
    lab.declare(&["node4"], &["node5", "node6"]);

    lab.succeed(&["rebuild", &set, "--yes"]);

    assert_conforms(lab, "node4", "a rebuild");
}

/// The nodes stay Ready, as after a rotation that has forgotten the kubelets' CA file.
fn kubelets_with_a_wrong_authority_are_noticed(lab: &TestLab) {
    for host in ["node5", "node6"] {
        lab.sh(
            host,
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=other -keyout /dev/null -out /etc/kubernetes/pki/ca.crt && systemctl restart kubelet",
        );
    }

    let mut names = list_chosen();
    names.retain(|name| name.ends_with("over websockets"));
    let report = run_suite(lab, "node4", &names);

    println!("with a planted fault: {:#?}", report.failures);
    assert_eq!(report.failures.len(), names.len());
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_conforms_after_apply_and_rebuild() {
    let mut lab = create_cluster("conform-new");
    assert_conforms(&lab, "node1", "apply");
    run_case!(cluster_is_rebuilt(&mut lab));
    run_case!(kubelets_with_a_wrong_authority_are_noticed(&lab));
}

#[test]
#[ignore = "an hour: make test-long"]
fn a_cluster_of_apply_passes_the_whole_suite() {
    let lab = create_cluster("conform-all");

    let mut report = run_suite(&lab, "node1", &[]);

    let failed = report.failures.len();
    println!("{} passed, {failed} failed", report.passed.len());
    let is_explained = |name: &str| CANT_PASS.iter().any(|(part, _)| name.contains(part));
    report.failures.retain(|name, _| !is_explained(name));
    assert!(report.failures.is_empty(), "{:#?}", report.failures);
    assert!(report.passed.len() > 400, "{}", report.passed.len());
}
