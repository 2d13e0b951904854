//! The cluster of kubeadm's install guide: one control-plane node, packages on hold, and only the package source of its own minor version.

use super::jobs;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, OLD};

const HOSTS: [&str; 2] = ["node1", "node4"];
const CACHE: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: cache}
spec:
  selector: {matchLabels: {app: cache}}
  template:
    metadata: {labels: {app: cache}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: cache, image: registry.k8s.io/pause:3.10.1}]
      volumes: [{name: scratch, emptyDir: {}}]
";

/// Replaces the lab's inventory by the one that `init` writes.
fn write_inventory_by_init(lab: &TestLab) {
    lab.write(
        ".kube/config",
        &lab.sh("node1", "cat /etc/kubernetes/admin.conf"),
    );
    lab.write(".ssh/known_hosts", &lab.run(&["known-hosts"]));
    std::fs::remove_file(lab.inventory()).expect("the lab's inventory");
    let key = format!(
        "--private-key={}",
        lab.disk("node1").join("../../../id").display()
    );
    lab.bare(&[
        "init",
        "--installer=kubeadm",
        "--user=root",
        &key,
        "--output-file=inventory.yml",
    ])
    .says(0, &["login works on 2 of 2"]);
}

pub fn upgrade_needs_only_the_minor_version(cluster: &KubeCluster) {
    let lab = &cluster.0;
    write_inventory_by_init(lab);
    cluster.apply(CACHE);
    cluster.kubectl(&["rollout", "status", "deployment/cache"]);
    cluster.kubectl(&[
        "-n=kube-system",
        "set",
        "env",
        "deployment/coredns",
        "EDITED=yes",
    ]);
    cluster.kubectl(&["-n=kube-system", "rollout", "status", "deployment/coredns"]);
    jobs::schedule_verified_backup(lab);

    lab.kopsrun(&["upgrade", "--to", "1.34", "--yes"])
        .says(5, &["default/cache", "--delete-emptydir-data"]);
    lab.kopsrun(&[
        "upgrade",
        "--to",
        "1.34.99",
        "--plan",
        "--delete-emptydir-data",
    ])
    .says(5, &["no package source has Kubernetes v1.34.99", NEW]);
    jobs::upgrade_to_next_minor(lab).says(0, &[&format!("{NEW} runs on 2 nodes")]);

    assert_eq!(cluster.kubelets(), [NEW, NEW].join(" "));
    assert_eq!(
        lab.sh("node4", "apt-mark showhold | xargs"),
        "kubeadm kubectl kubelet"
    );
    let pods = |workload| {
        cluster.kubectl(&[
            "-n=kube-system",
            "get",
            workload,
            "-o=jsonpath={.spec.template.spec}",
        ])
    };
    assert!(pods("deployment/coredns").contains("EDITED"));
    assert!(pods("daemonset/kube-proxy").contains(NEW));
    cluster.kubectl(&["delete", "deployment/cache"]);
    jobs::patch_node(lab, "node4");
}

pub fn worker_keeps_its_own_flags(cluster: &mut KubeCluster) {
    write_inventory_by_init(&cluster.0);
    cluster.0.sh(
        "node4",
        "echo KUBELET_EXTRA_ARGS=--max-pods=150 >/etc/default/kubelet",
    );
    cluster.0.succeed(&["backup", "create"]);
    cluster.0.start_newer_machine("node4");
    let lab = &cluster.0;
    jobs::replace_node(lab, "node4");
    assert_eq!(
        cluster.kubectl(&[
            "get",
            "node",
            "node4",
            "-o=jsonpath={.status.capacity.pods}"
        ]),
        "150"
    );
    lab.sh(
        "node4",
        "rm /etc/default/kubelet; systemctl restart kubelet",
    );

    lab.sh("node4", "sed -i /failSwapOn/d /var/lib/kubelet/config.yaml; echo '/swap none swap sw 0 0' >>/etc/fstab");
    lab.kopsrun(&["patch", "--limit", "node4", "--reboot", "always", "--plan"])
        .says(5, &["node4 would have swap"]);
    lab.sh(
        "node4",
        "echo 'failSwapOn: false' >>/var/lib/kubelet/config.yaml; sed -i /swap/d /etc/fstab",
    );
}

#[test]
#[ignore = "make test-long"]
fn a_setting_that_would_fail_after_a_restart_is_refused() {
    let lab = &TestLab::with("guiderefused", &format!("packages-{OLD}"), &HOSTS);
    write_inventory_by_init(lab);

    let flag = "{name: controllers, value: 'bootstrapsigner,tokencleaner'}";
    let settings = format!(
        "kubelet_max_pods: 50\nkubeadm_cluster_configuration: {{controllerManager: {{extraArgs: [{flag}]}}}}\n"
    );
    lab.write("group_vars/all.yml", &settings);
    let applied = lab.kopsrun(&["apply", "--yes", "--skip-check=backup"]);
    assert!(
        applied.code != 0 && applied.text().contains("a test Deployment got no pod"),
        "{applied}"
    );
    lab.sh(
        "node1",
        "! grep -q controllers=boot /etc/kubernetes/manifests/kube-controller-manager.yaml",
    );

    // Without a trial start, the node has the setting for a while, and falls back.
    lab.kopsrun(&[
        "apply",
        "--yes",
        "--skip-check=backup",
        "--skip-check=trial-start",
    ])
    .says(
        2,
        &[
            "a test Deployment got no pod",
            "node1 has its old settings back",
        ],
    );

    lab.write("group_vars/all.yml", "kubelet_max_pods: 50\n");
    lab.kopsrun(&["apply", "--plan"])
        .says(0, &["kubelet_max_pods", "were not compared"]);

    lab.sh(
        "node1",
        "cd /etc/kubernetes/manifests; cp kube-scheduler.yaml kube-scheduler.yaml.bak",
    );
    let planned = lab.kopsrun(&["apply", "--plan"]).text();
    assert!(
        planned.contains("kube-scheduler.yaml.bak") && !planned.contains("matches"),
        "{planned}"
    );
}
