//! What goes wrong while nodes are worked on. Whatever it is, the operation ends in a clean state and says what helps, and the same
//! command later goes to its end. Real Kubernetes on machines of the lab; needs root.

use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, ONE_PLANE, PLANES};
use crate::machines::{FinishedCommand, finish};
use serde_json::Value;
use std::fs;
use std::process::Child;
use std::time::Instant;

#[test]
#[ignore = "make test-long"]
fn a_node_that_cant_be_emptied_goes_back_into_service() {
    let cluster = KubeCluster::with_one_plane("full");
    cluster.serve_web();
    run_case!(pods_that_never_end(&cluster));
    run_case!(a_volume_that_never_comes_off(&cluster));
    run_case!(a_deletion_that_a_finalizer_holds(&cluster));
    ClusterCheck::new(&cluster, cluster.control_planes(), &ONE_PLANE[..3])
        .assert_healthy("two runs that were undone");
}

#[test]
#[ignore = "make test-long"]
fn whatever_goes_wrong_a_later_run_completes() {
    let cluster = KubeCluster::new("troubles");
    run_case!(notices_soon_that_a_host_is_gone(&cluster));
    cluster.serve_web();

    let node = run_case!(a_second_operator_and_an_api_server_that_dies_in_mid_drain(
        &cluster
    ));
    run_case!(a_node_that_never_gets_ready(&cluster, node));
    run_case!(ssh_that_is_lost_in_mid_join(&cluster, node));
    let gone = run_case!(a_host_that_restarts_in_mid_operation(&cluster));
    let mut nodes = NODES.to_vec();
    nodes.retain(|node| *node != gone);
    ClusterCheck::new(&cluster, &PLANES, &nodes).assert_healthy("all of that");
}

#[test]
#[ignore = "make test-long"]
fn an_api_server_that_stays_down_stops_each_later_run() {
    let cluster = KubeCluster::on("staysdown", NEW, &NODES[..4]);
    let lab = &cluster.0;
    let drop_ins = "/etc/systemd/system/kube-apiserver.service.d";
    let plant = format!(
        "mkdir -p {drop_ins}; printf '[Service]\\nExecStartPre=/bin/false\\n' >{drop_ins}/fault.conf; systemctl daemon-reload"
    );
    for host in ["node1", "node2"] {
        lab.sh(host, &plant);
    }
    // A healthy member of three may not leave.
    lab.sh("node3", "systemctl stop etcd");
    let process = || lab.sh("node2", "systemctl show -p MainPID kube-apiserver");
    let before = process();
    let remove = [
        "remove-node",
        "node3",
        "--yes",
        "--force",
        "--skip-check=backup",
    ];
    for _ in 0..2 {
        lab.kopsrun(&remove).says(3, &["node1", "kube-apiserver"]);
        assert_eq!(process(), before);
    }
    for host in ["node1", "node2"] {
        lab.sh(
            host,
            &format!("rm {drop_ins}/fault.conf; systemctl daemon-reload"),
        );
    }
    lab.succeed(&remove);
    for host in ["node1", "node2"] {
        let running = lab.sh(host, "pgrep -ax kube-apiserver");
        assert!(!running.contains("10.99.0.13:2379"), "{running}");
    }
    ClusterCheck::new(&cluster, &PLANES[..2], &["node1", "node2", "node4"])
        .assert_healthy("a repaired API server");
}

#[test]
#[ignore = "make test-long"]
fn doctor_names_a_scheduler_that_always_runs_but_never_for_long() {
    let cluster = KubeCluster::on("crashloop", NEW, &NODES[..4]);
    let lab = &cluster.0;
    let drop_ins = "/etc/systemd/system/kube-scheduler.service.d";
    let crash = r"[Unit]\nStartLimitIntervalSec=0\n[Service]\nRuntimeMaxSec=1\nKillSignal=KILL\nRestart=always\nRestartSec=0\n";
    let restart = "systemctl daemon-reload; systemctl restart kube-scheduler";
    lab.sh(
        "node2",
        &format!("mkdir -p {drop_ins}; printf '{crash}' >{drop_ins}/fault.conf; {restart}"),
    );
    // One look finds it between two starts about every other time, which proves nothing.
    for _ in 0..6 {
        lab.kopsrun(&["doctor"]).says(2, &["node2: kube-scheduler"]);
    }
    // A process that is only young is no fault.
    lab.sh("node2", &format!("rm {drop_ins}/fault.conf; {restart}"));
    let doctor = lab.kopsrun(&["doctor"]);
    assert!(!doctor.stdout.contains("node2: kube-scheduler"), "{doctor}");
}

#[test]
#[ignore = "make test-long"]
fn a_renewal_excuses_only_faults_from_before_its_first_try() {
    let cluster = KubeCluster::on("excuses", NEW, &NODES[..4]);
    let lab = &cluster.0;
    let renew = [
        "certs",
        "renew",
        "--only",
        "kubernetes",
        "--valid-for",
        "500d",
    ];
    let with = |option| [&renew[..], &[option]].concat();
    lab.sh("node2", "systemctl stop kube-scheduler");
    assert!(lab.kill_at(&with("--yes"), ("step_started", "renew-node1", 0)));
    lab.sh("node1", "systemctl stop kube-scheduler");
    let notes = [
        "node1: kube-scheduler is not running; it worked before an earlier try",
        "node2: kube-scheduler is not running; its control plane is not checked",
    ];
    lab.kopsrun(&with("--plan")).says(0, &notes);
    lab.kopsrun(&with("--yes"))
        .says(0, &["the control plane of node2 was unhealthy before"]);
    lab.sh("node1", "systemctl is-active kube-scheduler");
    lab.sh("node2", "systemctl start kube-scheduler");
    ClusterCheck::new(&cluster, &PLANES, &NODES[..4]).assert_healthy("a repeated renewal");
}

#[test]
#[ignore = "make test-long"]
fn a_new_machine_is_prepared_only_when_the_old_kubelet_is_silent() {
    let cluster = KubeCluster::with_one_plane("justdied");
    let lab = &cluster.0;
    let replace = [
        "replace-node",
        "node4",
        "--yes",
        "--accept-new-host-key=node4",
    ];
    // A stand-in for the old kubelet at another address: the lab can't move a running machine.
    let renew_lease = || {
        let now = format!("{:.6}", jiff::Timestamp::now());
        let patch = serde_json::json!({ "spec": { "renewTime": now } }).to_string();
        cluster.kubectl(&["-n=kube-node-lease", "patch", "lease/node4", "-p", &patch]);
    };

    renew_lease();
    lab.run(&["replace", "node4"]);
    let mut run = lab.start(&replace);
    while run.try_wait().expect("a child").is_none() {
        renew_lease();
        std::thread::sleep(std::time::Duration::from_secs(3));
    }
    assert_eq!(run.wait().expect("it has ended").code(), Some(5));
    assert!(lab.recorded("step_failed", "wait-lease"));
    assert!(!lab.recorded("step_started", "prepare-machine"));

    // No intent is saved yet, and the next run must accept the prepared machine all the same.
    assert!(lab.kill_at(&replace, ("step_started", "wait-unreachable", 0)));
    assert!(lab.recorded("step_succeeded", "prepare-machine"));
    lab.succeed(&replace).says(0, &["node4 is Ready"]);
    ClusterCheck::new(&cluster, cluster.control_planes(), &ONE_PLANE)
        .assert_healthy("a replacement");
}

/// After six seconds instead of 45; a busy machine may be silent for three.
fn notices_soon_that_a_host_is_gone(cluster: &KubeCluster) {
    let text = fs::read_to_string(cluster.0.inventory()).expect("an inventory");
    let (from, alive) = (
        "ansible_ssh_common_args: ",
        "-o ServerAliveInterval=2 -o ServerAliveCountMax=3 ",
    );
    let text = text.replacen(from, &format!("{from}{alive}"), 1);
    assert!(text.contains(alive), "{text}");
    fs::write(cluster.0.inventory(), text).expect("written");
}

/// A worker with pods of the application.
fn busy(cluster: &KubeCluster) -> &'static str {
    let workers = ["node4", "node5", "node6"];
    let busy = workers.into_iter().find(|node| cluster.pods_on(node) > 0);
    busy.expect("a worker with pods")
}

/// kopsrun, until its newest run has begun this step.
fn until_it_is_at(cluster: &KubeCluster, words: &[&str], step: &str) -> Child {
    let earlier = cluster.0.runs().len();
    let mut child = cluster.0.start(words);
    cluster.until(step, || {
        cluster.0.runs().len() > earlier && cluster.0.recorded("step_started", step)
    });
    assert!(child.try_wait().expect("a child").is_none(), "it has ended");
    child
}

fn ended(child: Child) -> FinishedCommand {
    let begin = Instant::now();
    FinishedCommand::of(
        &child.wait_with_output().expect("its output"),
        begin.elapsed(),
    )
}

/// Its hook asks an address that swallows everything: somebody said so to the workers.
const STUBBORN: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: stubborn}
spec:
  selector: {matchLabels: {app: stubborn}}
  template:
    metadata: {labels: {app: stubborn}}
    spec:
      terminationGracePeriodSeconds: 3600
      containers:
      - {name: stubborn, image: lab/idle:1, lifecycle: {preStop: {httpGet: {host: 10.99.0.250, port: 80}}}}
"#;

fn pods_that_never_end(cluster: &KubeCluster) {
    let lab = &cluster.0;
    for worker in ["node4", "node5", "node6"] {
        let swallow = "dev=$(ip -o route get 10.99.0.250 | sed 's/.* dev \\([^ ]*\\).*/\\1/'); \
             ip neigh replace 10.99.0.250 lladdr 02:00:00:00:00:fa dev $dev nud permanent";
        lab.sh(worker, swallow);
    }
    cluster.apply(STUBBORN);
    let running = "jsonpath={.items[?(@.status.phase=='Running')].spec.nodeName}";
    let place = || cluster.kubectl(&["get", "pods", "-l", "app=stubborn", "-o", running]);
    cluster.until("it runs", || !place().is_empty());
    let node = place();
    let drain = ["node", "drain", &node, "--yes"];
    let ran = lab.kopsrun(&[&drain[..], &["--drain-timeout", "8s"]].concat());
    ran.says(
        2,
        &[
            "default/stubborn-",
            "stuck in Terminating",
            "journalctl -u kubelet",
            "is uncordoned",
        ],
    );
    assert!(
        !ran.text().contains("relax the PodDisruptionBudget"),
        "{ran}"
    );
    assert!(!cluster.cordoned(&node));
    cluster.kubectl(&["delete", "deployment", "stubborn"]);
    let by_force = ["--force", "--grace-period=0"];
    let delete = ["delete", "pods", "-l", "app=stubborn"];
    cluster.kubectl(&[&delete[..], &by_force].concat());
    lab.succeed(&drain);
    lab.succeed(&["node", "uncordon", &node]);
    cluster.all_available();
}

/// No attacher takes it off again.
fn attach_volume(cluster: &KubeCluster, node: &str) {
    cluster.apply(&format!(
        r#"
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {{name: stuck}}
spec: {{attacher: none, nodeName: {node}, source: {{persistentVolumeName: data-of-web}}}}
"#
    ));
}

fn a_volume_that_never_comes_off(cluster: &KubeCluster) {
    let (lab, workers) = (&cluster.0, ["node4", "node5", "node6"]);
    let node = workers.into_iter().min_by_key(|node| cluster.pods_on(node));
    let node = node.expect("a worker");
    attach_volume(cluster, node);
    let remove = ["remove-node", node, "--yes", "--drain-timeout", "3s"];
    lab.kopsrun(&remove).says(
        2,
        &[
            &format!("volumes are still attached to {node}: data-of-web"),
            "kubectl describe volumeattachment",
            "is uncordoned",
        ],
    );
    assert!(!cluster.cordoned(node));
    cluster.kubectl(&["delete", "volumeattachment", "stuck", "--wait=false"]);
    cluster.all_available();
}

fn a_deletion_that_a_finalizer_holds(cluster: &KubeCluster) {
    let finalizers = |list: &str| {
        cluster.kubectl(&[
            "patch",
            "node",
            "node6",
            "-p",
            &format!(r#"{{"metadata":{{"finalizers":{list}}}}}"#),
        ])
    };
    finalizers(r#"["example.com/keep"]"#);
    cluster.0.succeed(&["node", "drain", "node6", "--yes"]);
    cluster.0.succeed(&["node", "uncordon", "node6"]);
    let remove = ["remove-node", "node6", "--yes", "--drain-timeout", "2s"];
    let stuck = cluster.0.kopsrun(&remove);
    stuck.says(3, &["can't be undone and is waiting", "example.com/keep"]);
    assert!(cluster.cordoned("node6"));
    // A later run that fails at an earlier step must not let pods in either.
    cluster.0.sh("node6", "systemctl start kubelet");
    attach_volume(cluster, "node6");
    let again = cluster.0.kopsrun(&remove);
    again.says(3, &["can't be undone", "example.com/keep"]);
    assert!(cluster.cordoned("node6"));
    cluster.kubectl(&["delete", "volumeattachment", "stuck", "--wait=false"]);
    cluster.0.sh("node6", "systemctl stop kubelet");
    finalizers("null");
    cluster.0.follow_hint(&stuck, "resume");
}

/// The node that it removes.
fn a_second_operator_and_an_api_server_that_dies_in_mid_drain(
    cluster: &KubeCluster,
) -> &'static str {
    let (lab, node) = (&cluster.0, busy(cluster));
    cluster.must_be_there(3);
    let status = lab.succeed(&["status", "--output", "json"]);
    let status: Value = serde_json::from_str(&status.stdout).expect("JSON");
    let through = status["kubernetes"]["through"].as_str().expect("a host");
    let remove = ["remove-node", node, "--yes", "--skip-check=downtime"];
    let first = until_it_is_at(cluster, &remove, "drain");
    lab.kopsrun(&remove).says(6, &["remove-node", "since"]);
    // Another controller knows nothing of the lock here; the cluster itself tells it.
    let elsewhere = tempfile::tempdir().expect("a directory");
    let mut other = lab.command(&remove);
    finish(other.env("XDG_STATE_HOME", elsewhere.path()))
        .says(6, &["the cluster is locked by", "remove-node", "since"]);

    // The one that it speaks to; systemd starts it again.
    lab.sh(through, "systemctl kill --signal KILL kube-apiserver");
    cluster.must_be_there(2);
    ended(first).says(0, &["is removed from the cluster"]);
    cluster.all_available();
    node
}

fn a_node_that_never_gets_ready(cluster: &KubeCluster, node: &str) {
    let lab = &cluster.0;
    // The network plugin doesn't start on it.
    cluster.apply(&format!(
        r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: network, namespace: kube-system}}
spec:
  selector: {{matchLabels: {{app: network}}}}
  template:
    metadata: {{labels: {{app: network}}}}
    spec:
      nodeSelector: {{kubernetes.io/hostname: {node}}}
      hostNetwork: true
      priorityClassName: system-node-critical
      tolerations: [{{operator: Exists}}]
      containers: [{{name: network, image: lab/idle:1, readinessProbe: {{tcpSocket: {{port: 1}}, periodSeconds: 1}}}}]
"#
    ));
    let add = ["add-node", node, "--yes", "--ready-timeout", "40s"];
    lab.kopsrun(&add).says(
        2,
        &[
            &format!("{node} isn't healthy after 40 s: the pod kube-system/network-"),
            "was removed again",
            "kopsrun resume",
        ],
    );
    let nodes = cluster.kubectl(&["get", "nodes", "-o", "name"]);
    assert!(!nodes.contains(node), "{nodes}");
    let kubelet = lab.sh(node, "systemctl is-active kubelet; exit 0");
    assert_eq!(kubelet, "inactive");
    cluster.kubectl(&["delete", "daemonset", "network", "-n", "kube-system"]);
}

fn ssh_that_is_lost_in_mid_join(cluster: &KubeCluster, node: &str) {
    let lab = &cluster.0;
    let add = ["add-node", node, "--yes", "--ready-timeout", "40s"];
    let step = format!("join-{node}");
    let joining = until_it_is_at(cluster, &add, &step);
    lab.run(&["cut", node]);
    let ran = ended(joining);
    lab.run(&["heal", node]);
    ran.says(3, &[node, "kopsrun resume"]);
    lab.kopsrun(&["resume", "last", "--yes"])
        .says(0, &[&format!("{node}: Ready and schedulable")]);
    cluster.all_available();
}

/// Returns which it was: it is no node any more.
fn a_host_that_restarts_in_mid_operation(cluster: &KubeCluster) -> &'static str {
    let (lab, node) = (&cluster.0, busy(cluster));
    cluster.must_be_there(3);
    let remove = ["remove-node", node, "--yes", "--skip-check=downtime"];
    let removing = until_it_is_at(cluster, &remove, "drain");
    lab.run(&["kill", node]);
    lab.run(&["on", node]);
    cluster.must_be_there(2);
    ended(removing).says(0, &["is removed from the cluster"]);
    let kubelet = lab.sh(node, "systemctl is-active kubelet; exit 0");
    assert_eq!(kubelet, "inactive");
    cluster.all_available();
    node
}
