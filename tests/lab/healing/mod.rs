//! `kopsrun heal` on a real Kubernetes whose nodes fall sick: API servers, controllers, scheduler and kubelets, on six hosts with
//! etcd; only the containers are empty. Needs root and the lab.

mod causes;
mod kubeadm;
mod last_word;
mod messages;
pub mod monitoring;
mod others;
mod partitions;
mod restraint;
mod rights;

use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{KubeCluster, NODES, ONE_PLANE, PLANES, ReplicaWatch};
use crate::machines::wait_for;
use serde_json::Value;
use std::fs::{self, File};
use std::process::Child;
use std::time::Duration;

/// A check of the node service checker's kind, a kubelet that has to be restarted, and people's business left alone.
pub const SETTINGS: &str = r#"
heal:
  mode: act
  every: 1s
  audit: heal.jsonl
  listen: 127.0.0.1:9427
  brake: {sick: 2, cooldown: 3s, per_hour: 50}
  rules:
  - name: workers
    hosts: kube_node:!kube_control_plane
    grace: 0s
    healthy_for: 2s
    checks:
    - {kind: condition, for: 1s}
    - {kind: script, run: /usr/local/bin/service-check, fail_after: 3}
    isolate: {taint: "nodeServiceCheckFailed=true:NoSchedule", drain: {deadline: 60s}}
    steps:
    - {restart-service: kubelet, wait: 40s}
    - {notify: {}}
    attempts: {max: 9, backoff: 1s}
"#;

/// A daemon in the background. What it logs lies in a file.
pub struct HealDaemon {
    child: Child,
    log: String,
}

impl HealDaemon {
    pub fn start(cluster: &KubeCluster, name: &str, settings: &str) -> Self {
        Self::with(cluster, name, settings, &[])
    }

    /// With secrets in its environment.
    fn with(cluster: &KubeCluster, name: &str, settings: &str, secrets: &[(&str, &str)]) -> Self {
        let lab = &cluster.0;
        let file = format!("{name}.yml");
        lab.write(&file, settings);
        let log = lab.home().join(format!("{name}.log"));
        let mut command = lab.command(&["heal", "--config", &file]);
        command
            .envs(secrets.iter().copied())
            .stderr(File::create(&log).expect("a log"));
        Self {
            child: command.spawn().expect("it starts"),
            log: log.to_str().expect("a path").to_owned(),
        }
    }

    pub fn said(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    #[track_caller]
    pub fn until_said(&self, words: &str) {
        let has_said = || self.said().contains(words);
        wait_for(words, Duration::from_secs(120), has_said);
    }

    pub fn kill(mut self) {
        self.child.kill().expect("SIGKILL");
        self.child.wait().expect("it ends");
    }
}

/// What it has said tells why a test failed.
impl Drop for HealDaemon {
    #[allow(clippy::print_stderr, reason = "it says why a test failed")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.child.kill().ok();
            eprintln!("{}:\n{}", self.log, self.said());
        }
    }
}

/// Whether healing keeps pods off the node, by its cordon and by its taint.
fn isolated(cluster: &KubeCluster, node: &str) -> [bool; 2] {
    let path = "jsonpath={.spec.taints[*].key}";
    let taints = cluster.kubectl(&["get", "node", node, "-o", path]);
    [
        cluster.cordoned(node),
        taints.contains("nodeServiceCheckFailed"),
    ]
}

pub fn fails(cluster: &KubeCluster, node: &str, fails: bool) {
    let code = if fails { "exit 1" } else { "exit 0" };
    let script = format!(
        "printf '#!/bin/sh\\n{code}\\n' >/usr/local/bin/service-check; chmod +x /usr/local/bin/service-check"
    );
    cluster.0.sh(node, &script);
}

/// Three workers with an application, and programs on them that say that all is well.
pub fn workers(cluster: KubeCluster) -> KubeCluster {
    for node in ["node4", "node5", "node6"] {
        fails(&cluster, node, false);
    }
    cluster.serve_web();
    cluster
}

#[test]
#[ignore = "make test-long"]
fn prometheus_has_a_say_and_rights_and_a_leader_are_enough() {
    let mut cluster = workers(KubeCluster::with_one_plane("others"));
    let pairs = partitions::prepare(&mut cluster);
    std::thread::scope(|all| {
        all.spawn(|| run_case!(partitions::two_daemons_never_lead_at_once(&cluster, &pairs)));
        run_case!(rights::an_agent_needs_no_more_than_its_manifests_give(
            &cluster
        ));
        run_case!(monitoring::prometheus_and_alertmanager_speak_of_nodes(
            &cluster
        ));
    });
    ClusterCheck::new(&cluster, cluster.control_planes(), &ONE_PLANE)
        .assert_healthy("healing by alerts");
}

/// What other healers do in their own way.
#[test]
#[ignore = "make test-long"]
fn machines_of_clouds_are_restarted_and_replaced() {
    let cluster = workers(KubeCluster::new("clouds"));
    run_case!(others::a_silent_node_of_digitalocean_is_recycled(&cluster));
    run_case!(others::a_silent_worker_of_magnum_is_restarted_and_then_rebuilt(&cluster));
    ClusterCheck::new(&cluster, &PLANES, &NODES[..4]).assert_healthy("two machines were given up");
    run_case!(a_stopped_api_server_is_started(&cluster));
}

/// For any cluster: by a rule that needs no program on its nodes.
pub fn a_stopped_kubelet_is_started(cluster: &KubeCluster, node: &str) {
    let settings = format!(
        "mode: act\nevery: 1s\nrules:\n- {{name: one, hosts: {node}, grace: 0s, healthy_for: 2s, checks: [{{kind: condition, for: 1s}}], \
         steps: [{{restart-service: kubelet, wait: 90s}}]}}\n"
    );
    cluster.0.sh(node, "systemctl stop kubelet");
    crate::nodes::falls_silent(cluster, node);

    let page = include_str!("../../../docs/healing.md");
    let example = page
        .split("```yaml\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    cluster.0.write("heal.yml", example.expect("an example"));
    cluster
        .0
        .kopsrun(&["heal", "--config", "heal.yml", "--plan"])
        .is_shown_in(
            "healing.md",
            "kopsrun heal --config heal.yml -i inventory.yml --plan",
        );

    let daemon = HealDaemon::start(cluster, "kubelet", &settings);
    cluster.until("the kubelet runs", || {
        cluster.0.sh(node, "systemctl is-active kubelet; exit 0") == "active"
    });
    cluster.until("the incident is over", || {
        let status = cluster.0.kopsrun(&["heal", "status"]);
        status.text().contains("incidents     none")
    });
    daemon.kill();
}

fn a_stopped_api_server_is_started(cluster: &KubeCluster) {
    for plane in PLANES {
        cluster.0.sh(plane, "systemctl stop kube-apiserver");
    }
    let settings = "mode: act\napi_down: restart-services\napi_down_for: 1s\nrules:\n- {name: all, hosts: all, checks: [{kind: condition}]}\n";
    let daemon = HealDaemon::start(cluster, "revive", settings);
    daemon.until_said("restarted kube-apiserver on node1");
    cluster.kubectl(&["get", "nodes"]);
    // One is enough to see what else there is to do.
    let other = cluster
        .0
        .sh("node2", "systemctl is-active kube-apiserver; exit 0");
    assert_ne!(other, "active");
    daemon.kill();
}

pub fn sick_nodes_are_healed(cluster: &KubeCluster) {
    let watch = ReplicaWatch::start(cluster);
    run_case!(a_plan_changes_nothing(cluster));
    let daemon = HealDaemon::start(cluster, "one", SETTINGS);
    run_case!(a_failing_service_takes_its_node_out_and_back(
        cluster, &daemon
    ));
    let (fewest, _) = watch.fewest();
    assert!(fewest >= 2, "{fewest} replicas at worst");
    run_case!(another_daemon_goes_on_where_one_was_killed(cluster, daemon));
}

fn a_plan_changes_nothing(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.write("plan.yml", SETTINGS);
    let plan = ["heal", "--config", "plan.yml", "--plan"];
    lab.kopsrun(&plan).says(0, &["node4", "healthy"]);
    fails(cluster, "node4", true);
    lab.kopsrun(&plan).says(
        2,
        &["the node is Ready, but a check fails", "isolate the node"],
    );
    let ran = lab.kopsrun(&[
        "heal", "status", "node4", "--config", "plan.yml", "--output", "json",
    ]);
    let reported: Value =
        serde_json::from_str(&ran.stdout).unwrap_or_else(|e| panic!("{e}: {ran}"));
    assert_eq!(reported["verdict"], "sick", "{ran}");
    assert_eq!(isolated(cluster, "node4"), [false, false]);
    fails(cluster, "node4", false);
}

/// The documented life of the node service checker: cordon, drain and taint after so many failures, and back at the first success.
fn a_failing_service_takes_its_node_out_and_back(cluster: &KubeCluster, daemon: &HealDaemon) {
    let lab = &cluster.0;
    daemon.until_said("this daemon is now the leader");
    // A person's cordon is nobody else's to lift.
    cluster.kubectl(&["cordon", "node6"]);
    fails(cluster, "node5", true);
    cluster.until("node5 is out of service and empty", || {
        isolated(cluster, "node5") == [true, true] && cluster.pods_on("node5") == 0
    });
    lab.kopsrun(&["heal", "status"])
        .says(0, &["node5", "exit code 1", "leader"]);
    fails(cluster, "node5", false);
    cluster.until("node5 is back", || {
        isolated(cluster, "node5") == [false, false]
    });
    assert!(cluster.cordoned("node6"), "a person's cordon was lifted");
    cluster.kubectl(&["uncordon", "node6"]);

    // A script that is broken says nothing of its node.
    lab.sh(
        "node4",
        "printf '#!/bin/sh\\necho oh >&2\\nexit 1\\n' >/usr/local/bin/service-check",
    );
    daemon.until_said("the script wrote to stderr: oh");
    assert_eq!(isolated(cluster, "node4"), [false, false]);
    fails(cluster, "node4", false);

    let metrics = lab.run(&["in", "curl", "-sS", "http://127.0.0.1:9427/metrics"]);
    assert!(metrics.contains("kopsrun_heal_leader 1"), "{metrics}");
    // Too much at once: the check, or something that all of them need, is broken.
    std::thread::scope(|all| {
        for node in ["node4", "node5", "node6"] {
            all.spawn(move || fails(cluster, node, true));
        }
    });
    daemon.until_said("G5");
    let all = ["node4", "node5", "node6"];
    for node in all {
        assert_eq!(isolated(cluster, node), [false, false], "{node} in a storm");
    }
    for node in all {
        fails(cluster, node, false);
    }
    cluster.until("the storm is over", || {
        let said = lab.kopsrun(&["heal", "--plan", "--config", "plan.yml"]);
        said.code == 0
    });
}

fn another_daemon_goes_on_where_one_was_killed(cluster: &KubeCluster, daemon: HealDaemon) {
    let lab = &cluster.0;
    let settings = SETTINGS
        .replace("9427", "9428")
        .replace("heal.jsonl", "two.jsonl");
    let other = HealDaemon::start(cluster, "two", &settings);
    lab.kopsrun(&[
        "heal",
        "pause",
        "node4",
        "--for",
        "1h",
        "--message",
        "a test",
    ])
    .says(0, &["healing is paused for node4"]);
    lab.sh(
        "node4",
        "systemctl kill -s KILL kubelet; systemctl stop kubelet",
    );
    daemon.until_said("paused healing for node4");
    assert_eq!(isolated(cluster, "node4"), [false, false]);
    lab.kopsrun(&["heal", "resume", "node5"])
        .says(0, &["no pause for node5", "healing is paused for node4"]);
    lab.kopsrun(&["heal", "resume", "node4"])
        .says(0, &["healing resumed"]);
    cluster.until("node4 is being healed", || {
        let ran = lab.kopsrun(&["heal", "status", "--output", "json"]);
        serde_json::from_str::<Value>(&ran.stdout)
            .is_ok_and(|reported| reported["incidents"]["node4"].is_object())
    });
    daemon.kill();
    cluster.until("node4 is well and back in service", || {
        let ready = "jsonpath={.status.conditions[?(@.type==\"Ready\")].status}";
        cluster.kubectl(&["get", "node", "node4", "-o", ready]) == "True"
            && isolated(cluster, "node4") == [false, false]
    });
    cluster.until("the incident is over", || {
        lab.kopsrun(&["heal", "status"])
            .text()
            .contains("incidents     none")
    });
    let history = lab.home().join("heal.jsonl");
    assert!(history.exists(), "no audit file");
    lab.bare(&["heal", "--config", "one.yml", "--history", "heal.jsonl"])
        .says(0, &["node5", "isolate the node"]);
    other.kill();
}
