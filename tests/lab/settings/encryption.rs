//! Secrets are encrypted on a running cluster, their key is rotated, and a snapshot from before that is restored.

use super::{
    APPLY, HOSTS, MATCHES, apply, assert_in_line, assert_no_write_failed, check_cluster, declare,
};
use crate::machines::kubernetes::{KubeCluster, NEW, ObjectWriter, PLANES};
use crate::machines::{TestLab, every_step};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub const MARKER: &str = "nobody-may-read-this";
pub const ROTATE: [&str; 4] = ["secrets", "rotate", "--yes", "--soak=1s"];
/// As the refusal to restore a healthy etcd advises.
const STOP_ETCD: &str =
    "cd /etc/kubernetes; mkdir -p kopsrun-restore; mv manifests/etcd.yaml kopsrun-restore/
for _ in $(seq 120); do grep -qsx etcd /proc/[0-9]*/comm || exit 0; sleep 0.5; done; exit 1";
pub const WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: dead}
webhooks:
- name: dead.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {url: 'https://127.0.0.1:9/'}
  objectSelector: {matchLabels: {guarded: 'true'}}
  rules: [{apiGroups: [''], apiVersions: [v1], operations: [UPDATE], resources: [secrets]}]
";

fn create_secrets(cluster: &KubeCluster, count: usize) {
    let secret = |number: usize| {
        let metadata = json!({ "name": format!("s{number}"), "labels": { "guarded": (number == 1).to_string() } });
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "immutable": number == 0, "stringData": { "a": MARKER } })
    };
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": (0..count).map(secret).collect::<Value>() });
    let file = cluster.0.write("secrets.json", &list.to_string());
    cluster.kubectl(&[
        "create",
        "--validate=false",
        "-f",
        file.to_str().expect("a path"),
    ]);
}

/// A single Secret comes from etcd, so only an API server that has its key can answer.
fn read_secret(lab: &TestLab, server: usize) -> crate::machines::FinishedCommand {
    let server = format!("--server=https://10.99.0.1{}:6443", server + 1);
    lab.attempt(&[
        "kubectl",
        &server,
        "--request-timeout=5s",
        "get",
        "--raw",
        "/api/v1/namespaces/default/secrets/s0",
    ])
}

/// An API server that restarts may not answer, but none may answer that it can't decrypt.
fn while_readers_ask(lab: &TestLab, work: impl FnOnce()) {
    struct StopReaders<'a>(&'a AtomicBool);
    impl Drop for StopReaders<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for server in (0..PLANES.len())
                .cycle()
                .take_while(|_| !is_done.load(Ordering::Relaxed))
            {
                let answer = read_secret(lab, server);
                assert!(!answer.text().contains("Internal error"), "{answer}");
                std::thread::sleep(Duration::from_secs(1));
            }
        });
        let _stop = StopReaders(&is_done);
        work();
    });
}

fn another_key_with_the_same_name_is_found(lab: &TestLab) {
    let keys = "/etc/kubernetes/encryption/configuration.json";
    lab.sh(
        "node2",
        &format!(
            "cp -p {keys} /root/keys; sed -i 's/\"secret\": \"..../\"secret\": \"AAAA/' {keys}"
        ),
    );
    let why = ["node2 can't read all that the one on node1 writes"];
    lab.kopsrun(&["secrets", "status"]).says(2, &why);
    lab.kopsrun(&["apply", "--plan"]).says(5, &why);
    lab.kopsrun(&ROTATE).says(5, &why);
    lab.sh("node2", &format!("cp -p /root/keys {keys}"));
}

fn count_markers(lab: &TestLab) -> [String; 3] {
    PLANES.map(|host| {
        lab.sh(
            host,
            &format!("grep -ac {MARKER} /var/lib/etcd/member/snap/db || :"),
        )
    })
}

#[test]
#[ignore = "make test-long"]
fn secrets_are_encrypted_and_rotated_and_an_older_snapshot_is_restored() {
    let cluster = KubeCluster::of_kubeadm("settings-keys", NEW, &HOSTS);
    let lab = &cluster.0;
    create_secrets(&cluster, if every_step() { 2000 } else { 200 });
    lab.kopsrun(&["secrets", "status"])
        .says(2, &["Secrets are not encrypted"]);
    lab.kopsrun(&ROTATE).says(5, &["kube_encrypt_secret_data"]);
    assert!(count_markers(lab).iter().all(|count| count != "0"));
    cluster.apply(WEBHOOK);
    declare(lab, &json!({ "kube_encrypt_secret_data": true }));
    let writer = ObjectWriter::start(&cluster);
    while_readers_ask(lab, || {
        apply(lab, &[]).says(
            2,
            &[
                "secrets/default/s1",
                "dead.example.org",
                "the old keys stay",
            ],
        );
        cluster.kubectl(&["delete", "validatingwebhookconfiguration", "dead"]);
        assert!(lab.kill_at(&APPLY, ("step_succeeded", "rewrite", 0)));
        apply(lab, &[]).says(0, &["is not finished", MATCHES]);
    });
    assert_eq!(count_markers(lab), ["0"; 3]);
    assert_in_line(lab);
    lab.succeed(&["secrets", "status"])
        .says(0, &["secretbox:kopsrun-1-"]);

    another_key_with_the_same_name_is_found(lab);

    // It has no files, so only the nodes can have its key.
    lab.succeed(&["backup", "create", "--only=etcd"]);
    let sets = kopsrun::backup::list(&kopsrun::backup::SetDirectory::in_state(&lab.state()));
    let older = sets.expect("sets").sets.pop().expect("a set").manifest.set;
    while_readers_ask(lab, || {
        // No API server has the new key yet, and the next run must not take the old one for it.
        assert!(lab.kill_at(&ROTATE, ("step_started", "rotate-node1-add", 0)));
        assert!(lab.kill_at(&ROTATE, ("step_succeeded", "rotate-node1-add", 0)));
        lab.kopsrun(&["apply", "--plan"])
            .says(2, &["is not finished"]);
        let mut steps = vec!["rotate-node1-promote"];
        if every_step() {
            steps = vec![
                "mark",
                "backup-keys",
                "rotate-node1-promote",
                "rewrite",
                "rotate-node2-remove",
                "erase-history",
            ];
        }
        for step in steps {
            assert!(lab.kill_at(&ROTATE, ("step_succeeded", step, 0)), "{step}");
        }
        println!(
            "{}",
            lab.kopsrun(&ROTATE).says(0, &["have the key kopsrun-2-"])
        );
    });
    assert_no_write_failed(writer, &cluster);
    let status = lab.succeed(&["secrets", "status"]);
    assert!(!status.text().contains("kopsrun-1-"), "{status}");
    check_cluster(&cluster).assert_healthy("a rotation");

    lab.succeed(&["backup", "drill", &older])
        .says(0, &["the set has no encryption keys", "Secrets"]);
    for host in PLANES {
        lab.sh(host, STOP_ETCD);
    }
    lab.succeed(&["restore", "etcd", &older, "--yes"])
        .says(0, &["the older encryption keys"]);
    for server in 0..PLANES.len() {
        read_secret(lab, server).says(0, &["s0"]);
    }
    check_cluster(&cluster).assert_healthy("a restore");
}
