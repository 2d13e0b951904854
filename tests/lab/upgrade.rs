//! Six nodes of Kubernetes go to the next version. Needs root and the lab.

use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD, ObjectWriter, PLANES};
use crate::machines::{TestLab, every_step};

const LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const FOUR_WORKERS: [&str; 5] = ["node1", "node4", "node5", "node6", "node7"];

/// What is given to every upgrade here. Nobody watches a node for longer than it takes to be fit.
fn upgrade<'a>(more: &[&'a str]) -> Vec<&'a str> {
    [&["upgrade", "--to", NEW, "--yes", "--soak", "0"], more].concat()
}

/// Two of the four services show as much, and are brought in half the time.
pub fn provide_new_version(lab: &TestLab) {
    let variables = format!(
        "provisioner: binaries\nkubernetes_programs: {}kubernetes_services: [kube-apiserver, kubelet]\n",
        lab.run(&["fetch-kubernetes", NEW])
    );
    lab.write("group_vars/all.yml", &variables);
}

impl KubeCluster {
    /// Versions of the kubelets, in the order of the nodes.
    pub fn kubelets(&self) -> String {
        let path = "jsonpath={.items[*].status.nodeInfo.kubeletVersion}";
        self.kubectl(&["get", "nodes", "-o", path])
    }

    /// Nothing is left of what an upgrade does to nodes for a while.
    #[track_caller]
    pub fn nobody_is_held(&self) {
        let held = self.kubectl(&["get", "nodes", "-l", LABEL, "-o", "name"]);
        assert_eq!(held, "");
        let taints = self.kubectl(&["get", "nodes", "-o=jsonpath={..taints}"]);
        assert!(!taints.contains("kopsrun.io"), "{taints}");
        assert!(NODES.iter().all(|node| !self.cordoned(node)));
    }
}

pub fn upgrade_survives_kills_and_broken_nodes(cluster: &KubeCluster) {
    let lab = &cluster.0;
    provide_new_version(lab);
    run_case!(what_would_break_is_refused(cluster));
    let first = run_case!(the_leader_of_etcd_comes_last(cluster));
    if every_step() {
        run_case!(a_node_with_a_dead_proxy_is_not_drained(cluster));
    }

    let writer = ObjectWriter::start(cluster);
    run_case!(control_planes_whenever_kopsrun_is_killed(cluster, &first));
    run_case!(a_blocked_budget_leaves_the_node_in_service(cluster));
    run_case!(a_node_that_never_gets_ready_goes_back(cluster));
    let hook = "- copy: {content: '{{ kopsrun_step }}', dest: /root/after}\n";
    let hook = lab.write("hooks/after.yml", hook);
    let hook = hook.to_str().expect("a path");
    lab.kopsrun(&upgrade(&[
        "--max-unavailable",
        "70%",
        "--after-node",
        hook,
    ]))
    .says(0, &["v1.34.3 runs on 3 nodes, all healthy"]);
    for node in ["node5", "node6"] {
        assert_eq!(lab.sh(node, "cat /root/after"), "upgrade-node5+node6");
    }
    crate::settings::assert_no_write_failed(writer, cluster);

    assert_eq!(cluster.kubelets(), [NEW; 6].join(" "));
    cluster.nobody_is_held();
    lab.kopsrun(&upgrade(&["--skip-check=backup"]))
        .says(0, &["all selected nodes already run this version"]);
}

#[test]
#[ignore = "make test-long"]
fn a_slow_worker_does_not_hold_up_the_others() {
    let cluster = KubeCluster::on("upgrade-slow", OLD, &FOUR_WORKERS);
    let lab = &cluster.0;
    provide_new_version(lab);
    locked_feature_gate_stops_the_upgrade(lab, "node6");
    // node4 is the canary. node5 has its place, without a cordon yet, until node7 has its new version.
    lab.write(
        "before.yml",
        "
- file: {path: /root/before, state: touch}
- wait_for: {path: /root/after, timeout: 600}
  delegate_to: node7
  when: kopsrun_node == 'node5'
",
    );
    lab.write("after.yml", "- file: {path: /root/after, state: touch}");
    lab.kopsrun(&upgrade(&[
        "--skip-check=backup",
        "--skip-check=trial-start",
        "--max-unavailable=2",
        "--before-node=before.yml",
        "--after-node=after.yml",
    ]))
    .says(
        0,
        &[
            "(up to 2 at a time)",
            "node6: done (1 of 3)",
            "5 nodes, all healthy",
        ],
    );
    let time = |host: &str, file: &str| lab.sh(host, &format!("date +%s%N -r {file}"));
    assert!(
        time("node4", "after") < time("node5", "before"),
        "the canary is alone"
    );
    assert!(
        time("node6", "after") < time("node7", "before"),
        "two at a time"
    );
    assert_eq!(cluster.kubelets(), [NEW; 5].join(" "));
    ClusterCheck::new(&cluster, &PLANES[..1], &FOUR_WORKERS).assert_healthy("an upgrade");
}

#[test]
#[ignore = "it waits for time limits: make test-long"]
fn a_worker_that_fails_after_its_upgrade_stops_the_others() {
    let cluster = KubeCluster::on("upgrade-late", OLD, &FOUR_WORKERS);
    let lab = &cluster.0;
    provide_new_version(lab);
    // Kubernetes notices it after 24 s. The budget then has room for node7.
    lab.write(
        "after.yml",
        "
- shell: systemctl stop kubelet; sleep 45
  delegate_to: node4
  when: kopsrun_node in ['node5', 'node6']
",
    );
    lab.kopsrun(&upgrade(&[
        "--skip-check=backup",
        "--skip-check=trial-start",
        "--max-unavailable=2",
        "--after-node=after.yml",
    ]))
    .says(2, &["NotReady since their change: node4"]);
    assert_eq!(cluster.kubelets(), [NEW, NEW, NEW, NEW, OLD].join(" "));
    assert!(!cluster.cordoned("node7"));
}

fn what_would_break_is_refused(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.kopsrun(&upgrade(&["--limit", "node4"])).says(
        5,
        &[
            "the API server on node1 runs v1.33.4",
            "version-skew-policy",
        ],
    );
    lab.kopsrun(&["upgrade", "--to", "v1.35.0", "--yes"])
        .says(5, &["one minor version at a time", "--via v1.34.N"]);
    lab.kopsrun(&upgrade(&[])).says(
        5,
        &["no verified backup of this cluster", "--skip-check=backup"],
    );
    lab.succeed(&["backup", "create"]);
    lab.kopsrun(&upgrade(&[]))
        .says(5, &["no verified backup of this cluster"]);
    lab.succeed(&["backup", "drill", "--depth=etcd"]);
    // kured restarts a machine.
    cluster.apply(r#"
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: kured
  namespace: kube-system
  annotations: {weave.works/kured-node-lock: '{"nodeID":"node6","created":"2026-01-01T00:00:00Z","TTL":0}'}
spec:
  selector: {matchLabels: {app: kured}}
  template:
    metadata: {labels: {app: kured}}
    spec: {nodeSelector: {none: here}, containers: [{name: kured, image: lab/idle:1}]}
"#);
    lab.kopsrun(&upgrade(&[])).says(
        5,
        &["kured is rebooting node6", "--skip-check=other-operators"],
    );
    cluster.kubectl(&["delete", "daemonset", "kured", "-n", "kube-system"]);
}

/// Says who comes first.
fn the_leader_of_etcd_comes_last(cluster: &KubeCluster) -> String {
    let ran = cluster.0.kopsrun(&upgrade(&["--plan", "-v"]));
    ran.says(0, &["is recent and verified", "nothing was changed"]);
    assert_eq!(cluster.kubelets(), [OLD; 6].join(" "));
    let steps = ran
        .stdout
        .lines()
        .filter_map(|line| line.split_once(": cordon, drain"));
    let order: Vec<&str> = steps
        .filter_map(|(before, _)| before.split_whitespace().last())
        .collect();
    let members = cluster.0.succeed(&["etcd", "status"]).stdout;
    let leader = members.lines().find(|line| line.contains("  leader  "));
    let leader = leader
        .and_then(|line| line.split_whitespace().next())
        .expect("a leader");
    assert_eq!(order[2], leader.replace("etcd", "node"), "{ran}");
    assert_eq!(order[3..], NODES[3..]);
    order[0].to_owned()
}

/// Its test pod is tried for minutes.
fn a_node_with_a_dead_proxy_is_not_drained(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.sh(
        "node3",
        "systemctl stop kube-proxy; iptables -t nat -F KUBE-SERVICES",
    );
    lab.kopsrun(&upgrade(&["--limit", "node3"]))
        .says(2, &["a test pod doesn't resolve", "node3 was not drained"]);
    cluster.nobody_is_held();
    lab.sh("node3", "systemctl start kube-proxy");
}

/// In the middle of a step, and on request at every boundary between steps. Nobody but the next run has to mend anything.
fn control_planes_whenever_kopsrun_is_killed(cluster: &KubeCluster, first: &str) {
    let lab = &cluster.0;
    let first = format!("upgrade-{first}");
    let control_planes = upgrade(&["--limit", "node1,node2,node3"]);
    let moment = ("step_started", first.as_str(), 1500);
    assert!(lab.kill_at(&control_planes, moment), "it was quicker");
    if every_step() {
        // Each run compares what lies on the machines.
        lab.kill_after_each_step(&control_planes, &["stage", "trial"]);
    } else {
        lab.succeed(&control_planes);
    }
    assert_eq!(cluster.kubelets(), [[NEW; 3], [OLD; 3]].concat().join(" "));
    cluster.nobody_is_held();
}

fn a_blocked_budget_leaves_the_node_in_service(cluster: &KubeCluster) {
    cluster.all_available();
    cluster.must_be_there(3);
    let lab = &cluster.0;
    lab.kopsrun(&upgrade(&[]))
        .says(5, &["never allows an eviction"]);
    let ran = lab.kopsrun(&upgrade(&["--drain-timeout=2s", "--skip-check=downtime"]));
    ran.says(
        2,
        &[
            "PodDisruptionBudget web-budget of Deployment default/web blocks the eviction",
            "is uncordoned",
        ],
    );
    cluster.must_be_there(2);
    cluster.nobody_is_held();
    assert_eq!(cluster.kubelets(), [[NEW; 3], [OLD; 3]].concat().join(" "));
}

fn a_node_that_never_gets_ready_goes_back(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let hook = lab.write(
        "hooks/before.yml",
        "- command: mv /etc/kubernetes/kubelet.conf /root/{{ kopsrun_node }}.conf\n",
    );
    let hook = hook.to_str().expect("a path");
    let broken = [
        "--limit",
        "node4",
        "--before-node",
        hook,
        "--ready-timeout",
        "4s",
    ];
    lab.kopsrun(&upgrade(&broken)).says(
        3,
        &[
            "node4 isn't healthy after 4 s",
            "kopsrun upgrade --rollback --to v1.33.4 --limit node4",
        ],
    );
    assert!(cluster.cordoned("node4"), "nothing is to run there");
    lab.sh("node4", "mv /root/node4.conf /etc/kubernetes/kubelet.conf");
    let back = [
        "upgrade",
        "--rollback",
        "--to",
        OLD,
        "--limit",
        "node4",
        "--yes",
        "--soak",
        "0",
    ];
    lab.kopsrun(&back).says(0, &["v1.33.4 runs on 1 node,"]);
    // A version that it never had is missed before the drain.
    lab.kopsrun(&back.map(|word| if word == OLD { "v1.33.1" } else { word }))
        .says(2, &["Check that the host has the target version"]);
    cluster.nobody_is_held();
}

/// The kubelet of `OLD` accepts this value, and that of `NEW` doesn't start with it.
pub fn locked_feature_gate_stops_the_upgrade(lab: &TestLab, host: &str) {
    let config = lab.sh(
        host,
        r"tr '\0' '\n' </proc/$(pidof kubelet)/cmdline | sed -n 's/^--config=//p'",
    );
    lab.sh(host, &format!(r"cp {config} /root/kubelet.yaml; printf 'featureGates:\n  NodeSwap: false\n' >>{config}"));

    lab.kopsrun(&upgrade(&["--skip-check=backup", "--discard-edits"]))
        .says(2, &[host, "cannot set feature gate NodeSwap to false"]);

    let nodes = lab.run(&["kubectl", "get", "nodes"]);
    assert!(
        !nodes.contains(NEW) && !nodes.contains("SchedulingDisabled"),
        "{nodes}"
    );
    lab.sh(host, &format!("cp /root/kubelet.yaml {config}"));
}
