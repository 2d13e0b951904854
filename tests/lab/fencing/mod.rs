//! Power fencing, against emulated management controllers that switch the lab's machines. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "times are worth reading")]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::healing::HealDaemon;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, PLANES};
use crate::machines::{FinishedCommand, TestLab};
use crate::nodes::{arrange, falls_silent};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::Instant;

const PASSWORD: &str = "pw-of-the-bmc";
/// All hosts have one clock, so the times of these files show whether two pods ran at once.
const WRITER: &str = r#"{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}},
  spec: {nodeSelector: {db: "yes"}, volumes: [{name: data, hostPath: {path: /root}}], containers: [{name: db, image: "lab/idle:1", volumeMounts: [{name: data, mountPath: /data}],
    command: [/usr/local/bin/busybox, sh, -c, "echo >/data/first; while echo >/data/last; do sleep 0.1; done"]}]}}}}"#;
const HEAL: &str = "heal: {mode: act, every: 1s, brake: {sick: 2}, rules: [{name: workers, hosts: 'kube_node:!kube_control_plane', grace: 0s, healthy_for: 2s,
  checks: [{kind: condition, for: 1s}], steps: [{fence: {power_on: true}}]}]}";

pub struct BmcEmulators {
    program: Child,
    uuids: BTreeMap<String, String>,
}

impl BmcEmulators {
    pub fn start(cluster: &KubeCluster) -> Self {
        let lab = &cluster.0;
        let pairs = cluster.kubectl(&[
            "get",
            "nodes",
            "-o",
            "jsonpath={range .items[*]}{.metadata.name}={.status.nodeInfo.machineID} {end}",
        ]);
        let mut command = lab.inside(crate::oracle::python_with("sushy-tools==2.2.0\n"));
        command
            .args([
                "-c",
                include_str!("bmc.py"),
                concat!(env!("CARGO_MANIFEST_DIR"), "/lab/lab"),
                PASSWORD,
            ])
            .args(pairs.split_whitespace());
        let log = lab.home().join("emulators.log");
        command
            .env("LAB", lab.lab_name())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(&log).expect("a log"));
        let mut program = command.spawn().expect("Python");
        let ready = BufReader::new(program.stdout.as_mut().expect("its output"))
            .lines()
            .next();
        assert!(ready.is_some(), "{:?}", std::fs::read_to_string(log));
        let pairs = pairs
            .split_whitespace()
            .filter_map(|pair| pair.split_once('='));
        Self {
            program,
            uuids: pairs
                .map(|(host, uuid)| (host.to_owned(), uuid.to_owned()))
                .collect(),
        }
    }

    /// `host` gets the Redfish system of `machine`.
    pub fn declare_redfish(&self, lab: &TestLab, host: &str, machine: &str) -> Value {
        let url = format!(
            "https://127.0.0.1:8443/redfish/v1/Systems/{}",
            self.uuids[machine]
        );
        let mut fence =
            json!({ "redfish": url, "username": "ops", "password": PASSWORD, "ca": "bmc.pem" });
        // Then all kubelets report the UUID of the lab's own machine. Otherwise each reports its machine id.
        if std::path::Path::new("/sys/class/dmi/id/product_uuid").exists() {
            fence["uuid"] = json!(self.uuids[host]);
        }
        declare_fence(lab, host, &fence);
        fence
    }
}

impl Drop for BmcEmulators {
    fn drop(&mut self) {
        self.program.wait().ok();
    }
}

fn declare_fence(lab: &TestLab, host: &str, fence: &Value) {
    lab.write(
        &format!("host_vars/{host}.yml"),
        &json!({ "fence": fence }).to_string(),
    );
}

fn declare_ipmi(lab: &TestLab, host: &str, machine: &str) {
    let options = json!({ "ip": "127.0.0.1", "ipport": machine.replace("node", "900"), "username": "ops", "password": PASSWORD, "lanplus": true, "cipher": 3 });
    declare_fence(
        lab,
        host,
        &json!({ "agent": "fence_ipmilan", "options": options }),
    );
}

#[track_caller]
fn run_line(lab: &TestLab, line: &str) -> FinishedCommand {
    let ran = lab.kopsrun(&Vec::from_iter(line.split(' ')));
    println!("{line}: {ran}");
    assert!(!ran.text().contains(PASSWORD));
    ran
}

/// Whether its machine is off, and whether its node has the taint.
fn read_fencing(cluster: &KubeCluster, host: &str) -> (bool, bool) {
    let taints = cluster.kubectl(&[
        "get",
        "node",
        host,
        "--ignore-not-found",
        "-o",
        "jsonpath={.spec.taints}",
    ]);
    (
        cluster.0.attempt(&["sh", host, "true"]).code != 0,
        taints.contains("out-of-service"),
    )
}

fn wait_for_writer(cluster: &KubeCluster, host: &str) {
    cluster.until("the pod runs there", || {
        cluster.kubectl(&[
            "get",
            "pods",
            "-l",
            "app=db",
            "-o",
            "jsonpath={..nodeName} {..phase}",
        ]) == format!("{host} Running")
    });
}

fn read_write_time(lab: &TestLab, host: &str, file: &str) -> String {
    lab.sh(host, &format!("stat -c %.9Y {file}"))
}

/// For `make test`.
pub fn running_node_is_fenced_and_comes_back(cluster: &KubeCluster, host: &str) {
    let emulators = BmcEmulators::start(cluster);
    emulators.declare_redfish(&cluster.0, host, host);
    run_line(&cluster.0, &format!("node fence {host} --yes"))
        .says(0, &["its UUID matches"])
        .is_shown_in(
            "nodes.md",
            "kopsrun node fence node5 -i inventory.yml --yes",
        );
    assert_eq!(read_fencing(cluster, host), (true, true));
    run_line(&cluster.0, &format!("node unfence {host} --yes")).says(0, &[]);
    assert_eq!(read_fencing(cluster, host), (false, false));
    declare_fence(&cluster.0, host, &Value::Null);
}

fn devices_that_fail_give_no_taint(cluster: &KubeCluster, emulators: &BmcEmulators) {
    let lab = &cluster.0;
    let assert_fails = |why| {
        run_line(lab, "node fence node4 --yes").says(2, &[why, "NOT fenced"]);
        assert_eq!(read_fencing(cluster, "node4"), (false, false));
    };
    let other = emulators.declare_redfish(lab, "node4", "node6");
    assert_fails("belongs to another machine");
    assert!(
        run_line(lab, "doctor")
            .text()
            .contains("belongs to another machine")
    );
    for (key, value, why) in [
        ("redfish", "https://127.0.0.1:1", "refused"),
        ("redfish", "https://127.0.0.1:8443", "it has 4 systems"),
        ("password", "wrong", "401"),
    ] {
        let mut fence = other.clone();
        fence[key] = json!(value);
        declare_fence(lab, "node4", &fence);
        assert_fails(why);
    }
    declare_ipmi(lab, "node4", "node6");
    assert_fails("node6 fell silent");
    emulators.declare_redfish(lab, "node4", "node4");
    let stuck = lab.write("node4.stuck", "");
    assert_fails("still reports that node4 is on");
    std::fs::remove_file(stuck).expect("removed");
}

pub fn writer_moves_only_when_its_machine_is_off(cluster: &KubeCluster) {
    let (lab, emulators) = (&cluster.0, BmcEmulators::start(cluster));
    cluster.kubectl(&["label", "node", "node4", "db=yes"]);
    cluster.apply(WRITER);
    wait_for_writer(cluster, "node4");
    cluster.kubectl(&["label", "node", "node5", "db=yes"]);
    emulators.declare_redfish(lab, "node1", "node1");
    run_line(lab, "node fence node1 --yes").says(5, &["the only etcd"]);
    lab.run(&["cut", "node4"]);
    let at_cut = read_write_time(lab, "node4", "last");
    devices_that_fail_give_no_taint(cluster, &emulators);
    assert!(read_write_time(lab, "node4", "last") > at_cut);

    assert!(lab.kill_at(
        &["node", "fence", "node4", "--yes"],
        ("step_started", "power-off", 500)
    ));
    run_line(lab, "node fence node4 --yes").says(0, &["powered off and tainted"]);
    wait_for_writer(cluster, "node5");
    lab.run(&["heal", "node4"]);
    run_line(lab, "node unfence node4 --yes").says(0, &[]);
    assert!(read_write_time(lab, "node4", "last") < read_write_time(lab, "node5", "first"));

    emulators.declare_redfish(lab, "node5", "node5");
    let daemon = HealDaemon::start(cluster, "heal", HEAL);
    let begin = Instant::now();
    lab.run(&["cut", "node5"]);
    daemon.until_said("fence the machine");
    wait_for_writer(cluster, "node4");
    println!(
        "from the pulled cable to the pod on another node: {:.0?}",
        begin.elapsed()
    );
    lab.run(&["heal", "node5"]);
    cluster.until("node5 is back", || {
        read_fencing(cluster, "node5") == (false, false)
    });
    assert!(read_write_time(lab, "node5", "last") < read_write_time(lab, "node4", "first"));
    println!("{}", daemon.said());
    daemon.kill();

    declare_ipmi(lab, "node6", "node6");
    lab.run(&["cut", "node6"]);
    falls_silent(cluster, "node6");
    run_line(lab, "remove-node node6 --yes --skip-check=other-operators")
        .says(0, &["Power off node6"]);
    assert!(read_fencing(cluster, "node6").0);
    run_line(lab, "node unfence node6 --yes").says(5, &["no longer a part"]);
    let search = crate::machines::finish(
        lab.inside("grep")
            .args(["-rl", PASSWORD, "heal.log"])
            .arg(lab.state()),
    );
    assert_eq!(search.code, 1, "{search}");

    // The emulators end here, and node6 stays off.
    for host in ["node1", "node4", "node5"] {
        declare_fence(lab, host, &Value::Null);
    }
    lab.declare(&["node1"], &["node4", "node5"]);
}

#[test]
#[ignore = "make test-long"]
fn replacement_and_recovery_power_off_what_they_cannot_reach() {
    let mut cluster = KubeCluster::on("fence-planes", NEW, &NODES);
    cluster.0.more(&["node7"]);
    let (lab, emulators) = (&cluster.0, BmcEmulators::start(&cluster));
    arrange(lab, &PLANES, &["node4", "node5", "node6", "node7"], &[]);
    for host in ["node2", "node3", "node6"] {
        emulators.declare_redfish(lab, host, host);
    }
    lab.run(&["cut", "node6"]);
    falls_silent(&cluster, "node6");
    run_line(lab, "replace-node node6 --with node7 --yes").says(0, &["Power off node6"]);
    assert_eq!(
        ["node6", "node7"].map(|host| read_fencing(&cluster, host)),
        [(true, false), (false, false)]
    );

    arrange(lab, &PLANES, &["node4", "node5", "node7"], &[]);
    lab.run(&["cut", "node3"]);
    run_line(lab, "node fence node2 --yes").says(5, &["would lose its quorum"]);
    lab.run(&["cut", "node2"]);
    run_line(lab, "recover --plan").says(0, &["Power off node2", "Power off node3"]);
    lab.sh("node2", "true");
    run_line(lab, "recover --yes").says(2, &["node3 is tainted", "the rest needs you"]);
    assert_eq!(
        ["node2", "node3"].map(|host| read_fencing(&cluster, host)),
        [(true, true); 2]
    );
    run_line(lab, "node unfence node2 --yes").says(5, &["old data"]);
    lab.run(&["heal", "node2", "node3"]);
    lab.run(&["replace", "node2", "node3"]);
    for host in ["node2", "node3"] {
        declare_fence(lab, host, &Value::Null);
    }
    run_line(
        lab,
        "recover --yes --accept-new-host-key node2 --accept-new-host-key node3",
    )
    .says(0, &[]);
    assert_eq!(read_fencing(&cluster, "node2"), (false, false));
    ClusterCheck::new(&cluster, &PLANES, &[&NODES[..5], &["node7"]].concat())
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("the recovery");
}
