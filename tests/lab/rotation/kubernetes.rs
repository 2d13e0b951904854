//! All four keys of a cluster that serves meanwhile.

use super::{BACK, COMMIT, ROTATE, assert_proven, kill_in_each_step, run_shown};
use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD, ONE_PLANE, ObjectWriter, PLANES};
use crate::settings::{assert_no_write_failed, declare};
use serde_json::json;

const TOKEN_SECRET: &str = "{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token, \
    metadata: {name: ci, annotations: {kubernetes.io/service-account.name: default}}}";

fn run_as_thief(cluster: &KubeCluster, command: &str) -> String {
    cluster.0.sh(
        "node1",
        &format!("{}\n{command}", include_str!("stolen.sh")),
    )
}

fn list_hosts(cluster: &KubeCluster) -> Vec<&str> {
    cluster.0.names().iter().map(String::as_str).collect()
}

fn count_open_ports(cluster: &KubeCluster) -> String {
    let digits = |hosts: &[&str]| hosts.join(",").replace("node", "");
    run_as_thief(
        cluster,
        &format!(
            "count_open {} {}",
            digits(cluster.control_planes()),
            digits(&list_hosts(cluster))
        ),
    )
}

fn assert_healthy(cluster: &KubeCluster, after: &str) {
    ClusterCheck::new(cluster, cluster.control_planes(), &list_hosts(cluster))
        .with_known_fault(STORED_LEARNER)
        .assert_healthy(after);
}

/// The first worker, or the only node.
fn reader_host(cluster: &KubeCluster) -> &str {
    cluster.0.names().get(3).map_or("node1", String::as_str)
}

fn start_reader(cluster: &KubeCluster) {
    let container = json!({
        "name": "reader", "image": "lab/idle:1", "command": ["/usr/local/bin/busybox", "sh", "-c", include_str!("reader.sh").replace('$', "$$")],
        "env": [{ "name": "servers", "value": cluster.control_planes().join(" ").replace("node", "10.99.0.1") }],
        "volumeMounts": [{ "name": "host", "mountPath": "/host" }],
    });
    let spec = json!({
        "nodeName": reader_host(cluster), "hostNetwork": true, "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
        "containers": [container], "volumes": [{ "name": "host", "hostPath": { "path": "/" } }],
    });
    cluster.apply(&json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "reader" }, "spec": spec }).to_string());
    wait_for_reader(cluster);
}

fn wait_for_reader(cluster: &KubeCluster) {
    let count = || {
        cluster.0.sh(
            reader_host(cluster),
            "cat /root/reader.log 2>/dev/null | grep -c ok || :",
        )
    };
    let before = count();
    cluster.until("the pod reaches an API server", || count() != before);
}

/// The only API server is away for some seconds, but never rejects the pod, nor the pod it.
fn assert_reader_never_failed(cluster: &KubeCluster) {
    wait_for_reader(cluster);
    let failures = if cluster.control_planes().len() > 1 {
        "-v ok"
    } else {
        "-E ' 60 | 401'"
    };
    assert_eq!(
        cluster.0.sh(
            reader_host(cluster),
            &format!("grep {failures} /root/reader.log || :")
        ),
        ""
    );
}

/// With the first CA, and a client certificate of now.
fn assert_go_and_rustls_connect(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let first = lab.sh(reader_host(cluster), "base64 -w0 /root/reader-ca.crt");
    let text = lab.sh(
        "node1",
        &format!("sed 's|authority-data: .*|authority-data: {first}|; s|//127.0.0.1:|//10.99.0.11:|' /etc/kubernetes/admin.conf"),
    );
    let option = format!(
        "--kubeconfig={}",
        lab.write("first-ca.conf", &text).display()
    );
    cluster.kubectl(&["get", "nodes", &option]);
    lab.succeed(&["node", "uncordon", "node1", &option]);
}

fn run_with_writer(cluster: &KubeCluster, work: impl FnOnce()) {
    let writer = (cluster.control_planes().len() > 1).then(|| ObjectWriter::start(cluster));
    work();
    cluster.reload_credentials();
    if let Some(writer) = writer {
        assert_no_write_failed(writer, cluster);
    }
}

fn rotate_keys(cluster: &KubeCluster, with_kills: bool) {
    let token = cluster.kubectl(&["create", "token", "default", "--duration=8760h"]);
    run_as_thief(cluster, &format!("steal {token}"));
    run_with_writer(cluster, || {
        if with_kills {
            kill_in_each_step(&cluster.0, &ROTATE);
        }
        let ran = run_shown(&cluster.0, &ROTATE, &[]);
        ran.says(0, &["STILL WORK"]);
        if !with_kills {
            ran.is_shown_in("rotation.md", "kopsrun certs rotate -i inventory.yml --yes");
        }
    });
}

fn commit_keys(cluster: &KubeCluster, with_kills: bool) {
    let (lab, planes, nodes) = (
        &cluster.0,
        cluster.control_planes().len(),
        cluster.0.names().len(),
    );
    run_as_thief(cluster, "open_watch");
    assert_eq!(
        count_open_ports(cluster),
        format!("{} {planes} {planes} {planes} active", planes + nodes + 2)
    );
    run_with_writer(cluster, || {
        if with_kills {
            kill_in_each_step(lab, &COMMIT);
        }
        let ran = run_shown(lab, &COMMIT, &[]);
        assert_proven(&ran, "old");
        if !with_kills {
            ran.is_shown_in(
                "rotation.md",
                "kopsrun certs rotate -i inventory.yml --commit --yes",
            );
        }
    });
    assert_old_keys_are_dead(cluster);
    assert_reader_never_failed(cluster);
    assert_go_and_rustls_connect(cluster);
}

fn assert_old_keys_are_dead(cluster: &KubeCluster) {
    assert_eq!(count_open_ports(cluster), "0 0 0 0 inactive");
    let line = run_as_thief(cluster, "cat ca-line");
    cluster.until("no ConfigMap has the old CA", || {
        !cluster
            .kubectl(&["get", "configmaps", "-A", "-o", "json"])
            .contains(&line)
    });
    for host in cluster.0.names() {
        let embedded =
            "sed -n 's/ *certificate-authority-data: //p' /etc/kubernetes/*.conf | base64 -d";
        assert_eq!(
            cluster.0.sh(
                host,
                &format!("{embedded} | grep -rlF '{line}' - /etc/kubernetes || :")
            ),
            "",
            "{host}"
        );
    }
}

fn replace_machine(lab: &TestLab, host: &str) {
    run_shown(lab, &["replace-node", host, "--in-place", "--yes"], &[]).says(0, &[]);
}

/// For five nodes of kubespray.
pub fn all_keys_are_rotated(cluster: &KubeCluster) {
    let lab = &cluster.0;
    cluster.apply(TOKEN_SECRET);
    lab.sh("node1", "kubeadm token create abcdef.0123456789abcdef --ttl 0; cd /etc/kubernetes; install -o ops -m 600 admin.conf ops.conf");
    start_reader(cluster);
    rotate_keys(cluster, false);
    run_shown(lab, &COMMIT, &["--plan"]).says(
        0,
        &[
            "the Secret default/ci has a token",
            "bootstrap-token-abcdef",
            "node1: /etc/kubernetes/ops.conf has a certificate",
        ],
    );
    lab.sh("node1", "rm /etc/kubernetes/ops.conf");
    replace_machine(lab, "node5");
    commit_keys(cluster, false);
    assert_eq!(lab.sh("node1", "kubeadm token list"), "");
}

#[test]
#[ignore = "make test-long"]
fn cluster_of_kubeadm_is_rotated_twice_with_a_kill_in_each_step() {
    let cluster = KubeCluster::of_kubeadm("rotate-twice", NEW, &NODES[..4]);
    start_reader(&cluster);
    rotate_keys(&cluster, true);
    commit_keys(&cluster, true);
    rotate_keys(&cluster, false);
    replace_machine(&cluster.0, "node3");
    commit_keys(&cluster, false);
    assert_healthy(&cluster, "two rotations");
}

#[test]
#[ignore = "make test-long"]
fn earlier_set_and_an_upgrade_bring_no_old_key_back() {
    let cluster = KubeCluster::of_kubeadm("rotate-later", OLD, &NODES[..1]);
    let lab = &cluster.0;
    start_reader(&cluster);
    let set = &crate::disasters::proven_set(lab);
    rotate_keys(&cluster, false);
    declare(lab, &json!({ "provisioner": "kubeadm" }));
    let upgrade = [
        "upgrade",
        "--to",
        NEW,
        "--yes",
        "--soak=0",
        "--limit=node1",
        "--skip-check=trial-start",
        "--pod-selector=app=none",
    ];
    run_shown(lab, &upgrade, &[]).says(5, &["is under way"]);
    let renewed = run_shown(lab, &["certs", "renew", "--yes"], &[]);
    renewed.says(0, &[]);
    // The controllers have mounted their kubeconfigs, but one restart is enough for them.
    assert!(!renewed.text().contains("have mounted"), "{renewed}");
    commit_keys(&cluster, false);
    lab.sh(
        "node1",
        "pkill -STOP -x etcd; shred -n 1 /var/lib/etcd/member/snap/db; pkill -KILL -x etcd",
    );
    run_shown(lab, &["restore", "etcd", set, "--yes"], &[]).says(0, &[]);
    assert_old_keys_are_dead(&cluster);
    lab.run(&["kubernetes-packages", "node1"]);
    run_shown(lab, &upgrade, &[]).says(0, &["cross-certificate"]);
    wait_for_reader(&cluster);
    assert_healthy(&cluster, "the upgrade");
}

#[test]
#[ignore = "make test-long"]
fn pods_restart_and_the_rotation_goes_back() {
    let cluster = KubeCluster::on("rotate-back", NEW, &ONE_PLANE);
    cluster.serve_web();
    let list_pods = || cluster.kubectl(&["get", "pods", "-o", "name"]);
    let before = list_pods();
    run_shown(&cluster.0, &ROTATE, &["--restart-pods"]).says(0, &[]);
    assert!(list_pods().lines().all(|pod| !before.contains(pod)));
    assert_proven(&run_shown(&cluster.0, &BACK, &[]), "new");
    assert_healthy(&cluster, "the way back");
}

/// The CAs keep their keys, so that only their date is wrong.
const EXPIRE_CAS: &str = r#"cd "$(mktemp -d)"; : >index; echo 01 >serial
printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\nserial=serial\nnew_certs_dir=.\ndefault_md=sha256\npolicy=p\ncopy_extensions=copyall\n[p]\ncommonName=supplied\n' >conf
for ca in /etc/kubernetes/pki/ca /etc/kubernetes/pki/etcd/ca; do
  openssl x509 -x509toreq -copy_extensions copyall -in $ca.crt -signkey $ca.key -out request
  openssl ca -batch -notext -preserveDN -config conf -selfsign -keyfile $ca.key -startdate 20150101000000Z -enddate 20250101000000Z -in request -out $ca.crt
done >/dev/null
base64 -w0 /etc/kubernetes/pki/ca.crt"#;

#[test]
#[ignore = "make test-long"]
fn recover_leads_out_of_expired_cas() {
    let cluster = KubeCluster::of_kubeadm("rotate-expired", NEW, &NODES[..4]);
    let lab = &cluster.0;
    let [expired, ..] = PLANES.map(|host| lab.sh(host, EXPIRE_CAS));
    for host in lab.names() {
        let replace = format!(
            "cd /etc/kubernetes; echo {expired} | base64 -d >pki/ca.crt; sed -i 's|authority-data: .*|authority-data: {expired}|' *.conf"
        );
        lab.sh(host, &format!("{replace}; pkill -9 'etcd|kube' || :"));
    }
    run_shown(lab, &["recover", "--yes"], &[])
        .says(5, &["expired on 2025-01-01", "kopsrun certs renew --ca"]);
    run_shown(lab, &["certs", "renew", "--ca", "--yes"], &[])
        .says(0, &["all hosts have the renewed CAs"]);
    assert_healthy(&cluster, "the renewal");
}
