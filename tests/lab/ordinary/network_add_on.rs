//! A network that needs files from its installer and keeps its addresses in the API, as Calico does.
//! whereabouts is real. The DaemonSet that configures it and sets routes is a stand-in.

use super::run;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, OLD, ONE_PLANE};

/// The DaemonSet names the first file. Only the plugin's program knows the second, and fails without it.
const INSTALLERS_FILES: &str = r#"cd /etc/cni/net.d; rm -f ./*; mkdir whereabouts.d
echo '{"cniVersion": "0.3.1", "name": "pods", "plugins": [{"type": "ptp", "ipam": {"type": "whereabouts", "range": "10.250.0.0/24",
  "range_start": "10.250.0.2", "gateway": "10.250.0.1", "enable_overlapping_ranges": false, "routes": [{"dst": "0.0.0.0/0"}]}}]}' >pods.seed
echo '{"kubernetes": {"kubeconfig": "/etc/cni/net.d/whereabouts.d/kubeconfig"}}' >whereabouts.d/whereabouts.conf
hostname -I >leases; cat /etc/machine-id >>leases"#;

fn install_network(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let plugin = lab.run(&["fetch-whereabouts"]);
    cluster.kubectl(&[
        "delete",
        "-n=kube-system",
        "daemonset/routes",
        "--cascade=foreground",
    ]);
    for host in ONE_PLANE {
        let place = lab.disk(host).join("opt/cni/bin/whereabouts");
        std::fs::copy(plugin.trim(), place).expect("the plugin");
        lab.sh(host, INSTALLERS_FILES);
    }

    cluster.apply(include_str!("network_add_on.yml"));
    cluster.kubectl(&[
        "rollout",
        "status",
        "-n=kube-system",
        "daemonset/pod-network",
    ]);
    cluster.kubectl(&["delete", "pods", "-n=kube-system", "-l=k8s-app=kube-dns"]);
    cluster.kubectl(&["rollout", "status", "-n=kube-system", "deployment/coredns"]);
}

#[test]
#[ignore = "make test-long"]
fn a_new_node_gets_the_installers_files_and_none_of_the_add_on() {
    let layout = format!("packages-{OLD}");
    let mut cluster = KubeCluster::of_lab(TestLab::with("add-on", &layout, &ONE_PLANE));
    install_network(&cluster);
    cluster.0.start_newer_machine("node4");
    cluster.0.run(&["empty", "node4"]);

    run(
        &cluster,
        "replace-node node4 --yes --accept-new-host-key=node4",
    )
    .says(0, &[]);

    let files = cluster.0.sh("node4", "cd /etc/cni/net.d; echo * */*");
    assert_eq!(
        files,
        "05-pods.conflist pods.seed started-on-node4 whereabouts.d whereabouts.d/kubeconfig whereabouts.d/whereabouts.conf"
    );
    let pin = r#"--overrides={"spec": {"nodeName": "node4"}}"#;
    cluster.kubectl(&["run", "new", "--image=docker.io/lab/idle:1", pin]);
    cluster.kubectl(&["wait", "--for=condition=Ready", "pod/new"]);
    let pools = cluster.kubectl(&["get", "ippools", "-n=kube-system", "-o=yaml"]);
    assert!(pools.contains("default/new"), "{pools}");
}
