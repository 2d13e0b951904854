//! `kopsrun backup drill` with an API server, and `--depth cluster`. Needs root and the lab.
#![allow(clippy::print_stderr, reason = "people read the times")]

use crate::machines::empty::EmptyMachines;
use crate::machines::kubernetes::{KubeCluster, NEW};
use crate::machines::{TestLab, finish};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const PIN: &str = "the-secret-pin";

const OBJECTS: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.example.org}
spec:
  group: example.org
  scope: Cluster
  names: {plural: things, kind: Thing}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: relics.example.org}
spec:
  group: example.org
  scope: Cluster
  names: {plural: relics, kind: Relic}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
";

/// It would get every write, and fails closed.
const WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: policy.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Fail
  clientConfig: {url: 'https://127.0.0.1:9443/'}
  rules: [{apiGroups: ['*'], apiVersions: ['*'], operations: ['*'], resources: ['*']}]
";

/// Stored relics need a conversion webhook from then on.
const CONVERT: &str = r#"[{"op": "replace", "path": "/spec/versions/0/storage", "value": false},
  {"op": "replace", "path": "/spec/versions/1/storage", "value": true},
  {"op": "replace", "path": "/spec/conversion", "value": {"strategy": "Webhook",
   "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": {"url": "https://127.0.0.1:9443/"}}}}]"#;

/// Another key under the same name.
const WRITE_KEY: &str = r#"echo "apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{resources: [secrets], providers: [{secretbox: {keys: [{name: one, secret: $(head -c 32 /dev/urandom | base64)}]}}, {identity: {}}]}]" >/srv/keys.yaml"#;

const ENCRYPT: &str = "sed -i 's|--secure-port|--encryption-provider-config=/srv/keys.yaml &|' /etc/systemd/system/kube-apiserver.service
systemctl daemon-reload; systemctl kill -s KILL kube-apiserver; systemctl restart kube-apiserver";

/// Counts connections to the webhooks' port.
const COUNT_CALLS: &str = "nft 'add table ip calls; add chain ip calls out { type filter hook output priority 0; }; \
    add rule ip calls out tcp dport 9443 counter'";

fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let begin = Instant::now();
    while !is_so() {
        assert!(
            begin.elapsed() < Duration::from_secs(600),
            "not in time: {what}"
        );
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn drill_directories(lab: &TestLab) -> String {
    lab.sh(
        "node1",
        "pgrep -f '^./drill-apiserver'; ls /var/lib | grep kopsrun-etcd; true",
    )
}

/// etcd and kube-apiserver for the controller.
fn controller_programs(lab: &TestLab, etcd: &str, kubernetes: &str) -> String {
    let dir = lab.home().join("programs");
    fs::create_dir(&dir).expect("a directory");
    let (etcd, kubernetes) = (
        lab.run(&["fetch-etcd", etcd]),
        lab.run(&["fetch-kubernetes", kubernetes]),
    );
    for (from, name) in [
        (&etcd, "etcd"),
        (&etcd, "etcdutl"),
        (&kubernetes, "kube-apiserver"),
    ] {
        symlink(Path::new(from.trim()).join(name), dir.join(name)).expect("a link");
    }
    dir.display().to_string()
}

#[test]
#[ignore = "starts an API server five times: make test-long"]
fn a_set_whose_secrets_cannot_be_decrypted_is_not_verified() {
    let cluster = KubeCluster::with_one_plane("drill-secrets");
    let lab = &cluster.0;
    lab.run(&["rm", "node4", "node5", "node6"]);
    lab.declare(&["node1"], &[]);
    lab.sh("node1", &format!("{WRITE_KEY}; {ENCRYPT}"));
    cluster.kubectl(&[
        "create",
        "secret",
        "generic",
        "card",
        &format!("--from-literal=pin={PIN}"),
    ]);
    let stored = lab.etcdctl("node1", &["get", "/registry/secrets/default/card"]);
    assert!(stored.contains("k8s:enc:secretbox"), "{stored}");
    cluster.apply(OBJECTS);
    // More than one page.
    let object = |kind: &str, number: u32| {
        format!(
            "---\n{{apiVersion: example.org/v1, kind: {kind}, metadata: {{name: n{number}}}}}\n"
        )
    };
    cluster.apply(
        &((0..105)
            .map(|number| object("Thing", number))
            .collect::<String>()
            + &object("Relic", 0)),
    );
    cluster.kubectl(&[
        "patch",
        "crd",
        "relics.example.org",
        "--type=json",
        "-p",
        CONVERT,
    ]);
    cluster.apply(WEBHOOK);
    // From here on, only a drill could call the webhooks.
    lab.sh("node1", "systemctl stop kube-controller-manager kube-scheduler kubelet; systemctl kill -s KILL kube-apiserver; systemctl stop kube-apiserver");
    lab.sh("node1", COUNT_CALLS);

    lab.succeed(&["backup", "create"]);
    let read = [
        "VERIFIED",
        "105 custom resources and 1 webhook definition",
        "NOT relics.example.org",
    ];
    let ran = lab.kopsrun(&["backup", "drill", "-vv"]);
    eprintln!("{ran}");
    ran.says(0, &read).says(0, &["API server v1.34.3 on node1"]);
    assert!(!ran.text().contains(PIN), "{ran}");
    let calls = lab.sh("node1", "nft list table ip calls");
    assert!(calls.contains("packets 0 "), "{calls}");
    assert_eq!(drill_directories(lab), "");

    let mut killed = lab.start(&["backup", "drill"]);
    wait_until("an API server", || {
        !lab.sh("node1", "pgrep -f '^./drill-apiserver'; true")
            .is_empty()
    });
    killed.kill().expect("SIGKILL");
    killed.wait().expect("it ends");
    wait_until("the node cleans up by itself", || {
        drill_directories(lab).is_empty()
    });

    let etcd = lab.run(&["fetch-etcd", "35"]);
    lab.kopsrun(&["backup", "drill", "--programs", etcd.trim()])
        .says(0, &["Secrets were NOT read", "no kube-apiserver"]);
    lab.succeed(&["backup", "list"])
        .says(0, &["VERIFIED (etcd only)"]);
    let programs = controller_programs(lab, "35", NEW);
    let ran = lab.kopsrun(&["backup", "drill", "--programs", &programs]);
    ran.says(0, &read).says(0, &["on the controller"]);

    lab.sh("node1", WRITE_KEY);
    lab.succeed(&["backup", "create"]);
    let ran = lab.kopsrun(&["backup", "drill"]);
    eprintln!("{ran}");
    ran.says(2, &["is NOT verified", "can't read the Secrets"]);
    lab.sh("node1", "sed -i s/one/two/ /srv/keys.yaml");
    lab.kopsrun(&["backup", "create"]);
    lab.kopsrun(&["backup", "drill"])
        .says(2, &["is NOT verified", "secretbox:one"]);
    let list = lab.succeed(&["backup", "list"]).stdout;
    assert_eq!(list.matches("unverified").count(), 2, "{list}");
    assert_eq!(drill_directories(lab), "");
}

/// As an operator runs it: outside the lab's network, so the cluster is unreachable.
fn full_drill(lab: &TestLab, programs: &str, more: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kopsrun"));
    command.args([
        "backup",
        "drill",
        "--depth=cluster",
        "--programs",
        programs,
        "-i",
    ]);
    command.arg(lab.inventory()).args(more);
    command.env("HOME", lab.home()).current_dir(lab.home());
    command
}

fn directory_of_drill(lab: &TestLab, process: u32) -> PathBuf {
    let disk = lab.disk("node1");
    let labs = disk.ancestors().nth(4).expect("the labs");
    labs.join(format!("full-drill-{process}"))
}

#[test]
#[ignore = "makes two clusters of empty machines: make test-long"]
fn a_full_drill_rebuilds_the_cluster_and_records_the_time() {
    let lab = EmptyMachines::new("drill-full", &["node1"], &["node2"]).0;
    lab.succeed(&["bundle", "--host", "node2", "--output-dir", "bundles"]);
    lab.succeed(&["apply", "--yes"]);
    // As on real machines. The lab's hosts don't allow it.
    let proxy = lab.patiently(&[
        "kubectl",
        "get",
        "-n",
        "kube-system",
        "configmap",
        "kube-proxy",
        "-o",
        "json",
    ]);
    assert!(proxy.contains("maxPerCore: 0"), "{proxy}");
    let proxy = lab.write(
        "proxy.json",
        &proxy.replace("maxPerCore: 0", "maxPerCore: 1000000"),
    );
    lab.patiently(&["kubectl", "replace", "-f", proxy.to_str().expect("text")]);
    lab.succeed(&["backup", "create"]);
    let programs = controller_programs(&lab, "36", "v1.35.11");
    lab.run(&["kill", "node1", "node2"]);
    finish(&mut full_drill(&lab, &programs, &[]))
        .says(5, &["needs --bundle", "kopsrun bundle --to v1.35.11"]);

    let mut drill = full_drill(&lab, &programs, &["--bundle", "bundles"]);
    let mut killed = drill.stdout(Stdio::null()).spawn().expect("kopsrun");
    let (name, directory) = (
        format!("full-drill-{}", killed.id()),
        directory_of_drill(&lab, killed.id()),
    );
    wait_until("the rebuild has begun", || {
        directory.join("controller/kopsrun/runs").exists()
    });
    let network = format!("--net=/run/netns/lab.{name}");
    let sockets = finish(Command::new("nsenter").args([&network, "ss", "-Hltn"]));
    assert_eq!(
        (sockets.code, sockets.stdout.as_str()),
        (0, ""),
        "nothing leads out"
    );
    killed.kill().expect("SIGKILL");
    killed.wait().expect("it ends");
    wait_until("the lab is removed", || !directory.exists());

    let ran = finish(&mut full_drill(&lab, &programs, &["--bundle", "bundles"]));
    eprintln!("{ran}");
    ran.says(
        0,
        &[
            "the cluster is back",
            "API server v1.35.11 read",
            "recovery time",
        ],
    );
    lab.kopsrun(&["backup", "list"])
        .says(0, &["VERIFIED, recovery time"]);
    lab.kopsrun(&["backup", "list", "--output", "json"])
        .says(0, &["\"recovery\""]);
    lab.run(&["on", "node1", "node2"]);
    let status = lab.kopsrun(&["status"]);
    assert!(
        status.stdout.contains("VERIFIED, recovery time"),
        "{status}"
    );
}
