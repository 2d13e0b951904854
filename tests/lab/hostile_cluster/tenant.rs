//! Somebody who has only a namespace holds up nothing, and gets nothing.

use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{KubeCluster, NEW};
use crate::settings::{APPLY, declare};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

pub fn tenant_holds_up_nothing(cluster: &KubeCluster) {
    cluster.kubectl(&["create", "namespace", "shop"]);

    run_case!(a_service_with_the_dashboards_name_gets_no_token(cluster));
    start_critical_daemon_that_fails(cluster);
    run_case!(a_trial_start_has_no_port(cluster));

    cluster.kubectl(&["delete", "namespace", "shop"]);
}

fn a_service_with_the_dashboards_name_gets_no_token(cluster: &KubeCluster) {
    cluster.kubectl(&[
        "-n",
        "shop",
        "create",
        "service",
        "clusterip",
        "kubernetes-dashboard-kong-proxy",
        "--tcp=443",
    ]);

    let refused = cluster.0.kopsrun(&["access", "dashboard"]);

    assert!(refused.text().contains("isn't installed"), "{refused}");
}

/// Each later operation waits for the nodes that it has changed.
fn start_critical_daemon_that_fails(cluster: &KubeCluster) {
    let spec = json!({
        "priorityClassName": "system-node-critical",
        "tolerations": [{ "operator": "Exists" }],
        "containers": [{ "name": "never", "image": "lab/missing:1", "imagePullPolicy": "Never" }],
    });
    let labels = json!({ "app": "never" });
    let daemon = json!({
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": { "name": "never", "namespace": "shop" },
        "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": spec } },
    });
    cluster.apply(&daemon.to_string());
}

/// Proves docs/security.md: "A tenant cannot reach the API server of a trial start, also with a login on its node".
fn a_trial_start_has_no_port(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let flags = json!({ "apiServer": { "extraArgs": [{ "name": "event-ttl", "value": "2h" }] } });
    declare(lab, &json!({ "kubeadm_cluster_configuration": flags }));
    lab.write(
        "host_vars/node1.yml",
        "kubelet_configuration: {maxPods: 100}",
    );

    let mut apply = lab.start(&[&APPLY[..], &["--ready-timeout=90s"]].concat());
    let mut listeners = BTreeSet::new();
    while apply.try_wait().expect("a child").is_none() {
        let listing = lab.sh(
            "node1",
            "ss -Hlptx | awk '/systemd-socket-/ { print $1, $5 }'",
        );
        listeners.extend(listing.lines().map(str::to_owned));
        std::thread::sleep(Duration::from_secs(1));
    }

    let output = apply.wait_with_output().expect("it has ended");
    assert!(output.status.success(), "{output:?}");
    let is_private = |line: &String| line.starts_with("u_str /var/lib/kopsrun-etcd.");
    assert!(
        !listeners.is_empty() && listeners.iter().all(is_private),
        "{listeners:?}"
    );
}

#[test]
#[ignore = "it waits for time limits: make test-long"]
fn an_immutable_copy_of_the_ca_keeps_no_key_alive() {
    let cluster = KubeCluster::of_kubeadm("tenant", NEW, &["node1"]);
    cluster.kubectl(&["create", "namespace", "shop"]);
    start_critical_daemon_that_fails(&cluster);
    cluster.kubectl(&["-n=shop", "wait", "--for=create", "cm/kube-root-ca.crt"]);
    cluster.kubectl(&[
        "-n",
        "shop",
        "patch",
        "configmap",
        "kube-root-ca.crt",
        "-p",
        r#"{"immutable":true}"#,
    ]);

    let rotate = ["certs", "rotate", "--yes"];
    let warning = "has not updated kube-root-ca.crt in shop";
    cluster
        .0
        .kopsrun(&[&rotate[..], &["--skip-check=backup", "--only=kubernetes"]].concat())
        .says(0, &[warning]);
    cluster
        .0
        .kopsrun(&[&rotate[..], &["--commit"]].concat())
        .says(0, &[warning, "the old keys are rejected"]);
    cluster.reload_credentials();
    cluster.kubectl(&["delete", "namespace", "shop"]);
    ClusterCheck::new(&cluster, &["node1"], &["node1"]).assert_healthy("a tenant's tries");
}
