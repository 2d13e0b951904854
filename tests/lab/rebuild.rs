//! `kopsrun rebuild`: all machines and the controller are lost, and the cluster comes back from S3.
#![allow(clippy::print_stderr, reason = "people read the time and the loss")]

use crate::bucket::BucketServer;
use crate::cluster_check::ClusterCheck;
use crate::machines::empty::EmptyMachines;
use crate::machines::{FinishedCommand, TestLab, finish};
use std::fs;
use std::time::Instant;

/// As operators do it: in the manifest, and kubeadm knows nothing of it. The audit log's directory is in no backup set.
const ENCRYPT_SECRETS: &str = r#"set -e; mkdir -p /srv/keys /var/log/own
echo '---
{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, namespaces: [shop]}]}' >/srv/keys/audit.yaml
echo "---
{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [{resources: [secrets],
  providers: [{secretbox: {keys: [{name: one, secret: $(head -c 32 /dev/urandom | base64)}]}}, {identity: {}}]}]}" >/srv/keys/secrets.yaml
sed -e '/- kube-apiserver$/a\    - --encryption-provider-config=/keys/secrets.yaml' \
  -e '/- kube-apiserver$/a\    - --audit-policy-file=/keys/audit.yaml\n    - --audit-log-path=/audit.log' \
  -e '/^    volumeMounts:/a\    - {name: log, mountPath: /audit.log}' \
  -e '/^  volumes:/a\  - {name: log, hostPath: {path: /var/log/own/audit.log, type: FileOrCreate}}' \
  -e '/^    volumeMounts:/a\    - {name: keys, mountPath: /keys, readOnly: true}' \
  -e '/^  volumes:/a\  - {name: keys, hostPath: {path: /srv/keys}}' /etc/kubernetes/manifests/kube-apiserver.yaml >/root/new.yaml
mv /root/new.yaml /etc/kubernetes/manifests/kube-apiserver.yaml
timeout 600 sh -c 'until pgrep -ax kube-apiserver | grep -q encryption && curl -fsk https://127.0.0.1:6443/readyz; do sleep 1; done'"#;

const SHOP: &str = "---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: till, namespace: shop}}
---
{apiVersion: v1, kind: Secret, metadata: {name: card, namespace: shop}, stringData: {pin: the-old-secret}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: 'lab/idle:1', envFrom: [{secretRef: {name: card}}]}]
";

/// It fails closed, and its pod never runs.
const WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: policy.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Fail
  clientConfig: {service: {namespace: policy, name: down}}
  namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [shop]}]}
  rules:
  - apiGroups: ['*']
    apiVersions: ['*']
    operations: ['*']
    resources: [nodes, nodes/status, pods, configmaps, secrets, clusterrolebindings, certificatesigningrequests]
";

const NODE_MARKS: &str = "get node node2 -o jsonpath={.spec.podCIDR},{.metadata.labels.disk}";

fn kubectl(lab: &TestLab, words: &str) -> String {
    lab.patiently(&Vec::from_iter(
        ["kubectl"].into_iter().chain(words.split(' ')),
    ))
}

fn apply(lab: &TestLab, objects: &str) {
    let file = lab.write("objects.yml", objects);
    kubectl(
        lab,
        &format!("apply --validate=false -f {}", file.display()),
    );
}

fn assert_guarded(lab: &TestLab, user: &str) {
    let pod = ["kubectl", "run", "x", "--image=x", "--dry-run=server", user];
    lab.attempt(&pod).says(1, &["policy.example.org"]);
}

/// Only the inventory and the passphrase are left.
fn lose_controller(lab: &TestLab) {
    for entry in fs::read_dir(lab.home()).expect("a directory").flatten() {
        if entry.path().is_dir() && entry.file_name() != "group_vars" {
            fs::remove_dir_all(entry.path()).expect("removed");
        }
    }
}

/// Returns a service account token, and the pod CIDR and a label of node2.
fn fill_cluster(lab: &TestLab) -> (String, String) {
    lab.sh("node1", ENCRYPT_SECRETS);
    apply(lab, SHOP);
    kubectl(lab, "label node node2 disk=fast");
    kubectl(
        lab,
        "create clusterrolebinding bob --clusterrole=cluster-admin --user=bob",
    );
    kubectl(lab, "rollout status -n shop deployment/web --timeout=600s");
    let token = kubectl(lab, "create token till -n shop --duration=24h");
    let old_marks = kubectl(lab, NODE_MARKS);
    let stored = lab.etcdctl("node1", &["get", "/registry/secrets/shop/card"]);
    assert!(stored.contains("k8s:enc:secretbox"), "{stored}");
    (token, old_marks)
}

fn assert_restored(lab: &TestLab, token: &str, old_marks: &str) {
    assert_eq!(
        kubectl(
            lab,
            "get configmap -n shop after-the-backup --ignore-not-found"
        ),
        ""
    );
    assert_eq!(kubectl(lab, NODE_MARKS), old_marks);
    let pin = kubectl(
        lab,
        "get secret -n shop card -o go-template={{.data.pin|base64decode}}",
    );
    assert_eq!(pin, "the-old-secret");
    let whoami = format!(
        "kubectl -s https://10.99.0.14:6443 --certificate-authority /etc/kubernetes/pki/ca.crt --kubeconfig /dev/null auth whoami --token {token}"
    );
    assert!(
        lab.sh("node4", &whoami)
            .contains("system:serviceaccount:shop:till")
    );
    assert_eq!(
        kubectl(
            lab,
            "get deployment -n shop web -o jsonpath={.status.availableReplicas}"
        ),
        "2"
    );
    lab.sh("node4", "grep -q secrets/card /var/log/own/audit.log");
    assert_guarded(lab, "--as=");
}

#[test]
#[ignore = "makes two clusters of empty machines: make test-long"]
fn a_lost_cluster_comes_back_from_s3_on_other_machines() {
    let mut lab = EmptyMachines::new("rebuild", &["node1"], &["node2", "node3"]).0;
    lab.more_empty(&["node4"]);
    let server = BucketServer::start_with(&|program| lab.inside(program));
    let store = server.store("sets/prod", "owner");
    let set_endpoint = |address: &str| {
        lab.set_variables(&format!(
            "loadbalancer_apiserver: {{address: {address}}}\nkopsrun_stores: '{store}'\n"
        ));
    };
    let with_store = |words: &[&str]| -> FinishedCommand {
        let mut command = lab.command(&[words, &["--passphrase-file", "passphrase"]].concat());
        // The proxy is only for AWS's logins, and must not get the cluster's traffic.
        let variables = server.environment().into_iter();
        finish(command.envs(variables.filter(|(name, _)| name.starts_with("AWS_"))))
    };
    lab.write("passphrase", "kept in the safe\n");
    set_endpoint("10.99.0.11");
    lab.succeed(&["apply", "--yes"]);
    let (token, old_marks) = fill_cluster(&lab);
    apply(&lab, WEBHOOK);
    with_store(&["backup", "create"]).says(0, &[]);
    let sets = kopsrun::backup::list(&kopsrun::backup::SetDirectory::in_state(&lab.state()))
        .expect("sets")
        .sets;
    let set = &sets[0].manifest.set;
    kubectl(&lab, "create configmap -n shop after-the-backup");
    let key = lab.bare(&["backup", "trust"]).stdout;
    let key = key.split(' ').next().expect("a fingerprint");

    with_store(&["rebuild", set, "--yes"]).says(5, &["needs empty machines"]);
    lab.declare(&["node4"], &[]);
    set_endpoint("10.99.0.14");
    with_store(&["rebuild", set, "--yes", "--isolated"]).says(5, &["still running", "10.99.0.11"]);

    lab.run(&["rm", "node1", "node3"]);
    lab.run(&["replace", "node2"]);
    lab.run(&["empty", "node2"]);
    lose_controller(&lab);
    lab.declare(&["node4"], &["node2"]);
    with_store(&["rebuild", set, "--yes"]).says(5, &["is not trusted"]);
    lab.bare(&["backup", "trust", key]).says(0, &[]);
    lab.write("group_vars/all/own.yml", "node_label: mine\n");
    with_store(&["rebuild", set, "--plan", "--accept-new-host-key=node2"]).says(
        0,
        &[
            "will be lost",
            "node1, node3",
            "10.99.0.14:6443",
            "`node_label`",
        ],
    );

    let begin = Instant::now();
    let words = ["rebuild", set, "--yes", "--passphrase-file", "passphrase"];
    assert!(lab.kill_at(&words, ("step_succeeded", "forget-old-machines", 1500)));
    assert_guarded(&lab, "--as=bob");
    let ran = with_store(&words[..3]);
    eprintln!("{}", ran.text());
    ran.says(
        0,
        &["same system, packages and hashes", "the cluster is back"],
    );
    assert!(!ran.text().contains("NOT Ready"), "{ran}");
    eprintln!(
        "rebuilt in {:.0?} with one kill; lost: the ConfigMap that was written after the backup",
        begin.elapsed()
    );

    assert_restored(&lab, &token, &old_marks);
    kubectl(&lab, "delete validatingwebhookconfiguration policy");
    ClusterCheck::of(&lab, &["node4"], &["node2", "node4"]).assert_healthy("the rebuild");
    with_store(&words[..3]).says(5, &["needs empty machines"]);
}

#[test]
#[ignore = "makes two clusters of empty machines: make test-long"]
fn killed_after_each_step_it_rebuilds_three_control_plane_nodes() {
    let mut lab = EmptyMachines::new("rebuild-killed", &["node1"], &["node2"]).0;
    lab.succeed(&["apply", "--yes"]);
    let (token, old_marks) = fill_cluster(&lab);
    apply(&lab, WEBHOOK);
    lab.succeed(&["backup", "create"]);
    let sets = kopsrun::backup::list(&kopsrun::backup::SetDirectory::in_state(&lab.state()))
        .expect("sets");
    let set = &sets.sets[0].manifest.set;

    lab.run(&["rm", "node1"]);
    lab.run(&["replace", "node2"]);
    lab.run(&["empty", "node2"]);
    let control_planes = ["node4", "node5", "node6"];
    lab.more_empty(&control_planes);
    lab.declare(&control_planes, &["node2"]);
    let words = ["rebuild", set, "--yes", "--accept-new-host-key=node2"];
    let steps = "mark-machines install-packages preflight seed-files compare-software restore-snapshot kubeadm-init \
        exempt-from-webhooks forget-old-machines kubeadm-upload join-nodes label-nodes verify-cluster workloads enforce-webhooks";
    for step in steps.split_whitespace() {
        lab.kill_after(&words, step);
    }
    let ran = lab.succeed(&words);
    eprintln!("{ran}");
    assert_restored(&lab, &token, &old_marks);
    kubectl(&lab, "delete validatingwebhookconfiguration policy");
    ClusterCheck::of(&lab, &control_planes, &["node2", "node4", "node5", "node6"])
        .assert_healthy("the kills");
}
