//! Replacements and an upgrade of a cluster that the real kubespray made: `make kubespray`.
#![allow(clippy::print_stderr, reason = "people follow a run of half an hour")]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::checkout::{
    CONTROL_PLANES, INVENTORY_DIR, KUBE_NODES, MEMBERS, VAULT_OPTION, read_checkouts,
    require_checkout,
};
use crate::machines::kubernetes::{KubeCluster, NEW, OLD, ObjectWriter};
use crate::machines::{FinishedCommand, TestLab, finish, wait_for};
use crate::nodes::falls_silent;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const PAGE: &str = include_str!("../../docs/upgrade-kubespray.md");
const PAGE_INVENTORY: &str = " -i inventory/mycluster/inventory.ini";
const FIRST: &str = CONTROL_PLANES[0];
/// This worker is dead during the whole upgrade.
const DEAD: &str = "node5";
const UNFINISHED: &str = "kopsrun.io/kubespray-unfinished";

#[test]
#[ignore = "by hand: make kubespray"]
fn nodes_are_replaced_and_the_cluster_is_upgraded_in_parts() {
    let old = require_checkout("KOPSRUN_KUBESPRAY");
    let new = require_checkout("KOPSRUN_KUBESPRAY_NEXT");
    assert_controller_has_no_ansible();
    let cluster = KubeCluster::of_checkout("kubespray");
    check(&cluster).assert_healthy("cluster.yml");

    set_checkout(&cluster.0, &old);
    run_case!(replace_worker_with_kubespray(&cluster));
    run_case!(replace_first_control_plane_node(&cluster));

    set_checkout(&cluster.0, &new);
    run(&cluster.0, &find_command("backup create", "--drill"));
    run(&cluster.0, &find_command("upgrade", "--plan")).is_shown_in(
        "upgrade-kubespray.md",
        "kopsrun upgrade --to 1.34 -i inventory/mycluster/inventory.ini --plan",
    );

    cluster.0.run(&["kill", DEAD]);
    falls_silent(&cluster, DEAD);
    run_case!(plan_with_other_releases(&cluster.0));

    set_checkout(&cluster.0, &new);
    let writer = ObjectWriter::start(&cluster);
    run_case!(upgrade_control_plane(&cluster));
    run_case!(upgrade_etcd_host(&cluster));
    run_case!(upgrade_workers(&cluster));
    let (_, lost, _) = writer.result(&cluster);
    assert!(lost.is_empty(), "acknowledged writes are lost: {lost:?}");

    run_case!(replace_dead_worker_at_new_version(&cluster));
    run_case!(return_to_ansible(&cluster, &new));
}

fn assert_controller_has_no_ansible() {
    let search = "command -v ansible-playbook || python3 -c 'import ansible'";
    let found = finish(Command::new("sh").args(["-c", search]));
    assert_ne!(found.code, 0, "take Ansible out of PATH: {found}");
}

fn check(cluster: &KubeCluster) -> ClusterCheck<'_> {
    ClusterCheck::new(cluster, &CONTROL_PLANES, &KUBE_NODES).with_members(&MEMBERS)
}

fn set_checkout(lab: &TestLab, checkout: &Path) {
    let setting = format!("kubespray_dir: {}\n", checkout.display());
    lab.write(
        &format!("{INVENTORY_DIR}/group_vars/all/kopsrun.yml"),
        &setting,
    );
}

/// Returns the page's first command that has this verb and these words, without its inventory.
fn find_command(verb: &str, words: &str) -> String {
    let lines = PAGE.lines().map(|line| line.trim_start_matches([' ', '$']));
    let command = lines
        .filter_map(|line| line.strip_prefix("kopsrun "))
        .find(|command| command.starts_with(verb) && command.contains(words));
    let command = command.unwrap_or_else(|| panic!("the page has no `{verb} … {words}`"));
    command.replace(PAGE_INVENTORY, "").replace('\'', "")
}

fn split_command(command: &str) -> Vec<&str> {
    command.split(' ').chain([VAULT_OPTION]).collect()
}

/// Runs a command that must work the first time.
fn run(lab: &TestLab, command: &str) -> FinishedCommand {
    let ran = lab.kopsrun(&split_command(command));
    eprintln!("$ kopsrun {command}\n{}", ran.text());
    assert_eq!(ran.code, 0, "kopsrun {command}");
    ran
}

fn replace_machine(cluster: &KubeCluster, host: &str, options: &str) {
    cluster.0.run(&["replace", host]);
    let command = format!("replace-node {host} --accept-new-host-key {host} --yes {options}");
    run(&cluster.0, command.trim_end());
}

fn read_version(cluster: &KubeCluster, node: &str) -> String {
    let path = "jsonpath={.status.nodeInfo.kubeletVersion}";
    cluster.kubectl(&["get", "node", node, "-o", path])
}

fn is_unfinished(cluster: &KubeCluster, node: &str) -> bool {
    let path = "jsonpath={.metadata.annotations}";
    cluster
        .kubectl(&["get", "node", node, "-o", path])
        .contains(UNFINISHED)
}

/// Returns the version of the etcd that runs on this host.
fn read_etcd_version(lab: &TestLab, host: &str) -> String {
    let status = lab.etcdctl(host, &["endpoint", "status", "-w", "json"]);
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    status[0]["Status"]["version"].to_string()
}

fn replace_worker_with_kubespray(cluster: &KubeCluster) {
    let file = format!("{INVENTORY_DIR}/host_vars/node4.yml");
    let file = cluster.0.write(&file, "provisioner: kubespray\n");
    replace_machine(cluster, "node4", "");
    fs::remove_file(file).expect("removed");

    assert_eq!(read_version(cluster, "node4"), OLD);
    check(cluster).assert_healthy("the replacement of a worker");
}

/// It is also the first etcd host, the only one on which kubespray keeps what issues certificates.
fn replace_first_control_plane_node(cluster: &KubeCluster) {
    replace_machine(cluster, FIRST, "");

    assert_eq!(read_version(cluster, FIRST), OLD);
    check(cluster)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("the replacement of the first control-plane node");
}

/// A release that has the new version must give a plan. Any other must load: the lab's inventory
/// has checksums of its own, so only a variable can lack that version.
fn plan_with_other_releases(lab: &TestLab) {
    let version = NEW.trim_start_matches('v');
    let command = format!("upgrade --to {version} --limit kube_control_plane --max-unavailable 2");

    for checkout in read_checkouts("KOPSRUN_KUBESPRAY_OTHERS") {
        set_checkout(lab, &checkout);
        let ran = lab.kopsrun(&split_command(&format!("{command} --plan")));

        eprintln!("with {}:\n{}", checkout.display(), ran.text());
        let search = ["-rqF", "--include=checksums.yml", &format!("{version}:")];
        if finish(Command::new("grep").args(search).arg(&checkout)).code == 0 {
            ran.says(0, &[NEW]);
        } else {
            let lacks_version = ran.text().contains("can't be rendered");
            assert!(ran.code == 0 || lacks_version, "{ran}");
        }
    }
}

/// Returns the page's command for a part of the cluster. The dead worker counts as unavailable.
fn find_part(group: &str) -> String {
    let command = find_command("upgrade", &format!("--limit {group}"));
    let command = command.replace("kube_node", &format!("kube_node,!{DEAD}"));
    format!("{command} --max-unavailable 2 --yes")
}

/// The first try is killed while kubeadm upgrades the second node.
fn upgrade_control_plane(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let command = find_part("kube_control_plane");
    let manifest = "etc/kubernetes/manifests/kube-apiserver.yaml";
    let manifest = lab.disk(CONTROL_PLANES[1]).join(manifest);
    let old_etcd = read_etcd_version(lab, FIRST);

    let output = fs::File::create(lab.home().join("killed.log")).expect("a file");
    let mut first_try = lab.command(&split_command(&command));
    first_try.stderr(output.try_clone().expect("a file"));
    let mut child = first_try.stdout(output).spawn().expect("kopsrun starts");
    let mut has_ended = false;
    wait_for("kubeadm's upgrade", Duration::from_mins(30), || {
        has_ended = child.try_wait().expect("a child").is_some();
        has_ended || fs::read_to_string(&manifest).is_ok_and(|text| text.contains(NEW))
    });
    child.kill().expect("SIGKILL");
    child.wait().expect("it ends");
    let said = fs::read_to_string(lab.home().join("killed.log")).expect("its output");
    eprintln!("$ kopsrun {command}\n{said}");
    assert!(!has_ended, "it ended before it was killed");
    assert_eq!(read_version(cluster, FIRST), NEW, "{FIRST} must go first");
    assert!(!is_unfinished(cluster, FIRST) && is_unfinished(cluster, CONTROL_PLANES[1]));

    run(lab, &command);

    for node in CONTROL_PLANES {
        assert_eq!(read_version(cluster, node), NEW);
        assert_ne!(read_etcd_version(lab, node), old_etcd);
    }
    assert_eq!(read_version(cluster, "node4"), OLD);
    assert_whole(cluster, "the upgrade of the control plane");
}

fn upgrade_etcd_host(cluster: &KubeCluster) {
    let lab = &cluster.0;
    run(lab, &find_part("etcd"));

    assert_eq!(
        read_etcd_version(lab, "node3"),
        read_etcd_version(lab, FIRST)
    );
    assert_whole(cluster, "the upgrade of etcd");
}

fn upgrade_workers(cluster: &KubeCluster) {
    run(&cluster.0, &find_part("kube_node"));
    assert_eq!(read_version(cluster, "node4"), NEW);

    // This is what a failed playbook leaves, once the operator has taken the cordon off.
    cluster.kubectl(&["annotate", "node", "node4", &format!("{UNFINISHED}=true")]);
    run(&cluster.0, &find_part("kube_node"));

    assert!(!is_unfinished(cluster, "node4"));
    assert_whole(cluster, "the upgrade of the workers");
}

/// A user may pause here for days, so nothing may depend on the first control-plane node.
fn assert_whole(cluster: &KubeCluster, after: &str) {
    let check = |unreachable: &[&str]| {
        check(cluster)
            .with_known_fault(STORED_LEARNER)
            .with_unreachable(unreachable)
    };
    check(&[DEAD]).assert_healthy(after);

    cluster.0.run(&["cut", FIRST]);
    falls_silent(cluster, FIRST);
    check(&[DEAD, FIRST]).assert_healthy(&format!("{after}, without {FIRST}"));

    cluster.0.run(&["heal", FIRST]);
    check(&[DEAD]).assert_healthy(&format!("{after}, with {FIRST} again"));
}

fn replace_dead_worker_at_new_version(cluster: &KubeCluster) {
    let version = NEW.trim_start_matches('v');
    replace_machine(cluster, DEAD, &format!("--to {version}"));

    assert_eq!(read_version(cluster, DEAD), NEW);
    check(cluster)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("the replacement at the new version");
}

/// The page ends with the new `kube_version` in the inventory.
fn return_to_ansible(cluster: &KubeCluster, checkout: &Path) {
    let lab = &cluster.0;
    let setting = format!("kube_version: {}\n", NEW.trim_start_matches('v'));
    lab.write(
        &format!("{INVENTORY_DIR}/group_vars/all/version.yml"),
        &setting,
    );

    lab.run_with_ansible(checkout, "cluster.yml")
        .says(0, &["PLAY RECAP"]);

    check(cluster)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("cluster.yml with Ansible");
}
