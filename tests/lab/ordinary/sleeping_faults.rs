//! Faults that act only at a node's next start, or at a workload's next pod.

use super::run;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, OLD};

const QUICKLY: &str = "--yes --soak=0 --skip-check=backup";
const REBOOT: &str = "patch --limit node5 --reboot always";

fn make_workload(name: &str, container: &str) -> String {
    format!(
        "
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{{name: app, {container}}}]
"
    )
}

fn pods_that_cant_move_stay(cluster: &KubeCluster) {
    let drain = "node drain node4 --yes";
    cluster.kubectl(&["cordon", "node1", "node5"]);
    let local = "image: local/only:1, imagePullPolicy: Never";
    let tag = "ctr -n k8s.io images tag docker.io/lab/routes:1 docker.io/local/only:1";
    cluster.0.sh("node4", tag);
    cluster.apply(&make_workload(
        "local",
        &format!("{local}, command: [busybox, sleep, '9999']"),
    ));
    cluster.apply(&make_workload(
        "crash",
        &format!("{local}, command: [busybox, 'false']"),
    ));
    cluster.kubectl(&[
        "create",
        "pdb",
        "crash",
        "--selector=app=crash",
        "--min-available=1",
    ]);
    let restarts = "-o=jsonpath={.items[0].status.containerStatuses[0].restartCount}";
    cluster.until("the pod crashes again and again", || {
        cluster
            .kubectl(&["get", "pods", "-l=app=crash", restarts])
            .parse()
            .is_ok_and(|count: u32| count > 1)
    });
    cluster.kubectl(&["uncordon", "node1", "node5"]);

    let causes = ["AlwaysAllow", "the other nodes lack it: local/only:1"];
    run(cluster, drain).says(5, &causes);

    assert!(!cluster.cordoned("node4"));
    cluster.kubectl(&["delete", "deployments,pdb", "--all"]);
}

fn a_node_that_would_not_start_is_refused(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let flags = "/etc/default/kubelet";
    lab.sh(
        "node5",
        &format!("echo KUBELET_EXTRA_ARGS=--container-runtime=remote >{flags}"),
    );
    for command in [REBOOT, &format!("upgrade --to {NEW}")] {
        run(cluster, &format!("{command} {QUICKLY}")).says(5, &["--container-runtime", flags]);
    }
    lab.sh("node5", &format!("rm {flags}"));

    let settings = "/etc/containerd/config.toml";
    lab.sh(
        "node5",
        &format!(r#"sed -i.good '1i disabled_plugins = ["cri"]' {settings}"#),
    );
    run(cluster, &format!("{REBOOT} {QUICKLY}")).says(5, &["disabled_plugins"]);
    lab.sh("node5", &format!("mv {settings}.good {settings}"));

    lab.sh("node5", "rm /var/lib/kubelet/pki/kubelet-client-*");
    let lost = "kubelet-client-current.pem has no certificate";
    run(cluster, &format!("upgrade --to {NEW} {QUICKLY}")).says(5, &[lost]);
    run(cluster, &format!("{REBOOT} {QUICKLY}")).says(5, &[lost, "replace-node node5 --in-place"]);
    run(cluster, "replace-node node5 --in-place --yes").says(0, &[]);

    // No table knows this flag.
    lab.sh(
        "node5",
        &format!("echo KUBELET_EXTRA_ARGS=--mistyped >{flags}"),
    );
    run(cluster, &format!("{REBOOT} {QUICKLY} --ready-timeout=20s"))
        .says(3, &["node5 is up", "unknown flag: --mistyped"]);
}

#[test]
#[ignore = "make test-long"]
fn each_is_named() {
    let lab = TestLab::with(
        "sleeping",
        &format!("packages-{OLD}"),
        &["node1", "node4", "node5"],
    );
    let cluster = KubeCluster::of_lab(lab);
    pods_that_cant_move_stay(&cluster);
    a_node_that_would_not_start_is_refused(&cluster);
}
