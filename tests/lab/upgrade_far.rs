//! Upgrades over several minor versions, with etcd on the way. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "plans and times are worth reading")]

use crate::cluster_check::ClusterCheck;
use crate::machines::TestLab;
use crate::machines::kubernetes::{
    KubeCluster, NEW, NODES, OLD, ObjectWriter, PLANES, V1_35, V1_36, V1_37,
};
use crate::nodes::arrange;
use std::fs;
use std::path::Path;
use std::time::Instant;

const TWO: [&str; 2] = ["node1", "node4"];

/// The inventory names a directory with one for each of these versions.
fn provide_programs(lab: &TestLab, versions: &[&str]) {
    let dir = lab.home().join("programs");
    fs::create_dir(&dir).expect("a directory");
    for version in versions {
        let programs = lab.run(&["fetch-kubernetes", version]);
        std::os::unix::fs::symlink(programs.trim_end(), dir.join(version)).expect("a link");
    }
    let variables = format!(
        "provisioner: binaries\nkubernetes_programs: {}\n",
        dir.display()
    );
    lab.write("group_vars/all.yml", &variables);
}

fn etcd_programs(lab: &TestLab, version: &str) -> String {
    format!(
        "--etcd-programs={}",
        lab.run(&["fetch-etcd", version]).trim_end()
    )
}

fn allow_cgroup_v1(lab: &TestLab) {
    for host in lab.names() {
        lab.sh(
            host,
            "echo 'failCgroupV1: false' >>/etc/kubernetes/kubelet-config.yaml",
        );
    }
}

/// The versions that a plan drains a node for.
fn stops_of(plan: &str, node: &str) -> Vec<String> {
    let steps = plan
        .lines()
        .filter(|line| line.contains(&format!(" Upgrade {node} to ")));
    let versions =
        steps.filter_map(|line| line.split([' ', ',']).find(|word| word.starts_with("v1.")));
    versions.map(str::to_owned).collect()
}

fn change_unit(lab: &TestLab, host: &str, service: &str, edit: &str) {
    lab.sh(
        host,
        &format!("sed -i '{edit}' /etc/systemd/system/{service}.service; systemctl daemon-reload; systemctl restart {service}"),
    );
}

#[test]
#[ignore = "make test-long"]
fn two_minor_versions_and_etcd_are_one_plan() {
    let cluster = KubeCluster::on("far", OLD, &TWO);
    let lab = &cluster.0;
    // Its time says when the snapshot was taken.
    cluster.kubectl(&[
        "get",
        "lease",
        "-n",
        "kube-system",
        "kube-controller-manager",
    ]);
    lab.etcdctl("node1", &["snapshot", "save", "/root/cron.db"]);
    let since_snapshot = Instant::now();
    provide_programs(lab, &[NEW, V1_35]);
    let etcd = etcd_programs(lab, "3.5.37");
    let upgrade = [
        "upgrade", "--to", V1_35, "--yes", "--soak=0", "--via", NEW, &etcd,
    ];
    lab.kopsrun(&upgrade[..5]).says(5, &["--via v1.34.N"]);
    lab.kopsrun(&upgrade[..7])
        .says(5, &["needs etcd 3.5.24", "--etcd-programs DIR"]);

    change_unit(
        lab,
        "node4",
        "kubelet",
        "/^ExecStart/s/$/ --pod-infra-container-image=pause/",
    );
    let refused = lab.kopsrun(&upgrade);
    refused.says(5, &["node4: starts its kubelet with --pod-infra"]);
    assert_eq!(
        refused.text().contains("has cgroup v1"),
        !Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
    );
    change_unit(lab, "node4", "kubelet", "s/ --pod-infra.*//");
    allow_cgroup_v1(lab);

    // The backup that it asks for is a snapshot of etcdctl, whose file is newer than its data.
    fs::copy(
        lab.disk("node1").join("root/cron.db"),
        lab.home().join("cron.db"),
    )
    .expect("copied");
    lab.succeed(&["backup", "import", "cron.db"]);
    lab.succeed(&["backup", "drill"]);
    let age = format!("--backup-age={}s", since_snapshot.elapsed().as_secs() - 1);
    lab.kopsrun(&[&upgrade[..], &[&age]].concat())
        .says(5, &["hours old"]);

    let plan = lab.succeed(&[&upgrade[..], &["--plan"]].concat()).stdout;
    println!("{plan}");
    assert_eq!(stops_of(&plan, "node1"), [NEW, V1_35]);
    assert_eq!(stops_of(&plan, "node4"), [V1_35]);

    assert!(lab.kill_at(&upgrade, ("step_succeeded", "upgrade-node1-v1.34.3", 0)));
    lab.kopsrun(&["resume", "last", "--yes"])
        .says(0, &["v1.35.11 runs on 2 nodes"]);
    assert!(
        lab.etcdctl("node1", &["endpoint", "status"])
            .contains("3.5.37")
    );
    assert_eq!(
        lab.sh("node1", "ls /var/lib/kopsrun/kubernetes"),
        format!("{NEW}\n{V1_35}")
    );
    ClusterCheck::new(&cluster, cluster.control_planes(), &TWO)
        .assert_healthy("an upgrade to 1.35");
}

#[test]
#[ignore = "it builds three versions of Kubernetes: make test-long"]
fn services_go_from_1_33_to_1_37_while_a_writer_goes_on() {
    let cluster = KubeCluster::on("far-service", OLD, &NODES[..4]);
    let lab = &cluster.0;
    provide_programs(lab, &[NEW, V1_35, V1_36, V1_37]);
    allow_cgroup_v1(lab);
    let via = [NEW, V1_35, V1_36].join(",");
    let [a, b] = ["3.5.37", "36"].map(|version| etcd_programs(lab, version));
    let upgrade = [
        "upgrade",
        "--to",
        V1_37,
        "--via",
        &via,
        &a,
        &b,
        "--yes",
        "--soak=0",
        "--skip-check=backup",
    ];
    lab.kopsrun(&[&upgrade[..], &["--window=01:00-01:00"]].concat())
        .says(2, &["the maintenance window is closed"]);
    assert!(lab.recorded("step_failed", "gate"));
    crate::etcd_upgrade::all_run(lab, "3.5.16");

    // No table knows of the flags of other programs.
    change_unit(
        lab,
        "node4",
        "kube-proxy",
        "/^ExecStart/s/$/ --feature-gates=InTreePluginPortworxUnregister=false/",
    );
    println!(
        "{}",
        lab.kopsrun(&upgrade)
            .says(2, &["kube-proxy v1.36.7 wouldn't start"])
    );
    change_unit(lab, "node4", "kube-proxy", "s/ --feature-gates.*//");

    let plan = lab.succeed(&[&upgrade[..], &["--plan"]].concat()).stdout;
    println!("{plan}");
    assert_eq!(stops_of(&plan, "node2"), [NEW, V1_35, V1_36, V1_37]);
    assert_eq!(stops_of(&plan, "node4"), [V1_36, V1_37]);
    let (writer, begin) = (ObjectWriter::start(&cluster), Instant::now());
    for step in ["upgrade-node2-v1.35.11", "upgrade-node4-v1.36.7"] {
        assert!(
            lab.kill_at(&upgrade, ("step_started", step, 4000)),
            "{step}"
        );
    }
    lab.kopsrun(&upgrade).says(0, &["v1.37.2 runs on 4 nodes"]);
    let (written, lost, refused) = writer.result(&cluster);
    println!(
        "{:.0?}, {written} writes, {refused} refused",
        begin.elapsed()
    );
    assert!(written > 20 && lost.is_empty(), "lost: {lost:?}");
    crate::etcd_upgrade::all_run(lab, "3.6");
    ClusterCheck::new(&cluster, &PLANES, &NODES[..4]).assert_healthy("an upgrade to 1.37");
}

/// The worker is drained once. Only kubeadm 1.35 removes a flag that the kubelet of 1.36 refuses.
#[test]
#[ignore = "it builds two versions of Kubernetes: make test-long"]
fn kubeadm_goes_from_1_33_to_1_36() {
    let mut cluster = KubeCluster::of_kubeadm("far-kubeadm", OLD, &TWO[..1]);
    cluster.0.more(&TWO[1..]);
    let lab = &cluster.0;
    lab.run(&["containers", "node4"]);
    arrange(lab, &TWO[..1], &TWO[1..], &[]);
    lab.succeed(&["add-node", "node4", "--yes"]);
    lab.write(
        "group_vars/all.yml",
        "provisioner: kubeadm\nkubeadm_ignore_preflight_errors: [all]\n",
    );
    for host in TWO {
        lab.run(&["kubernetes-packages", host, V1_35, V1_36]);
    }
    assert!(
        lab.sh("node4", "cat /var/lib/kubelet/kubeadm-flags.env")
            .contains("pod-infra")
    );
    cluster.allow_cgroup_v1();
    let image = format!(
        "--etcd-image={}",
        lab.run(&["etcd-image", "3.5.37", "node1"]).trim_end()
    );
    let upgrade = [
        "upgrade",
        "--to",
        V1_36,
        "--via",
        NEW,
        "--via",
        V1_35,
        &image,
        "--yes",
        "--soak=0",
        "--skip-check=backup",
    ];

    let plan = lab.succeed(&[&upgrade[..], &["--plan"]].concat()).stdout;
    println!("{plan}");
    assert_eq!(stops_of(&plan, "node4"), [V1_36]);
    let begin = Instant::now();
    for step in ["verify", "upgrade-node1-v1.34.3", "kubeadm-v1.35.11"] {
        assert!(lab.kill_at(&upgrade, ("step_succeeded", step, 0)), "{step}");
    }
    lab.kopsrun(&upgrade).says(0, &["v1.36.7 runs on 2 nodes"]);
    println!("{:.0?}", begin.elapsed());
    ClusterCheck::new(&cluster, &TWO[..1], &TWO).assert_healthy("an upgrade to 1.36");
}
