//! Other systems than the lab's Debian, and what surrounds real machines: a proxy, firewalls, a busy package manager. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "plans and times are worth reading")]

mod proxy;
mod real_kernel;
mod refusals;
mod vagrant;

use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{NEW, OLD};
use crate::machines::{FinishedCommand, TestLab, wait_for};
use crate::upgrade::locked_feature_gate_stops_the_upgrade;
use std::time::Duration;

const PLANE: [&str; 1] = ["node1"];
const NODES: [&str; 3] = ["node1", "node2", "node3"];
const AS_OPS: &str = "ansible_user: ops\nansible_become: true\n";
const UNLOCK: &str = "dnf versionlock delete kubeadm kubelet kubectl";
const QUICKLY: &str = "--yes --soak=0 --skip-check=backup";

/// Runs these words, which must succeed.
#[track_caller]
fn run(lab: &TestLab, line: &str) -> FinishedCommand {
    let ran = lab.succeed(&Vec::from_iter(line.split(' ')));
    println!("{line}: {:.0?}\n{}", ran.took, ran.text());
    ran
}

/// In place of any machine at that address. It can get Kubernetes in the versions `OLD` and `NEW`.
fn start_empty(lab: &mut TestLab, system: &str, host: &str) {
    lab.start_machine(system, host);
    lab.run(&["empty", OLD, host]);
}

/// node1 for the control plane, and the worker node2.
fn two_machines(name: &str, system: &str) -> TestLab {
    let mut lab = TestLab::without_hosts(name);
    for host in &NODES[..2] {
        start_empty(&mut lab, system, host);
    }
    lab.write("group_vars/all/10-lab.yml", &lab.run(&["empty-vars"]));
    lab.declare(&PLANE, &["node2"]);
    lab
}

/// An emulated machine takes minutes to boot.
const BOOT_LIMIT: Duration = Duration::from_secs(900);

fn read_node(lab: &TestLab, node: &str, path: &str) -> String {
    lab.patiently(&[
        "kubectl",
        "get",
        "node",
        node,
        "-o",
        &format!("jsonpath={{{path}}}"),
    ])
}

/// After its machine has died.
fn replace_worker(lab: &TestLab, node: &str) {
    wait_for("the node is silent", BOOT_LIMIT, || {
        read_node(
            lab,
            node,
            r#".status.conditions[?(@.type=="Ready")].status"#,
        ) != "True"
    });
    run(
        lab,
        &format!("replace-node {node} --yes --accept-new-host-key {node}"),
    );
}

/// `surround` prepares each machine that comes later.
fn create_add_and_replace(lab: &mut TestLab, system: &str, surround: impl Fn(&TestLab, &str)) {
    run(lab, "apply --yes");
    start_empty(lab, system, "node3");
    surround(lab, "node3");
    lab.declare(&PLANE, &NODES[1..]);
    run(lab, "add-node node3 --yes");
    start_empty(lab, system, "node2");
    surround(lab, "node2");
    replace_worker(lab, "node2");
    ClusterCheck::of(lab, &PLANE, &NODES)
        .assert_healthy("a creation, an addition and a replacement");
}

fn upgrade(lab: &TestLab) {
    run(lab, &format!("upgrade --to {NEW} {QUICKLY}"));
    for node in NODES {
        assert_eq!(read_node(lab, node, ".status.nodeInfo.kubeletVersion"), NEW);
    }
}

fn cluster_lives_on_rpm(system: &str) {
    let mut lab = two_machines(system, system);
    lab.set_variables(AS_OPS);
    create_add_and_replace(&mut lab, system, |_, _| ());
    lab.sh(
        "node2",
        "dnf -q --setopt='disable_excludes=all,*' versionlock add kubeadm kubelet kubectl",
    );
    lab.kopsrun(&["upgrade", "--to", NEW, "--plan", "--skip-check=backup"])
        .says(5, &["node2: dnf's versionlock", UNLOCK]);
    lab.sh("node2", UNLOCK);
    locked_feature_gate_stops_the_upgrade(&lab, "node2");
    upgrade(&lab);
    run(&lab, &format!("patch {QUICKLY}"));
    for host in NODES {
        let versions = lab.sh(host, "rpm -q --qf '%{VERSION} ' tool kubelet");
        assert_eq!(versions, format!("2 {}", &NEW[1..]));
    }
    follow_packages_of_template(&mut lab, system);
    ClusterCheck::of(&lab, &PLANE, &NODES).assert_healthy("an upgrade, a patch and a replacement");
}

/// The inventory is that of a cluster which somebody else has made, and the new machine has only its system's repository.
fn follow_packages_of_template(lab: &mut TestLab, system: &str) {
    lab.write(
        "group_vars/all/10-lab.yml",
        "kubeadm_ignore_preflight_errors: [SystemVerification, Swap]",
    );
    start_empty(lab, system, "node3");
    lab.sh("node3", "rm /etc/yum.repos.d/docker-ce.repo");
    replace_worker(lab, "node3");
    let versions = |host| lab.sh(host, "rpm -q containerd.io kubelet kubeadm");
    assert_eq!(versions("node3"), versions("node2"));
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_lives_on_dnf_4() {
    cluster_lives_on_rpm("dnf4");
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_lives_on_dnf_5() {
    cluster_lives_on_rpm("dnf5");
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_lives_on_sudo_rs_and_uutils() {
    let mut lab = two_machines("ubuntu", "ubuntu");
    lab.set_variables("ansible_user: opspw\n");
    let ran = lab.kopsrun(&["exec", "node1", "-b", "-m", "ping"]);
    assert!(ran.text().contains("--ask-become-pass"), "{ran}");
    lab.set_variables(AS_OPS);
    create_add_and_replace(&mut lab, "ubuntu", |_, _| ());
    upgrade(&lab);
    lab.sh(
        "node2",
        concat!("kernel=true\n", include_str!("../patch/updates.sh")),
    );
    run(&lab, &format!("patch --security --limit node2 {QUICKLY}"));
    assert_eq!(
        lab.sh("node2", "dpkg-query -Wf '${Version}' linux-image-lab tool"),
        "21"
    );
    ClusterCheck::of(&lab, &PLANE, &NODES).assert_healthy("an upgrade and a patch");
}
