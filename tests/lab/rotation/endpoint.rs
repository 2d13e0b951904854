//! `apply` moves the API endpoint.

use super::run_shown;
use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD, ObjectWriter, PLANES};
use crate::nodes::arrange;
use crate::settings::{APPLY, MATCHES, assert_no_write_failed, declare};
use serde_json::json;
use std::process::Child;

/// A stand-in for a company's load balancer: it passes TCP from a port of the lab's own address to one API server.
struct TcpForwarder(Child);

impl TcpForwarder {
    fn start(lab: &TestLab, port: u16, backend: &str) -> Self {
        let words = [
            format!("TCP-LISTEN:{port},fork,reuseaddr"),
            format!("TCP:{backend}:6443"),
        ];
        Self(
            lab.inside("socat")
                .args(words)
                .stderr(std::process::Stdio::null())
                .spawn()
                .expect("socat"),
        )
    }
}

impl Drop for TcpForwarder {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[test]
#[ignore = "make test-long"]
fn endpoint_moves_from_a_node_over_two_balancers_to_local_ones() {
    let cluster = KubeCluster::of_lab(TestLab::with(
        "endpoint",
        &format!("packages-{NEW}"),
        &NODES[..5],
    ));
    let (lab, writer) = (&cluster.0, ObjectWriter::start(&cluster));
    let read_server = || {
        lab.sh(
            "node4",
            "sed -n 's/ *server: //p' /etc/kubernetes/kubelet.conf",
        )
    };
    for host in lab.names() {
        lab.sh(host, "echo 10.99.0.1 api.example.test >>/etc/hosts");
    }
    cluster.kubectl(&[
        "create",
        "configmap",
        "cilium",
        "--from-literal=host=10.99.0.11",
    ]);
    declare(
        lab,
        &json!({ "apiserver_loadbalancer_domain_name": "api.example.test" }),
    );
    run_shown(lab, &APPLY, &[]).says(5, &["reaches no API server at api.example.test:6443"]);
    let balancers = [6443, 8443].map(|port| TcpForwarder::start(lab, port, "10.99.0.12"));
    run_shown(lab, &["apply", "--plan"], &[]).says(
        2,
        &[
            "the API endpoint is 10.99.0.11:6443",
            "the ConfigMap default/cilium",
        ],
    );
    assert!(lab.kill_at(&APPLY, ("step_started", "endpoint-workers", 800)));
    run_shown(lab, &APPLY, &[]).says(0, &[MATCHES, "is connected to 10.99.0.11:6443"]);
    assert_eq!(read_server(), "https://api.example.test:6443");

    // This one is never finished.
    declare(
        lab,
        &json!({ "loadbalancer_apiserver": { "address": "10.99.0.1", "port": 8443 } }),
    );
    assert!(lab.kill_at(&APPLY, ("step_succeeded", "endpoint-workers", 0)));
    assert_eq!(read_server(), "https://10.99.0.1:8443");
    declare(
        lab,
        &json!({ "loadbalancer_apiserver_localhost": true, "nginx_image_tag": "1" }),
    );
    run_shown(lab, &APPLY, &[]).says(0, &[MATCHES]);
    assert_eq!(read_server(), "https://127.0.0.1:6443");
    assert_no_write_failed(writer, &cluster);

    drop(balancers);
    for verb in ["kill", "on"] {
        lab.run(&[&[verb], &NODES[..5]].concat());
    }
    // Beside other clusters, a cold start takes longer than the check waits.
    for host in PLANES {
        lab.sh(host, "curl -fsk -m 5 --retry 200 --retry-delay 2 --retry-all-errors https://127.0.0.1:6443/readyz");
    }
    ClusterCheck::new(&cluster, &PLANES, &NODES[..5])
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("the reboots");
}

#[test]
#[ignore = "make test-long"]
fn single_node_without_an_endpoint_becomes_three() {
    let mut cluster = KubeCluster::of_kubeadm("endpoint-grows", OLD, &PLANES[..1]);
    let map = cluster.kubectl(&[
        "get",
        "configmap",
        "-n",
        "kube-system",
        "kubeadm-config",
        "-o",
        "yaml",
    ]);
    cluster.apply(&String::from_iter(
        map.split_inclusive('\n')
            .filter(|line| !line.contains("controlPlaneEndpoint")),
    ));
    cluster.0.more(&PLANES[1..]);
    let lab = &cluster.0;
    lab.run(&["containers", "node2", "node3"]);
    arrange(lab, &PLANES, &[], &[]);
    let _balancer = TcpForwarder::start(lab, 6443, "10.99.0.11");
    lab.write(
        "group_vars/kube_control_plane.yml",
        "apiserver_loadbalancer_domain_name: 10.99.0.1\n",
    );
    run_shown(lab, &APPLY, &[]).says(0, &["there is no API endpoint", MATCHES]);
    lab.sh("node3", "openssl x509 -noout -checkip 10.99.0.1 -in /etc/kubernetes/pki/apiserver.crt | grep 'does match'");
    ClusterCheck::of(lab, &PLANES, &PLANES)
        .with_known_fault(STORED_LEARNER)
        // The check knows no external load balancer.
        .with_known_fault("names 10.99.0.1, where")
        .assert_healthy("its growth");
}
