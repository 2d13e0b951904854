//! Nodes of Kubernetes on six machines. Needs root and the lab.

use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD, PLANES, ReplicaWatch};
use crate::machines::{FinishedCommand, mode};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};

fn json(ran: &FinishedCommand) -> Value {
    serde_json::from_str(&ran.stdout).unwrap_or_else(|error| panic!("{error}: {ran}"))
}

pub fn drains_keep_to_budgets_and_consent(cluster: &KubeCluster) {
    run_case!(status_is_one_screen(cluster));
    run_case!(other_programs_get_in(cluster));
    run_case!(a_budget_that_allows_nothing_is_named(cluster));
    run_case!(nothing_is_lost_without_consent(cluster));
    cluster.kubectl(&["delete", "pod/alone"]);
}

#[test]
#[ignore = "make test-long"]
fn workers_are_removed_while_a_service_goes_on() {
    let cluster = KubeCluster::new("kubernetes");
    cluster.serve_web();
    let watch = ReplicaWatch::start(&cluster);
    run_case!(a_drain_goes_on_without_the_api_server_that_it_began_with(
        &cluster
    ));
    run_case!(a_worker_is_removed_whenever_kopsrun_is_killed(&cluster));
    let (fewest, _) = watch.fewest();
    assert!(fewest >= 2, "{fewest} replicas at worst");

    run_case!(a_dead_worker_is_removed(&cluster));
    ClusterCheck::new(&cluster, &PLANES, &NODES[..4]).assert_healthy("two workers have left");
    run_case!(a_stranger_begins_with_one_address(&cluster));
}

#[test]
#[ignore = "make test-long"]
fn init_keeps_the_user_and_the_bastion_of_an_alias() {
    let mut cluster = KubeCluster::on("alias", NEW, &["node1", "node4"]);
    cluster.0.more(&["node9"]);
    cluster.kubectl(&[
        "label",
        "node",
        "node1",
        "node-role.kubernetes.io/control-plane=",
    ]);
    let lab = &cluster.0;
    lab.write(".ssh/known_hosts", &lab.run(&["known-hosts"]));
    let login = format!("  User ops\n  IdentityFile {}\n", lab.ssh_key().display());
    let first = format!("Host first\n  HostName 10.99.0.11\n{login}");
    let bastion = format!("Host gate\n  HostName 10.99.0.19\n{login}");
    lab.require_bastion(Some("node9"));

    lab.write_ssh_config(&format!("{first}  ProxyJump gate\n{bastion}"));
    lab.bare(&["init", "--host=first", "--output-file=found.yml"])
        .says(0, &["login works on 2 of 2 hosts"]);
    lab.bare(&["status", "-i", "found.yml"])
        .says(0, &["2 of 2 nodes ready", "1 of 1 voter healthy"]);

    // This route leads to one machine only.
    let fixed = "  ProxyCommand ssh -W 10.99.0.11:%p gate\n";
    lab.write_ssh_config(&format!("{first}{fixed}{bastion}"));
    lab.bare(&["init", "--host=first", "--output-file=lost.yml", "-T3"])
        .says(2, &["the login works on none of its hosts"]);
}

/// No inventory, only a host that SSH knows. What is found there is enough to work with.
fn a_stranger_begins_with_one_address(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let inventory = fs::read_to_string(lab.inventory()).expect("an inventory");
    let mut lines = inventory.lines();
    let key = lines.find_map(|line| line.trim().strip_prefix("ansible_ssh_private_key_file: "));
    let known = fs::read_to_string(lab.known_hosts()).expect("keys");
    lab.write(".ssh/known_hosts", &known);
    let config = format!("Host *\n  IdentityFile {}\n", key.expect("a key"));
    lab.write_ssh_config(&config);
    let init = [
        "init",
        "--installer",
        "kubeadm",
        "--host",
        "10.99.0.12",
        "-u",
        "root",
        "--output-file",
        "found.yml",
    ];
    lab.bare(&init)
        .says(0, &["found.yml: 4 hosts", "kopsrun doctor"]);
    lab.bare(&init).says(5, &["already exists"]);
    lab.bare(&["status", "-i", "found.yml"])
        .says(0, &["4 of 4 nodes ready", "3 of 3 voters healthy"]);
    lab.sh("node4", "systemctl stop kubelet");
    // A worker that really is a member, as in kubespray's sample inventory.
    let taint = "node-role.kubernetes.io/control-plane:NoSchedule";
    cluster.kubectl(&["taint", "node", "node3", &format!("{taint}-")]);
    lab.bare(&[&init[..8], &["mixed.yml"]].concat())
        .says(0, &["mixed.yml: 4 hosts"]);
    cluster.kubectl(&["taint", "node", "node3", taint]);
    lab.bare(&["exec", "etcd:&kube_node", "-m", "ping", "-i", "mixed.yml"])
        .says(0, &["node3"]);
    cluster.kubectl(&["cordon", "node2"]);
    cluster.until("the node is silent", || {
        let line = cluster.kubectl(&["get", "node", "node4", "--no-headers"]);
        line.contains("NotReady")
    });
    lab.bare(&["doctor", "-i", "found.yml"]).says(
        2,
        &[
            "the kubelet has stopped reporting",
            "unschedulable: cordoned by kubectl",
            "no backup on this controller",
        ],
    );
}

fn status_is_one_screen(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.succeed(&["node", "cordon", "node4"]);
    lab.succeed(&["node", "label", "node4", "disk=ssd"]);
    lab.kopsrun(&["status"]).says(
        0,
        &[
            "node4  Ready, cordoned by ",
            "control-plane,etcd",
            OLD,
            "6 of 6 nodes ready",
            "3 of 3 voters healthy, failure tolerance 1",
            "the first expires in",
            "NONE on this controller",
        ],
    );
    let all = json(&lab.succeed(&["status", "--output", "json"]));
    let node4 = &all["kubernetes"]["nodes"][3];
    assert_eq!(node4["name"], "node4");
    assert_eq!(node4["ready"], "True");
    assert_eq!(node4["cordoned"]["ours"], true);
    lab.succeed(&["node", "uncordon", "node4"]);
    assert!(!cluster.cordoned("node4"));
}

fn a_budget_that_allows_nothing_is_named(cluster: &KubeCluster) {
    cluster.must_be_there(3);
    let node = ["node4", "node5", "node6"]
        .into_iter()
        .find(|n| cluster.pods_on(n) > 0);
    let node = node.expect("a worker with pods");
    let before = cluster.pods_on(node);
    let drain = ["node", "drain", node, "--yes"];
    cluster
        .0
        .kopsrun(&drain)
        .says(5, &["web-budget", "never allows an eviction"])
        .is_shown_in(
            "troubleshooting.md",
            "kopsrun node drain node4 -i inventory.yml --yes",
        );
    cluster
        .0
        .kopsrun(&[&drain[..], &["--drain-timeout=2s", "--skip-check=downtime"]].concat())
        .says(
            2,
            &[
                "PodDisruptionBudget web-budget of Deployment default/web blocks the eviction",
                "is uncordoned",
            ],
        );
    assert!(!cluster.cordoned(node));
    assert_eq!(cluster.pods_on(node), before);
    cluster.must_be_there(2);
}

fn nothing_is_lost_without_consent(cluster: &KubeCluster) {
    let lab = &cluster.0;
    cluster.apply(
        r#"
apiVersion: v1
kind: Pod
metadata: {name: alone}
spec:
  nodeName: node4
  terminationGracePeriodSeconds: 1
  containers: [{name: alone, image: lab/idle:1}]
"#,
    );
    lab.kopsrun(&["node", "drain", "node4", "--yes"])
        .says(5, &["default/alone", "--force"]);
    // Somebody else is at work on another node.
    cluster.kubectl(&["cordon", "node5"]);
    lab.kopsrun(&["node", "drain", "node4", "--yes", "--force"])
        .says(5, &["node5 is cordoned by kubectl"]);
    cluster.kubectl(&["uncordon", "node5"]);
    assert!(!cluster.cordoned("node4"));
}

fn a_drain_goes_on_without_the_api_server_that_it_began_with(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let through = json(&lab.kopsrun(&["status", "--output", "json"]));
    let through = through["kubernetes"]["through"]
        .as_str()
        .expect("a host")
        .to_owned();
    let drain = ["node", "drain", "node4", "--yes", "--force"];
    assert!(
        lab.kill_at(&drain, ("step_started", "drain", 0)),
        "it was quicker"
    );
    lab.sh(&through, "systemctl stop kube-apiserver");
    // Its kubelet knows no other API server. A node that falls silent during the drain would make the cluster worse than before.
    cluster.until("its node is silent", || {
        lab.kopsrun(&["status"])
            .text()
            .contains("5 of 6 nodes ready")
    });
    let ran = lab.kopsrun(&drain);
    lab.sh(&through, "systemctl start kube-apiserver");
    ran.says(0, &["node4 is drained"]);
    // The kubelet may take a minute to notice that its API server is back.
    cluster.until("its node is back", || {
        let status = lab.kopsrun(&["status"]);
        status.text().contains("6 of 6 nodes ready")
    });
    assert_eq!(cluster.pods_on("node4"), 0);
    lab.succeed(&["node", "uncordon", "node4"]);
    // A drain without pods doesn't list all nodes, and still sees the cordon.
    cluster.kubectl(&["cordon", "node5"]);
    lab.kopsrun(&[
        "node",
        "drain",
        "node4",
        "--plan",
        "--pod-selector",
        "app=none",
    ])
    .says(5, &["node5 is cordoned by kubectl"]);
    cluster.kubectl(&["uncordon", "node5"]);
    cluster.all_available();
}

fn a_worker_is_removed_whenever_kopsrun_is_killed(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.kopsrun(&["remove-node", "node1", "--yes"])
        .says(5, &["2 voters would be left"]);
    lab.kopsrun(&["replace-node", "node5", "--yes"])
        .says(5, &["node5 is healthy", "--with"]);
    // A volume that takes its time to come off.
    cluster.apply(
        r#"
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: slow}
spec: {attacher: none, nodeName: node5, source: {persistentVolumeName: data-of-web}}
"#,
    );
    let remove = ["remove-node", "node5", "--yes"];
    assert!(
        lab.kill_at(&remove, ("step_started", "volumes", 300)),
        "it didn't wait"
    );
    assert!(
        cluster
            .kubectl(&["get", "node", "node5", "-o", "name"])
            .contains("node5")
    );
    cluster.kubectl(&["delete", "volumeattachment", "slow"]);
    for step in ["stop-kubelet", "delete-node", "reset"] {
        lab.kill_at(&remove, ("step_started", step, 0));
    }
    lab.kopsrun(&remove)
        .says(0, &["node5 is removed from the cluster"]);
    assert!(
        !cluster
            .kubectl(&["get", "nodes", "-o", "name"])
            .contains("node5")
    );
    let kubelet = "systemctl is-active kubelet; ls /etc/kubernetes/kubelet.conf 2>&1; exit 0";
    let kubelet = lab.sh("node5", kubelet);
    assert!(
        kubelet.contains("inactive") && kubelet.contains("No such file"),
        "{kubelet}"
    );
    let proxy = "systemctl is-active kube-proxy; systemctl is-enabled kube-proxy; exit 0";
    let proxy = lab.sh("node5", proxy);
    assert!(
        ["inactive\ndisabled", "failed\ndisabled"].contains(&proxy.as_str()),
        "{proxy}"
    );
    cluster.all_available();
}

fn a_dead_worker_is_removed(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.run(&["kill", "node6"]);
    let remove = ["remove-node", "node6", "--yes"];
    // Its kubelet spoke a moment ago.
    lab.kopsrun(&remove).says(5, &["unreachable over SSH"]);
    cluster.until("the node is silent", || {
        cluster
            .kubectl(&["get", "node", "node6", "--no-headers"])
            .contains("NotReady")
    });
    lab.kopsrun(&remove).says(5, &["--fenced"]);
    let fenced = [&remove[..], &["--fenced", remove[1]]].concat();
    lab.kopsrun(&fenced)
        .says(0, &["node6 is removed from the cluster"]);
    cluster.all_available();
}

fn other_programs_get_in(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let file = lab.home().join("access/admin.conf");
    let path = file.to_str().expect("a path");
    let other = "kind: Config\nclusters: [{name: other, cluster: {server: 'https://other'}}]\n";
    lab.write("access/admin.conf", other);
    for _ in 0..2 {
        lab.succeed(&["access", "kubeconfig", "--output-file", path]);
    }
    let merged = std::fs::read_to_string(&file).expect("a kubeconfig");
    assert!(merged.contains("https://other") && merged.matches("server: ").count() == 2);
    assert_eq!(mode(&file), 0o600);
    assert_eq!(
        fs::read_to_string(format!("{path}.bak")).expect("a copy"),
        other
    );
    lab.kopsrun(&["status", "--kubeconfig", path])
        .says(0, &["6 of 6 nodes ready"]);

    let mut tunnel = lab.start(&["access", "tunnel", "api"]);
    let mut lines = BufReader::new(tunnel.stdout.take().expect("its output")).lines();
    let access = lines.find_map(|line| {
        line.ok()?
            .strip_prefix("export KUBECONFIG=")
            .map(str::to_owned)
    });
    let access = access.expect("a kubeconfig");
    let ran = lab.kopsrun(&[
        "node",
        "label",
        "node4",
        "through=tunnel",
        "--kubeconfig",
        &access,
    ]);
    tunnel.kill().expect("it runs");
    tunnel.wait().expect("it ends");
    ran.says(0, &["node4 is labelled"]);
    assert_eq!(mode(access.as_ref()), 0o600);
}
