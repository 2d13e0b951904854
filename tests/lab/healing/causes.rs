//! The cause decides what is done, and what isn't done is told.

use super::HealDaemon;
use super::messages::{MessageInbox, NOTIFY};
use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{KubeCluster, ONE_PLANE};

const SETTINGS: &str = "
mode: act
every: 1s
brake: {sick: 3, at_once: 3, per_hour: 50}
rules:
- name: workers
  hosts: kube_node:!kube_control_plane
  grace: 0s
  healthy_for: 1s
  checks: [{kind: condition, for: 1s}, {kind: pods, stuck: 5s}]
  steps: [{restart-service: kubelet, wait: 90s}, {reboot: {}}]
  attempts: {max: 1}
";

/// A DaemonSet without pods that holds kured's lock.
const TENANT: &str = r#"
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: kured
  annotations: {weave.works/kured-node-lock: '{"nodeID":"node6","created":"2026-01-01T00:00:00Z","TTL":0}'}
spec:
  selector: {matchLabels: {app: kured}}
  template:
    metadata: {labels: {app: kured}}
    spec: {nodeSelector: {none: here}, containers: [{name: kured, image: lab/idle:1}]}
"#;

#[test]
#[ignore = "make test-long"]
fn each_cause_gets_its_own_remedy_or_a_message() {
    let cluster = KubeCluster::with_one_plane("causes");
    let lab = &cluster.0;
    let status_says = |words: &str| {
        cluster.until(words, || {
            lab.kopsrun(&["heal", "status"]).text().contains(words)
        });
    };
    let started =
        |host: &str, unit: &str| lab.sh(host, &format!("systemctl show -p InvocationID {unit}"));
    let untouched = || {
        [
            started("node4", "kubelet"),
            started("node5", "ssh"),
            started("node6", "ssh"),
        ]
    };
    let before = untouched();
    let inbox = MessageInbox::start(&cluster);
    let daemon = HealDaemon::start(&cluster, "causes", &format!("{SETTINGS}{NOTIFY}"));
    daemon.until_said("this daemon is now the leader");
    lab.succeed(&["heal", "now", "node4"]);
    cluster.until("the request for a well node is dropped", || {
        !cluster
            .kubectl(&["get", "configmaps", "-n", "kube-system", "-o", "yaml"])
            .contains("wishes")
    });

    // A tenant can't stop healing.
    cluster.apply(TENANT);

    // The check fails on all three, for three reasons. The balancer on node4 still takes connections.
    lab.run(&["part", "node4", "node1"]);
    lab.sh(
        "node5",
        "systemctl stop containerd kubelet; systemctl disable -q containerd",
    );
    lab.sh("node6", "systemctl disable -q --now kubelet");
    status_says("node4: the node cannot reach the API server");
    cluster.until("both kubelets run", || {
        ["node5", "node6"].iter().all(|host| {
            lab.sh(host, "systemctl is-active containerd kubelet; true") == "active\nactive"
        })
    });
    for host in ["node5", "node6"] {
        let enabled = lab.sh(host, "systemctl is-enabled containerd kubelet; true");
        assert_eq!(enabled, "enabled\nenabled", "{host}");
    }
    assert_eq!(untouched(), before);
    // Its kubelet takes a while to notice that the way is open again.
    lab.succeed(&["heal", "pause", "node4", "--message", "the network is back"]);
    lab.run(&["unpart"]);
    status_says("incidents     none");
    inbox.wait_for("node4: the node is running but cannot reach the API server");
    inbox.wait_for("node5: the node is healthy again");

    // A tenant's pods wait for a Secret that doesn't exist. The node is fine.
    let waiting = r#"--overrides={"spec":{"nodeName":"node6","volumes":[{"name":"s","secret":{"secretName":"none"}}],"containers":[{"name":"a","image":"lab/idle:1","volumeMounts":[{"name":"s","mountPath":"/s"}]}]}}"#;
    for pod in ["c", "d"] {
        cluster.kubectl(&["run", pod, "--image=lab/idle:1", waiting]);
    }
    cluster.until("a test pod has got its sandbox", || {
        cluster
            .kubectl(&["get", "events", "-n", "kube-system"])
            .contains("kopsrun/none")
    });
    let status = lab.succeed(&["heal", "status"]).text();
    assert!(!status.contains("a check fails"), "{status}");
    cluster.kubectl(&["delete", "pod", "c", "d", "--force"]);

    // Ready, and no pod gets a network. Its one attempt is used up.
    lab.sh("node6", "mv /opt/cni/bin/host-local /root");
    for pod in ["a", "b"] {
        cluster.kubectl(&[
            "run",
            pod,
            "--image=lab/idle:1",
            r#"--overrides={"spec":{"nodeName":"node6"}}"#,
        ]);
    }
    status_says("node6: the node is Ready, but a check fails; blocked by G9");
    inbox.wait_for("node6: the node is Ready, but a check fails; blocked by G9");
    daemon.kill();
    lab.sh("node6", "mv /root/host-local /opt/cni/bin");
    cluster.kubectl(&["delete", "pod", "a", "b", "--force"]);
    ClusterCheck::new(&cluster, cluster.control_planes(), &ONE_PLANE).assert_healthy("healing");
}
