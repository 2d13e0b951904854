//! Each invariant is broken once by hand and has to be reported.

use super::{ClusterCheck, STORED_LEARNER};
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NODES, ObjectWriter, PLANES};

#[track_caller]
fn reports(findings: &[String], expected: &[&str]) {
    for words in expected {
        assert!(
            findings.iter().any(|one| one.contains(words)),
            "no '{words}' in {findings:#?}"
        );
    }
}

/// Nothing is mended: each part leaves what the later ones need.
#[test]
#[ignore = "make test-long"]
fn every_fault_of_kubernetes_is_reported() {
    let cluster = KubeCluster::new("check");
    let mut check = ClusterCheck::new(&cluster, &PLANES, &NODES);
    let writer = ObjectWriter::start(&cluster);
    check.assert_healthy("its making");
    cluster.kubectl(&["delete", "configmap", "write-1"]);
    assert_eq!(writer.result(&cluster).1, ["write-1"]);
    check.pod_seconds = 10;
    run_case!(faults_of_workers(&cluster, &check));
    run_case!(faults_of_objects(&cluster, &check));
    run_case!(faults_of_a_control_plane(&cluster.0, &check));
}

fn faults_of_workers(cluster: &KubeCluster, check: &ClusterCheck<'_>) {
    let lab = &cluster.0;
    // One says that it is well and starts nothing; the pods of the other reach nobody.
    lab.sh("node5", "systemctl stop containerd");
    lab.sh("node6", "iptables -I FORWARD -j DROP");
    reports(&check.host("node5"), &["containerd doesn't run"]);
    reports(
        &check.pods(),
        &[
            "node5 starts no new pod",
            "node6 starts no new pod",
            "new pods don't end",
        ],
    );
    lab.sh("node4", "sed -i '/10.99.0.1[12]:/d' /etc/nginx/nginx.conf; pkill -HUP -o nginx; systemctl restart kubelet");
    reports(&check.host("node4"), &["its balancer lacks 10.99.0.11"]);
    assert_eq!(check.workers_cut_off_without("node3"), ["node4"]);
}

fn faults_of_objects(cluster: &KubeCluster, check: &ClusterCheck<'_>) {
    let request = "openssl req -new -newkey ed25519 -nodes -keyout /dev/null -subj /CN=x 2>/dev/null | base64 -w0";
    cluster.apply(&format!(
        "apiVersion: certificates.k8s.io/v1\nkind: CertificateSigningRequest\nmetadata: {{name: open}}\n\
         spec: {{signerName: example.com/none, usages: [client auth], request: {}}}\n---\napiVersion: v1\nkind: Node\nmetadata: {{name: ghost}}\n",
        cluster.0.sh("node1", request)
    ));
    for line in [
        "cordon node4",
        "annotate node node5 kopsrun.io/cordoned=x",
        "taint node node6 node.kubernetes.io/out-of-service:NoSchedule",
        "label node node6 node-role.kubernetes.io/control-plane=",
        "create serviceaccount kopsrun-visitor-1",
        "create secret generic bootstrap-token-1 --from-literal=description=kopsrun",
        r#"patch configmap -n kube-public cluster-info -p {"data":{"x":"10.99.0.99"}}"#,
        r#"patch configmap -n kube-system kubeadm-config -p {"data":{"x":"10.99.0.99"}}"#,
    ] {
        cluster.kubectl(&line.split(' ').collect::<Vec<_>>());
    }
    reports(
        &check.objects(),
        &[
            "the nodes are",
            "ghost isn't ready",
            "node4 is cordoned",
            "node5 still has a mark",
            "node6 still has a mark",
            "node6 has the role of a control plane",
            "the account kopsrun-visitor-1",
            "the token bootstrap-token-1",
            "the certificate request open waits",
            "cluster-info names 10.99.0.99",
            "kubeadm-config names 10.99.0.99",
        ],
    );
    reports(&check.doctor(), &["cordoned by kubectl"]);
}

fn faults_of_a_control_plane(lab: &TestLab, check: &ClusterCheck<'_>) {
    lab.sh("node3", "set -e; systemctl disable -q kube-scheduler; systemctl stop kube-controller-manager
         touch /run/kopsrun-join.yaml /var/lib/etcd/snapshot.db
         mkdir kopsrun; for name in etcd agent-1; do cp /bin/sleep kopsrun/$name; systemd-run -q -p Type=exec $PWD/kopsrun/$name 300; done
         cd /etc/kubernetes; sed -i s/10.99.0.13:/10.99.0.14:/ admin.conf; cp ssl/front-proxy-client.crt ssl/apiserver.crt
         cd /etc/ssl/etcd/ssl; openssl req -new -key member-node3-key.pem -subj /CN=ended |
         openssl x509 -req -CA ca.pem -CAkey ca-key.pem -days -1 -out ended; mv ended member-node3.pem");
    reports(
        &check.host("node3"),
        &[
            "kube-scheduler wouldn't start with the machine",
            "kube-controller-manager doesn't run",
            "kopsrun-join.yaml is left behind",
            "snapshot.db is left behind",
            "more than one etcd runs",
            "an agent still runs",
            "no API server answers at",
            "where no control plane is",
            "port 6443 doesn't show",
            "apiserver.crt isn't good",
            "member-node3.pem isn't good",
        ],
    );
    lab.sh("node2", "systemctl stop kube-apiserver");
    reports(&check.host("node2"), &["its API server isn't ready"]);
}

#[test]
#[ignore = "make test-full"]
fn every_fault_of_etcd_is_reported() {
    let lab = TestLab::with_etcd("checketcd", "35");
    let check = ClusterCheck::of_etcd(&lab, &PLANES);
    check.assert_healthy("its making");
    lab.etcdctl(
        "node1",
        &[
            "member",
            "add",
            "ghost",
            "--learner",
            "--peer-urls=https://10.99.0.99:2380",
        ],
    );
    lab.etcdctl("node3", &["put", "/kopsrun/lock", "original"]);
    lab.sh(
        "node3",
        "systemctl stop etcd; LC_ALL=C sed -i s/original/tampered/g /var/lib/etcd/member/snap/db
         sed -i s/=2147483648/=1/ /etc/etcd.env; systemctl start etcd",
    );
    lab.attempt(&["etcdctl", "node3", "put", "over", "the quota"]);
    reports(
        &check.etcd(),
        &[
            "the members of etcd are at",
            "is a learner",
            STORED_LEARNER,
            "the lock is left behind",
            "have other data",
            "has an alarm",
        ],
    );
}
