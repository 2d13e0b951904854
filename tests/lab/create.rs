//! `apply` on empty machines: a cluster is created, also when the command is killed, and never where one may be.
#![allow(clippy::print_stderr, reason = "the time is for people to read")]

use crate::cluster_check::ClusterCheck;
use crate::machines::TestLab;
use crate::machines::empty::EmptyMachines;
use std::time::{Duration, Instant};

const PLANES: [&str; 3] = ["node1", "node2", "node3"];
const APPLY: [&str; 2] = ["apply", "--yes"];
const MARK: &str = "/var/lib/kopsrun/create/mark";

const VARIABLES: &str = "\
kube_addon_manifests: [addon.yml]
node_labels: \"{{ {'disk': 'ssd'} if inventory_hostname == 'node4' else {} }}\"
node_taints: \"{{ ['gpu=1:NoSchedule'] if inventory_hostname == 'node5' else [] }}\"
";
/// The object can't be applied until its definition is served.
const ADDON: &str = "\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: notes.example.org}
spec:
  group: example.org
  scope: Cluster
  names: {plural: notes, kind: Note}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: example.org/v1
kind: Note
metadata: {name: first}
";

#[test]
#[ignore = "a cluster of its own: make test-long"]
fn six_empty_machines_become_a_cluster() {
    let workers = ["node4", "node5", "node6"];
    let machines = EmptyMachines::new("create-six", &PLANES, &workers);
    machines.0.write("addon.yml", ADDON);
    machines.0.set_variables(VARIABLES);
    let created = machines.0.succeed(&APPLY);
    eprintln!("{created}");
    created.says(0, &["resolved a name and reached another node"]);
    let cluster = machines.into_cluster();
    let lab = &cluster.0;
    ClusterCheck::new(&cluster, &PLANES, &[PLANES, workers].concat()).assert_healthy("apply");
    assert_eq!(
        cluster
            .kubectl(&["get", "nodes", "-l", "disk=ssd", "-o", "name"])
            .trim(),
        "node/node4"
    );
    let taints =
        |node| cluster.kubectl(&["get", "node", node, "-o", "jsonpath={.spec.taints[*].key}"]);
    assert_eq!(
        ["node2", "node4", "node5"].map(taints),
        ["node-role.kubernetes.io/control-plane", "", "gpu"]
    );
    cluster.kubectl(&["get", "note", "first"]);
    assert_eq!(
        lab.sh("node6", "apt-mark showhold | xargs"),
        "kubeadm kubectl kubelet"
    );
    let server = "grep -o 'https://.*' /etc/kubernetes/kubelet.conf";
    assert_eq!(lab.sh("node6", server), "https://127.0.0.1:6443");
    assert_no_mark(lab);
    assert_like_first_node(lab, "node2");
    lab.kopsrun(&["apply", "--plan"]).says(0, &[]);
    lab.has_nothing_to_do(&APPLY, &[]);
}

/// `apply` joins the control-plane nodes of a new cluster with kubeadm, and `add-node` copies a later
/// one. Both kinds must be like the node of `kubeadm init`, and so like each other.
#[track_caller]
fn assert_like_first_node(lab: &TestLab, host: &str) {
    assert_eq!(lab.succeed(&["node", "diff", host, "node1"]).stdout, "");
}

fn assert_no_mark(lab: &TestLab) {
    for host in lab.names() {
        assert_eq!(
            lab.sh(host, &format!("[ ! -e {MARK} ] || echo marked")),
            "",
            "{host}"
        );
    }
}

/// Kills `apply` when this command succeeds on the host.
#[track_caller]
fn kill_when(lab: &TestLab, host: &str, command: &str) {
    let (mut child, begin) = (lab.start(&APPLY), Instant::now());
    while lab
        .sh(host, &format!("if {command}; then echo yes; fi"))
        .is_empty()
    {
        if child.try_wait().expect("a child").is_some() {
            let output = child.wait_with_output().expect("its output");
            panic!("it ended before `{command}` on {host}: {output:?}");
        }
        assert!(
            begin.elapsed() < Duration::from_secs(900),
            "never `{command}` on {host}"
        );
        std::thread::sleep(Duration::from_millis(200));
    }
    child.kill().expect("SIGKILL");
    child.wait().expect("it ends");
    eprintln!(
        "killed at `{command}` on {host} after {:?}",
        begin.elapsed()
    );
}

#[test]
#[ignore = "a cluster of its own: make test-long"]
fn killed_in_and_after_each_step_it_finishes() {
    let machines = EmptyMachines::new("create-killed", &PLANES, &["node4"]);
    let lab = &machines.0;
    let kill_after = |step| lab.kill_after(&APPLY, step);
    kill_after("mark-machines");
    kill_when(
        lab,
        "node2",
        "[ -e /usr/bin/kubeadm ] || [ -e /usr/bin/kubeadm.dpkg-new ]",
    );
    kill_after("install-packages");
    kill_after("preflight");
    kill_when(lab, "node1", "[ -e /etc/kubernetes/pki/ca.crt ]");
    kill_when(lab, "node1", "[ -e /var/lib/etcd/member ]");
    let authority = "cat /etc/kubernetes/pki/ca.crt";
    let first = lab.sh("node1", authority);
    // The mark says where the cluster was begun, not the order of the inventory.
    lab.declare(&["node3", "node2", "node1"], &["node4"]);
    kill_after("kubeadm-init");
    kill_after("apply-network");
    // etcd has a learner now, and takes no second one.
    kill_when(lab, "node3", "[ -e /etc/kubernetes/manifests/etcd.yaml ]");
    lab.declare(&PLANES, &["node4"]);
    // Without the agent, which would end it, kubeadm lives on.
    let end_agent = "kill -KILL $(ps -o ppid= -p $(ps -o ppid= -p $(pgrep -x kubeadm)))";
    kill_when(
        lab,
        "node2",
        &format!("[ -e /etc/kubernetes/manifests/etcd.yaml ] && {end_agent}"),
    );
    for step in ["join-nodes", "label-nodes", "verify-cluster"] {
        kill_after(step);
    }
    lab.succeed(&APPLY);
    assert_eq!(lab.sh("node3", authority), first);
    assert_no_mark(lab);
    let cluster = machines.into_cluster();
    ClusterCheck::new(&cluster, &PLANES, &["node1", "node2", "node3", "node4"])
        .assert_healthy("the kills");
}

#[test]
#[ignore = "needs the lab's packages and images: make test-long"]
fn nothing_is_created_where_a_cluster_may_be() {
    let machines = EmptyMachines::new("create-refused", &["node1"], &["node2"]);
    let lab = &machines.0;
    let refuses = |words: &[&str]| {
        let ran = lab.kopsrun(&APPLY);
        assert_ne!(ran.code, 0, "{ran}");
        ran.says(ran.code, words);
    };
    lab.kopsrun(&["apply", "--plan"])
        .says(2, &["Start the control plane on node1"]);
    for (variables, words) in [
        ("kube_version: '1.35'", "a full version"),
        ("dns_domian: k8s.local", "did you mean dns_domain?"),
        (
            "kube_network_manifest: missing.yml",
            "missing.yml can't be read",
        ),
        (
            "kube_service_addresses: 10.96.0.0/12",
            "is inside `kube_service_addresses`",
        ),
        (
            "kube_pods_subnet: 10.50.0.0/16",
            "flannel's manifest has the range 10.244.0.0/16",
        ),
        ("kube_service_addresses: 10.244.0.0/18", "overlaps"),
        ("node_labels: {bad key: a}", "'bad key=a' in `node_labels`"),
        (
            "apiserver_loadbalancer_domain_name: api.invalid",
            "can't resolve",
        ),
    ] {
        lab.set_variables(variables);
        refuses(&[words]);
    }
    lab.set_variables("{}");
    lab.declare(&["node1", "node2"], &[]);
    refuses(&["1, 3 or 5"]);
    lab.declare(&["node1"], &["node2"]);
    // A node of another cluster.
    lab.sh(
        "node2",
        "mkdir -p /etc/kubernetes; echo other >/etc/kubernetes/kubelet.conf",
    );
    refuses(&["node2 has /etc/kubernetes/kubelet.conf"]);
    lab.sh("node2", "rm /etc/kubernetes/kubelet.conf");
    // A cluster that is down.
    lab.sh("node1", "mkdir -p /var/lib/etcd/member");
    refuses(&["node1"]);
    lab.sh("node1", "rmdir /var/lib/etcd/member");
    assert_no_mark(lab);
    lab.run(&["kill", "node2"]);
    refuses(&["all machines are reachable"]);
    assert_eq!(
        lab.sh(
            "node1",
            "ls /var/lib/kopsrun /usr/bin/kubeadm 2>/dev/null; true"
        ),
        ""
    );
}

/// Without `apply`, and without `provisioner` in the inventory.
#[test]
#[ignore = "a cluster of its own: make test-long"]
fn the_other_commands_work_on_a_created_cluster() {
    let mut lab = EmptyMachines::new("create-later", &["node1"], &[]).0;
    let run = |lab: &TestLab, words: &[&str]| eprintln!("{}", lab.succeed(words));
    run(&lab, &APPLY);
    lab.declare(&["node1"], &["node1"]);
    lab.kopsrun(&["apply", "--plan"])
        .says(0, &["takes no ordinary pods"]);
    lab.more_empty(&["node2", "node3", "node4", "node5"]);
    // The first worker has no other from which to copy its load balancer.
    lab.declare(&["node1"], &["node4"]);
    run(&lab, &["add-node", "node4", "--yes"]);
    lab.declare(&PLANES, &["node4"]);
    run(&lab, &["apply", "--yes", "--skip-check=backup"]);
    assert_like_first_node(&lab, "node2");
    lab.declare(&PLANES, &["node4", "node5"]);
    run(&lab, &["replace-node", "node4", "--with", "node5", "--yes"]);
    lab.declare(&PLANES, &["node5"]);
    run(&lab, &["backup", "create"]);
    let nodes = ["node1", "node2", "node3", "node5"];
    ClusterCheck::of(&lab, &PLANES, &nodes).assert_healthy("the changes");
}
