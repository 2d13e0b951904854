//! Clusters that kubeadm made years ago: the daily jobs on them, and the way out of their versions.

#![allow(clippy::print_stdout, reason = "plans and times are worth reading")]

use super::jobs;
use crate::likeness::assert_healthy;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, ObjectWriter, PLANES, V1_37};
use std::time::Instant;

/// It has dockershim, etcd 3.4 and PodSecurityPolicy.
const V1_20: &str = "v1.20.3";
/// It has containerd and PodSecurityPolicy.
const V1_23: &str = "v1.23.6";
const V1_25: &str = "v1.25.3";
const V1_29: &str = "v1.29.4";

fn start_old_cluster(name: &str, version: &str) -> KubeCluster {
    let layout = format!("packages-{version}");
    KubeCluster::of_lab(TestLab::with(name, &layout, &NODES[..4]))
}

fn doctor_finds_no_fault(cluster: &KubeCluster) {
    assert_healthy(cluster, "its start");
    let plan = cluster.0.succeed(&["apply", "--plan"]).text();
    assert!(!plan.contains("manifests are not compared"), "{plan}");
}

fn backup_is_restored(cluster: &KubeCluster) {
    cluster.kubectl(&["create", "configmap", "before"]);
    jobs::schedule_verified_backup(&cluster.0);
    cluster.kubectl(&["create", "configmap", "after"]);

    let restored = cluster
        .0
        .kopsrun(&["restore", "etcd", "latest", "--rollback", "--yes"]);
    restored.says(0, &[]);

    let maps = cluster.kubectl(&["get", "configmaps", "-o=name"]);
    assert!(maps.contains("before") && !maps.contains("after"), "{maps}");
    assert_healthy(cluster, "a restore");
}

fn node_is_replaced(cluster: &mut KubeCluster, host: &str) {
    cluster.0.start_newer_machine(host);
    jobs::replace_node(&cluster.0, host);
    assert_healthy(cluster, "a replacement");
}

fn certificates_are_renewed(cluster: &KubeCluster) {
    let ask = "openssl s_client -connect 127.0.0.1:6443 </dev/null 2>/dev/null | openssl x509 -noout -serial";
    let before = cluster.0.sh("node2", ask);

    cluster.0.succeed(&["certs", "renew", "--yes"]);

    assert_ne!(cluster.0.sh("node2", ask), before);
    assert_healthy(cluster, "a renewal");
}

fn worker_is_patched(cluster: &KubeCluster) {
    jobs::patch_node(&cluster.0, "node4");
    assert_healthy(cluster, "a patch");
}

fn run_daily_jobs(name: &str, version: &str) -> KubeCluster {
    let mut cluster = start_old_cluster(name, version);
    run_case!(doctor_finds_no_fault(&cluster));
    run_case!(backup_is_restored(&cluster));
    run_case!(node_is_replaced(&mut cluster, "node4"));
    run_case!(node_is_replaced(&mut cluster, "node3"));
    run_case!(certificates_are_renewed(&cluster));
    run_case!(worker_is_patched(&cluster));
    cluster
}

fn obstacles_of_an_upgrade_are_named(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let upgrade = ["upgrade", "--to=1.22", "--skip-check=backup", "--yes"];
    let socket = "kubeadm.alpha.kubernetes.io/cri-socket";

    cluster.kubectl(&["annotate", "node", "node2", &format!("{socket}-")]);
    lab.sh(
        "node4",
        "echo 'maxPods: 150' >>/var/lib/kubelet/config.yaml",
    );
    let refused = lab.kopsrun(&upgrade);
    refused.says(
        5,
        &["node2: its Node lacks an annotation", "KUBELET_EXTRA_ARGS"],
    );
    assert!(
        !refused.text().contains("node3: its Node lacks"),
        "{refused}"
    );

    cluster.kubectl(&[
        "annotate",
        "node",
        "node2",
        &format!("{socket}=/var/run/dockershim.sock"),
    ]);
    let set_flags = |flags: &str| {
        lab.sh("node4", &format!("echo 'KUBELET_EXTRA_ARGS=\"{flags}\"' >/etc/default/kubelet; systemctl restart kubelet"));
    };
    lab.sh("node4", "sed -i /^maxPods/d /var/lib/kubelet/config.yaml");
    set_flags("--max-pods=150 --feature-gates=VolumeSnapshotDataSource=true");
    lab.kopsrun(&upgrade)
        .says(2, &["unrecognized feature gate: VolumeSnapshotDataSource"]);

    assert_eq!(cluster.kubelets(), [V1_20; 4].join(" "));
    set_flags("--max-pods=150");
}

#[test]
#[ignore = "make test-long"]
fn daily_jobs_work_on_1_20() {
    let cluster = run_daily_jobs("old20", V1_20);
    // The patch has put the node's package sources aside.
    cluster.0.sh(
        "node4",
        "mv -T /root/sources.list.d /etc/apt/sources.list.d",
    );
    run_case!(obstacles_of_an_upgrade_are_named(&cluster));
    // kubeadm must accept the nodes that kopsrun has joined.
    upgrade_under_a_writer(&cluster, "v1.21.2", &[]);
}

#[test]
#[ignore = "make test-long"]
fn daily_jobs_work_on_1_23() {
    run_daily_jobs("old23", V1_23);
}

#[test]
#[ignore = "make test-long"]
fn daily_jobs_work_on_1_29() {
    run_daily_jobs("old29", V1_29);
}

/// Returns the shell blocks under a heading of the page about upgrades.
fn list_documented_steps(heading: &str) -> Vec<&'static str> {
    let page = include_str!("../../../docs/upgrades-reference.md");
    let (_, rest) = page
        .split_once(&format!("### {heading}\n"))
        .expect("a heading");
    let (section, _) = rest.split_once("\n### ").expect("a next heading");
    let blocks = section.split("```sh\n").skip(1);
    blocks
        .filter_map(|block| block.split("```").next())
        .collect()
}

fn run_as_administrator(lab: &TestLab, commands: &str) {
    let login = "export KUBECONFIG=/etc/kubernetes/admin.conf";
    lab.patiently(&["sh", "node1", "sh", "-c", &format!("{login}; {commands}")]);
}

fn until_api_server_lacks(cluster: &KubeCluster, host: &str, flag: &str) {
    let ask = format!(
        "pgrep -a kube-apiserver | grep -q {flag} || curl -sk https://127.0.0.1:6443/readyz || true"
    );
    cluster.until("the API server is ready", || {
        cluster.0.sh(host, &ask) == "ok"
    });
}

fn leave_pod_security_policy(cluster: &KubeCluster) {
    let steps = list_documented_steps("The end of PodSecurityPolicy");
    run_as_administrator(&cluster.0, steps[0]);
    for host in PLANES {
        cluster.0.sh(host, steps[1]);
        until_api_server_lacks(cluster, host, "PodSecurityPolicy");
    }
}

fn leave_docker(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let steps = list_documented_steps("From Docker to containerd");
    for host in &NODES[..4] {
        lab.succeed(&["node", "drain", host, "--yes"]);
        lab.sh(host, "mv /root/containerd.toml /etc/containerd/config.toml");
        lab.sh(host, &format!("set -e\n{}", steps[0]));
        run_as_administrator(lab, &steps[1].replace("NODE", host));

        let runtime = "-o=jsonpath={.status.nodeInfo.containerRuntimeVersion}";
        cluster.until("the node has containerd", || {
            let runtime = cluster.kubectl(&["get", "node", host, runtime]);
            runtime.starts_with("containerd://")
        });
        if PLANES.contains(host) {
            until_api_server_lacks(cluster, host, "PodSecurityPolicy");
        }
        lab.succeed(&["node", "uncordon", host]);
    }
}

/// One command goes through all minor versions, and no acknowledged write is lost.
fn upgrade_under_a_writer(cluster: &KubeCluster, to: &str, options: &[&str]) {
    let lab = &cluster.0;
    jobs::schedule_verified_backup(lab);
    let (minor, _) = to.rsplit_once('.').expect("a release");
    let upgrade = [&["upgrade", "--to", minor, "--soak=0"], options].concat();
    let plan = lab.succeed(&[&upgrade[..], &["--plan"]].concat());
    println!("{}", plan.stdout);

    let writer = ObjectWriter::start(cluster);
    let begin = Instant::now();
    lab.kopsrun(&[&upgrade[..], &["--yes"]].concat())
        .says(0, &[&format!("{to} runs on 4 nodes")]);
    let (written, lost, refused) = writer.result(cluster);
    let took = begin.elapsed();
    println!("{took:.0?}, {written} writes, {refused} refused");

    assert!(written > 20 && lost.is_empty(), "lost: {lost:?}");
    assert_eq!(cluster.kubelets(), [to; 4].join(" "));
    assert_healthy(cluster, "the upgrade");
}

#[test]
#[ignore = "make test-long"]
fn one_upgrade_goes_from_1_20_to_1_25() {
    let cluster = start_old_cluster("from20", V1_20);
    let refused = cluster.0.kopsrun(&["upgrade", "--to=1.25", "--yes"]);
    refused.says(
        5,
        &["From Docker to containerd", "The end of PodSecurityPolicy"],
    );

    leave_pod_security_policy(&cluster);
    leave_docker(&cluster);
    assert_healthy(&cluster, "the documented steps");

    upgrade_under_a_writer(&cluster, V1_25, &[]);
}

fn accept_cgroup_v1(cluster: &KubeCluster) {
    cluster.allow_cgroup_v1();
    cluster.0.write(
        "group_vars/all/preflight.yml",
        "kubeadm_ignore_preflight_errors: [SystemVerification]\n",
    );
}

/// It takes one command, but two where the lab's machine has cgroup v1.
#[test]
#[ignore = "it builds three versions of Kubernetes: make test-long"]
fn upgrades_go_from_1_29_to_1_37() {
    let cluster = start_old_cluster("from29", V1_29);
    let lab = &cluster.0;
    let image = lab.run(&[&["etcd-image", "3.5.37"], &PLANES[..]].concat());
    let etcd = format!("--etcd-image={}", image.trim_end());
    lab.kopsrun(&["upgrade", "--to=1.37", "--yes"])
        .says(5, &["3.5.24"]);

    if lab.sh("node1", "stat -fc %T /sys/fs/cgroup") != "cgroup2fs" {
        accept_cgroup_v1(&cluster);
        lab.kopsrun(&["upgrade", "--to=1.37", &etcd, "--yes"])
            .says(5, &["removes the setting failCgroupV1", "--to 1.34"]);
        upgrade_under_a_writer(&cluster, NEW, &[]);
        assert!(!cluster.read_kubelet_settings().contains("failCgroupV1"));
        accept_cgroup_v1(&cluster);
    }

    upgrade_under_a_writer(&cluster, V1_37, &[&etcd]);
}
