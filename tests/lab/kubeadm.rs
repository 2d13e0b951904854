//! A cluster that kubeadm has made: control planes and members of etcd are static pods. Needs root.

#![allow(
    clippy::print_stdout,
    reason = "how long each act took is worth knowing"
)]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::{NEW, OLD};
use crate::machines::{TestLab, every_step};
use std::fs;

const HOSTS: [&str; 4] = ["node1", "node2", "node3", "node4"];

/// One that kubeadm has made on the first of these hosts.
fn cluster(name: &str, made: &[&str]) -> TestLab {
    let mut lab = TestLab::with(name, &format!("kubeadm-{OLD}"), made);
    let others = &HOSTS[made.len()..];
    if !others.is_empty() {
        lab.more(others);
        lab.run(&[&["containers"], others].concat());
        lab.write_inventory();
    }
    lab.write(
        "group_vars/all.yml",
        "kubeadm_ignore_preflight_errors: [all]\n",
    );
    lab
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_of_kubeadm_grows() {
    let lab = cluster("kubeadm", &HOSTS[..1]);

    run_case!(a_first_worker_joins_and_gets_no_keys_of_the_control_plane(
        &lab
    ));
    run_case!(init_reads_the_kubeconfig(&lab));
    for control_planes in 2..=3 {
        run_case!(a_control_plane_joins_with_its_member_of_etcd(
            &lab,
            &HOSTS[..control_planes]
        ));
    }
    ClusterCheck::of(&lab, &HOSTS[..3], &HOSTS)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("its growth");
}

/// The cluster's endpoint is the address of node1.
#[test]
#[ignore = "make test-long"]
fn a_cluster_of_kubeadm_loses_its_endpoint() {
    let mut lab = cluster("kubeadm-repair", &HOSTS);
    lab.more(&["node5"]);
    lab.write_inventory();
    arrange(&lab, &HOSTS[..3]);
    let through = |words: &[&str]| {
        lab.patiently(&[&["kubectl", "--server=https://10.99.0.13:6443"], words].concat())
    };
    let proxy = lab.write("proxy.yml", KUBE_PROXY);
    through(&["apply", "-f", proxy.to_str().expect("a path")]);
    lab.run(&["kill", "node1"]);
    through(&["wait", "node/node1", "--for=condition=Ready=Unknown"]);
    lab.kopsrun(&["doctor"])
        .says(2, &["the address that the kubelet uses: 10.99.0.11"]);
    let replace = [
        "replace-node",
        "node1",
        "--with",
        "node5",
        "--fenced=node1",
        "--yes",
        "-v",
    ];
    lab.kopsrun(&replace)
        .says(0, &["10.99.0.11 = node1", "3 voters, all healthy"]);
    let proxy = through(&[
        "get",
        "-n",
        "kube-system",
        "cm/kube-proxy",
        "ds/kube-proxy",
        "-o",
        "yaml",
    ]);
    assert!(
        proxy.contains("https://10.99.0.12:6443")
            && proxy.contains("restartedAt")
            && !proxy.contains("restart-due"),
        "{proxy}"
    );
    through(&[
        "delete",
        "-n",
        "kube-system",
        "cm/kube-proxy",
        "ds/kube-proxy",
    ]);
    let control_planes = ["node2", "node3", "node5"];
    arrange(&lab, &control_planes);
    let check = ClusterCheck::of(&lab, &control_planes, &["node2", "node3", "node4", "node5"])
        .with_known_fault(STORED_LEARNER);
    check.assert_healthy("a replacement");
    if every_step() {
        let hosts = ["node2", "node3", "node4", "node5"];
        for host in hosts {
            lab.run(&["kubernetes-packages", host]);
        }
        it_is_upgraded_by_kubeadm(&lab, &hosts);
        check.assert_healthy("an upgrade");
    }
}

/// kubeadm takes a minute and a half for a control plane, so one is enough here: `make test-long` upgrades all, after a replacement.
#[test]
#[ignore = "make test-long"]
fn a_control_plane_of_kubeadm_is_upgraded() {
    let lab = cluster("kubeadm-upgrade", &HOSTS);
    lab.run(&["kubernetes-packages", "node2"]);
    edits_by_hand_stop_an_upgrade(&lab);
    it_is_upgraded_by_kubeadm(&lab, &["node2"]);
    ClusterCheck::of(&lab, &HOSTS[..3], &HOSTS)
        .with_known_fault(STORED_LEARNER)
        // While the other two wait for their turn.
        .with_known_fault("unsupported version skew: kubelet v1.34.3, API server v1.33.4")
        .assert_healthy("an upgrade");
    // There is no backup, and the way back needs none.
    let back = [
        "upgrade",
        "--rollback",
        "--to",
        OLD,
        "--limit",
        "node2",
        "--yes",
        "--soak",
        "0",
    ];
    lab.succeed(&[&back[..], &["--plan"]].concat());
    if every_step() {
        lab.kopsrun(&back).says(0, &["v1.33.4 runs on 1 node,"]);
    }
}

/// A stand-in for kubeadm's add-on, whose image no registry of packages has: its objects, on no node.
const KUBE_PROXY: &str = "---
{apiVersion: v1, kind: ConfigMap, metadata: {name: kube-proxy, namespace: kube-system}, data: {kubeconfig.conf: 'server: https://10.99.0.11:6443'}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kube-proxy, namespace: kube-system}
spec:
  selector: {matchLabels: {app: proxy}}
  template: {metadata: {labels: {app: proxy}}, spec: {nodeSelector: {none: here}, containers: [{name: proxy, image: lab/idle:1}]}}
";

/// Its static pods are taken away and come back, also when kopsrun is killed in between.
#[test]
#[ignore = "make test-long"]
fn a_cluster_of_kubeadm_is_restored() {
    let lab = cluster("kubeadm-restore", &HOSTS);
    let set = crate::disasters::proven_set(&lab);
    // The API server's program comes out of the node's container.
    lab.succeed(&["backup", "drill"])
        .says(0, &["VERIFIED", &format!("API server {OLD} read")]);
    // With an empty disk, a member that its kubelet starts again may find its way back.
    for host in &HOSTS[1..3] {
        lab.sh(
            host,
            "pkill -STOP -x etcd; shred -n 1 /var/lib/etcd/member/snap/db; pkill -KILL -x etcd",
        );
    }
    // Its static pods go on without it.
    lab.sh("node1", "systemctl stop kubelet");
    let restore = ["restore", "etcd", &set, "--yes"];
    lab.kill_at(&restore, ("step_succeeded", "aside", 0));
    lab.kopsrun(&restore).says(0, &["3 members with the same"]);
    ClusterCheck::of(&lab, &HOSTS[..3], &HOSTS).assert_healthy("a restore");
    lab.has_nothing_to_do(&restore, &[]);
    if every_step() {
        two_of_three_machines_are_new_and_empty(&lab);
    }
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_of_kubeadm_is_recovered_on_empty_machines() {
    let lab = cluster("kubeadm-recover", &HOSTS);
    crate::disasters::proven_set(&lab);
    two_of_three_machines_are_new_and_empty(&lab);
}

/// The lab's inventory with other groups.
fn arrange(lab: &TestLab, control_planes: &[&str]) {
    let text = fs::read_to_string(lab.inventory()).expect("an inventory");
    let (hosts, _) = text.split_once("\n  children:\n").expect("groups");
    let group = |name: &str, hosts: &[&str]| {
        let hosts = hosts.iter().map(|host| format!("        {host}:\n"));
        format!("    {name}:\n      hosts:\n{}", hosts.collect::<String>())
    };
    let groups = [
        group("etcd", control_planes),
        group("kube_control_plane", control_planes),
        group("kube_node", &HOSTS[3..]),
    ];
    let text = format!("{hosts}\n  children:\n{}", groups.concat());
    fs::write(lab.inventory(), text).expect("written");
}

/// The control-plane nodes that join afterwards have the provisioner that `init` writes.
fn init_reads_the_kubeconfig(lab: &TestLab) {
    lab.write(
        ".kube/config",
        &lab.sh("node1", "cat /etc/kubernetes/admin.conf"),
    );
    let key = lab.disk("node1").join("../../../id");
    let key = format!("--private-key={}", key.display());
    let init = [
        "init",
        "--installer=kubeadm",
        "--user=root",
        &key,
        "--output-file=found.yml",
    ];
    lab.bare(&init)
        .says(2, &["nothing was written", "is not known"]);
    lab.write(".ssh/known_hosts", &lab.run(&["known-hosts"]));
    lab.bare(&init).says(
        0,
        &[
            "(https://10.99.0.11:6443)",
            "etcd           node1",
            "provisioner    kubeadm",
            "login works on 2 of 2",
        ],
    );
    lab.bare(&["status", "-i", "found.yml"])
        .says(0, &["1 of 1 voter healthy"]);
    lab.write(
        "group_vars/kube_control_plane.yml",
        "provisioner: kubeadm\n",
    );
}

fn a_first_worker_joins_and_gets_no_keys_of_the_control_plane(lab: &TestLab) {
    arrange(lab, &HOSTS[..1]);
    lab.kopsrun(&["add-node", "node4", "--yes"])
        .says(0, &["joined by kubeadm", "node4: Ready"]);
    let keys = "find /etc/kubernetes -name '*.key' -o -name 'kube-*.yaml'";
    assert_eq!(lab.sh("node4", keys), "");
    // The control plane takes no pods, so this one can go nowhere else.
    lab.run(&["kubectl", "run", "first", "--image", "lab/idle:1"]);
    let scheduled = ["wait", "pod/first", "--for", "condition=PodScheduled"];
    lab.run(&[&["kubectl"], &scheduled[..], &["--timeout", "30s"]].concat());
    let node = ["get", "pod", "first", "-o", "jsonpath={.spec.nodeName}"];
    assert_eq!(lab.run(&[&["kubectl"], &node[..]].concat()), "node4");
    let delete = ["delete", "pod", "first", "--grace-period", "0", "--force"];
    lab.run(&[&["kubectl"], &delete[..]].concat());
}

/// Its static pods are made as those of the first are, with certificates of its own.
fn a_control_plane_joins_with_its_member_of_etcd(lab: &TestLab, control_planes: &[&str]) {
    arrange(lab, control_planes);
    let node = control_planes[control_planes.len() - 1];
    let add = ["add-node", node, "--yes", "--skip-check=backup"];
    // Its kubelet is ready long before its API server is: who goes on may not take it for done.
    lab.kill_at(&add, ("step_started", &format!("join-{node}"), 0));
    lab.succeed(&add);
    let line = lab.run(&["kubectl", "get", "node", node, "--no-headers"]);
    assert!(!line.contains("SchedulingDisabled"), "{line}");
    let voters = format!("{0} of {0} voters healthy", control_planes.len());
    lab.kopsrun(&["status"]).says(0, &[&voters]);
    let api = lab.sh(node, "curl -fsk https://127.0.0.1:6443/readyz");
    assert_eq!(api, "ok");
    // There is nothing to do any more, and nothing to refuse.
    lab.succeed(&add);
}

/// They have an operating system and nothing else: no kubelet that could run a member of etcd. One of them was the cluster's endpoint.
fn two_of_three_machines_are_new_and_empty(lab: &TestLab) {
    lab.run(&["kubectl", "create", "configmap", "in-no-backup"]);
    lab.etcdctl("node2", &["get", "health"]);
    lab.run(&["replace", "node1", "node3"]);
    lab.kopsrun(&["etcd", "status"]).is_shown_in(
        "disaster-recovery.md",
        "kopsrun etcd status -i inventory.yml",
    );
    let recover = [
        "recover",
        "--yes",
        "--accept-new-host-key=node1",
        "--accept-new-host-key=node3",
    ];
    lab.kopsrun(&recover)
        .says(0, &["the data on node2", "3 of 3 voters are healthy"]).is_shown_in("disaster-recovery.md", "kopsrun recover -i inventory.yml --accept-new-host-key node1 --accept-new-host-key node3 --yes");
    ClusterCheck::of(lab, &HOSTS[..3], &HOSTS)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("a recovery");
    lab.run(&["kubectl", "get", "configmap", "in-no-backup"]);
}

/// The controller manager gets the edit: a restart of the API server would only cost time.
fn edits_by_hand_stop_an_upgrade(lab: &TestLab) {
    lab.write("group_vars/all.yml", "provisioner: kubeadm\n");
    let (manifest, kubelet) = (
        "/etc/kubernetes/manifests/kube-controller-manager.yaml",
        "/var/lib/kubelet/config.yaml",
    );
    lab.sh("node2", &format!(
        "cp {manifest} {kubelet} /root; echo 'podPidsLimit: 200' >>{kubelet}; sed -i /^rotateCert/d {kubelet}; \
         sed -i 's/- --leader-elect=true/&\\n    - --terminated-pod-gc-threshold=10/; s/cpu: 200m/cpu: 210m/' {manifest}"
    ));
    let upgrade = [
        "upgrade",
        "--to",
        NEW,
        "--skip-check=backup",
        "--limit",
        "node2",
    ];
    let edits = [
        "node2: kube-controller-manager has --terminated-pod-gc-threshold=10",
        "resources.requests.cpu: \"210m\"",
        "node2: the kubelet has podPidsLimit: 200",
    ];
    lab.kopsrun(&[&upgrade[..], &["--yes"]].concat())
        .says(5, &edits)
        .says(5, &["--discard-edits"]);
    lab.succeed(&[&upgrade[..], &["--plan", "--discard-edits"]].concat())
        .says(0, &["will be lost on node2", "rotateCertificates"]);
    // As a kubeadm that can't read the ConfigMap which the first node of an upgrade has written.
    let kubeadm = "$(readlink -f $(command -v kubeadm))";
    lab.sh("node2", &format!("mount --bind /bin/false {kubeadm}"));
    lab.kopsrun(&[&upgrade[..], &["--plan"]].concat())
        .says(5, &edits);
    lab.sh("node2", &format!("umount {kubeadm}"));
    lab.sh(
        "node2",
        &format!(
            "cp /root/config.yaml {kubelet}; cp /root/kube-controller-manager.yaml {manifest}"
        ),
    );
}

fn it_is_upgraded_by_kubeadm(lab: &TestLab, hosts: &[&str]) {
    let variables = "provisioner: kubeadm\nkubeadm_ignore_preflight_errors: [all]\n";
    lab.write("group_vars/all.yml", variables);
    let (limit, count) = match hosts {
        [one] => (*one, "1 node"),
        _ => ("all", "4 nodes"),
    };
    // As Kubernetes' install guide says.
    lab.sh("node2", "apt-mark hold kubeadm kubelet");
    let upgrade = ["upgrade", "--to", NEW, "--yes", "--soak", "0"];
    lab.kopsrun(&[&upgrade[..], &["--skip-check=backup", "--limit", limit]].concat())
        .says(0, &[&format!("v1.34.3 runs on {count}, all healthy")]);
    let image = "grep -h image: /etc/kubernetes/manifests/kube-*.yaml";
    let images = lab.sh("node2", image);
    assert_eq!(images.matches(NEW).count(), 3, "{images}");
    assert_eq!(
        lab.sh("node2", "apt-mark showhold | xargs"),
        "kubeadm kubelet"
    );
}

#[test]
#[ignore = "the other layout of what etcd_upgrade does: make test-long"]
fn the_etcd_of_kubeadm_is_upgraded() {
    let lab = cluster("kubeadm-etcd", &HOSTS);
    let [a, b, c] = ["3.5.37", "36", "37"].map(|version| {
        format!(
            "--image={}",
            lab.run(&[&["etcd-image", version], &HOSTS[..3]].concat())
                .trim_end()
        )
    });
    lab.kopsrun(&["etcd", "upgrade", "--to", "3.7", &a, &b, &c])
        .says(5, &["kubeadm before 1.34"]);
    let upgrade = ["etcd", "upgrade", "--to", "3.6", "--yes", &a, &b];
    assert!(lab.kill_at(&upgrade, ("step_started", "node2-3.6.17", 3000)));
    println!("{}", lab.succeed(&upgrade));
    crate::etcd_upgrade::all_run(&lab, "3.6");
    ClusterCheck::of(&lab, &HOSTS[..3], &HOSTS).assert_healthy("an upgrade of etcd");
    let known = lab.run(&[
        "kubectl",
        "get",
        "-n",
        "kube-system",
        "cm/kubeadm-config",
        "-o",
        "yaml",
    ]);
    assert!(
        known.contains("imageTag: 3.6.17-0") && !known.contains("3.5.16"),
        "{known}"
    );
}
