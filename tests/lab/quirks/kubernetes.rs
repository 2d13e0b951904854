//! Quirks that need an API server and kubelets.

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::disasters::newest_set;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, OLD, PLANES};
use crate::nodes::{arrange, falls_silent};

/// As "Kubernetes the hard way" has it.
const MOVE_KUBECONFIG: &str = "set -e; mv /etc/kubernetes/kubelet.conf /var/lib/kubelet/kubeconfig
sed -i s,kubeconfig=/etc/kubernetes/kubelet.conf,kubeconfig=/var/lib/kubelet/kubeconfig, /etc/systemd/system/kubelet.service
systemctl daemon-reload; systemctl restart kubelet";

fn rename_unit(lab: &TestLab, host: &str, old: &str, new: &str) {
    lab.sh(host, &format!(
        "set -e; cd /etc/systemd/system; systemctl kill -s KILL {old}; systemctl disable -q --now {old}; systemctl reset-failed
         mv {old}.service {new}.service; systemctl daemon-reload; systemctl enable -q --now {new}"
    ));
}

#[test]
#[ignore = "make test-long"]
fn untidy_nodes_work_or_are_refused_by_name() {
    let mut cluster = KubeCluster::with_one_plane("q-nodes");
    cluster.0.more(&["node7"]);
    let lab = &cluster.0;
    lab.run(&["quirk", "no-forwarding", "node1", "node7"]);
    lab.run(&["quirk", "secure-path", "node1", "node4", "node7"]);
    lab.run(&["quirk", "capitals", "node7"]);
    let new = "Node7.Corp.example.test";
    arrange(lab, &["node1"], &["node4", "node5", "node6", new], &[]);
    lab.succeed(&["add-node", new, "--yes"]);
    let node = cluster.kubectl(&["get", "node", &new.to_lowercase()]);
    assert!(node.contains(" Ready "), "{node}");
    lab.succeed(&["remove-node", new, "--yes"]);

    lab.sh("node6", MOVE_KUBECONFIG);
    rename_unit(lab, "node6", "kubelet", "agent");
    let remove = ["remove-node", "node6", "--yes"];
    lab.kopsrun(&remove).says(5, &["agent.service"]);
    assert!(!cluster.cordoned("node6"));
    rename_unit(lab, "node6", "agent", "kubelet");
    lab.succeed(&remove);
    lab.sh("node6", "[ ! -e /var/lib/kubelet/kubeconfig ]");
    arrange(lab, &["node1"], &["node4", "node5"], &[]);

    rename_unit(lab, "node1", "kube-apiserver", "api");
    cluster.kubectl(&["get", "--raw", "/readyz"]);
    lab.kopsrun(&["doctor"])
        .says(2, &["started by api.service", "restore etcd"]);
    let taken = lab.succeed(&["backup", "create"]).text();
    assert!(!taken.contains("INCOMPLETE"), "{taken}");
    lab.succeed(&["backup", "drill"])
        .says(0, &["VERIFIED", "API server"]);
    lab.sh("node1", "systemctl stop etcd");
    let restore = ["restore", "etcd", &newest_set(lab), "--yes"];
    lab.kopsrun(&restore).says(5, &["api.service"]);
    rename_unit(lab, "node1", "api", "kube-apiserver");
    lab.succeed(&restore);
    ClusterCheck::new(&cluster, &["node1"], &["node1", "node4", "node5"])
        .assert_healthy("a restore");
}

const MOVE_SCHEDULER_KUBECONFIG: &str = "set -e; cd /etc/kubernetes; mv scheduler.conf /srv/scheduler
sed 's, path: /etc/kubernetes/scheduler.conf, path: /srv/scheduler,' manifests/kube-scheduler.yaml >new; mv new manifests/kube-scheduler.yaml";

#[test]
#[ignore = "make test-long"]
fn static_pods_with_files_elsewhere_are_renewed_and_copied() {
    let nodes = ["node1", "node2", "node3", "node4"];
    let cluster = KubeCluster::of_kubeadm("q-pods", OLD, &nodes);
    let lab = &cluster.0;
    for host in PLANES {
        lab.sh(host, MOVE_SCHEDULER_KUBECONFIG);
    }
    lab.sh(
        "node3",
        r#"sed -i '1a state = "/run/runtime"' /etc/containerd/config.toml"#,
    );
    lab.run(&["kill", "node3"]);
    lab.run(&["on", "node3"]);
    let check = ClusterCheck::new(&cluster, &PLANES, &nodes).with_known_fault(STORED_LEARNER);
    check.assert_healthy("the quirks");
    let read = || {
        ["md5sum /srv/scheduler", "pgrep -x kube-scheduler"].map(|script| lab.sh("node3", script))
    };
    let before = read();
    lab.succeed(&["certs", "list", "--all"])
        .says(0, &["/srv/scheduler"]);
    lab.succeed(&["certs", "renew", "--limit", "node3", "--yes"]);
    let after = read();
    assert!(
        before[0] != after[0] && before[1] != after[1],
        "{before:?} {after:?}"
    );

    lab.run(&["replace", "node3"]);
    falls_silent(&cluster, "node3");
    lab.succeed(&[
        "replace-node",
        "node3",
        "--yes",
        "--accept-new-host-key=node3",
    ]);
    lab.sh("node3", "pgrep -x kube-scheduler");
    check.assert_healthy("a replacement");
}
