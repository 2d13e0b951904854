//! Nodes come, go and are replaced, whatever they are: workers, control planes, members of etcd; while a service and a writer go on.
//! Kubernetes and etcd on machines of the lab. Needs root.

#![allow(
    clippy::print_stdout,
    reason = "how long an operation took is worth knowing"
)]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::{
    KubeCluster, NODES, OLD, ONE_PLANE, ObjectWriter, PLANES, ReplicaWatch,
};
use crate::machines::{KillMoment, TestLab, every_step, some_of};
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

/// The lab's inventory with other groups, and with more variables for some hosts.
pub fn arrange(lab: &TestLab, control_planes: &[&str], workers: &[&str], more: &[(&str, &str)]) {
    let known = std::fs::read_to_string(lab.known_hosts()).unwrap_or_default();
    lab.write_inventory();
    // Keys of machines that were replaced since are known already.
    let address = |line: &str| line.split(' ').next().map(str::to_owned);
    let all = std::fs::read_to_string(lab.known_hosts()).expect("keys");
    let new = all
        .lines()
        .filter(|line| !known.lines().any(|old| address(old) == address(line)));
    let keys = known.lines().chain(new).collect::<Vec<_>>().join("\n") + "\n";
    std::fs::write(lab.known_hosts(), keys).expect("written");
    let text = std::fs::read_to_string(lab.inventory()).expect("an inventory");
    let (hosts, _) = text.split_once("\n  children:\n").expect("groups");
    let mut hosts = hosts.to_owned();
    for (host, lines) in more {
        let line = format!("    {host}:\n");
        hosts = hosts.replacen(&line, &format!("{line}{lines}"), 1);
    }
    let group = |name: &str, hosts: &[&str]| {
        let hosts: String = hosts
            .iter()
            .map(|host| format!("        {host}:\n"))
            .collect();
        format!("    {name}:\n      hosts:\n{hosts}")
    };
    let text = format!(
        "{hosts}\n  children:\n{}{}{}",
        group("etcd", control_planes),
        group("kube_control_plane", control_planes),
        group("kube_node", workers)
    );
    std::fs::write(lab.inventory(), text).expect("written");
}

/// Keeping pods off a node is noted anew by each run, which may take it back then; and each run verifies.
const ANEW: &[&str] = &["cordon", "verify"];

/// Begun and killed at one of these moments, in the middle of a step, then run to its end; on request it is killed at all of them, and at
/// every boundary between two steps too.
fn whenever_it_is_killed(lab: &TestLab, words: &[&str], moments: &[KillMoment<'_>]) {
    let begin = Instant::now();
    for moment in some_of(moments, 1) {
        lab.kill_at(words, moment);
    }
    if every_step() {
        lab.kill_after_each_step(words, ANEW);
    } else {
        lab.succeed(words);
    }
    println!(
        "{} {}: {:.1} s",
        words[0],
        words[1],
        begin.elapsed().as_secs_f32()
    );
    lab.has_nothing_to_do(words, ANEW);
}

/// A kubelet may be silent for a moment, because its API server has begun anew: that is told too, and isn't meant here.
fn voters(lab: &TestLab, words: &str) {
    let ran = lab.kopsrun(&["status"]);
    assert!(ran.text().contains(words), "{ran}");
}

fn ready(cluster: &KubeCluster, node: &str) {
    let nodes = cluster.kubectl(&["get", "nodes", "--no-headers"]);
    let line = nodes.lines().find(|line| line.starts_with(node));
    assert!(line.is_some_and(|line| line.contains(" Ready ")), "{nodes}");
}

pub fn falls_silent(cluster: &KubeCluster, node: &str) {
    cluster.until("the node is silent", || {
        let line = cluster.kubectl(&["get", "node", node, "--no-headers"]);
        line.contains("NotReady")
    });
}

/// Whoever stays finds the API servers that it began with; these are all nodes.
fn is_whole(cluster: &KubeCluster, nodes: &[&str], after: &str) {
    ClusterCheck::new(cluster, cluster.control_planes(), nodes).assert_healthy(after);
}

/// A cluster with more machines, which aren't nodes yet. At no moment there are fewer than two replicas of an application, and nothing is
/// lost of what somebody writes.
pub fn while_a_service_goes_on(
    mut cluster: KubeCluster,
    more: &[&str],
    operations: impl FnOnce(&KubeCluster),
) {
    if !more.is_empty() {
        cluster.0.more(more);
    }
    cluster.serve_web();
    let (watch, writer) = (ReplicaWatch::start(&cluster), ObjectWriter::start(&cluster));
    operations(&cluster);
    let (fewest, seen) = watch.fewest();
    let (written, lost, refused) = writer.result(&cluster);
    println!("{seen} states seen, {written} writes, {refused} refused");
    assert!(fewest >= 2 && seen >= 3, "{fewest} replicas at worst");
    assert!(
        written > 20 && lost.is_empty(),
        "{written} writes, lost: {lost:?}"
    );
}

const KUBEADM: &str = "      provisioner: kubeadm\n      kubeadm_ignore_preflight_errors: [all]\n";

#[test]
#[ignore = "make test-long"]
fn workers_are_added_and_a_healthy_one_moves_to_another_machine() {
    while_a_service_goes_on(
        KubeCluster::with_one_plane("workers"),
        &["node7", "node8"],
        |cluster| {
            workers_are_added_in_both_ways(cluster);
            a_healthy_worker_moves_to_another_machine(cluster);
        },
    );
}

fn workers_are_added_in_both_ways(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let workers = ["node4", "node5", "node6", "node7", "node8"];
    arrange(
        lab,
        cluster.control_planes(),
        &workers,
        &[("node8", KUBEADM)],
    );
    // Only new kubelets read it.
    for worker in &workers[..3] {
        lab.sh(
            worker,
            "echo 'serverTLSBootstrap: true' >>/etc/kubernetes/kubelet-config.yaml",
        );
    }
    let add = ["add-node", "node7", "--yes"];
    whenever_it_is_killed(
        lab,
        &add,
        &[
            ("step_started", "prepare-machine", 300),
            ("step_started", "join-node7", 0),
            ("step_started", "join-node7", 1500),
        ],
    );
    ready(cluster, "node7");
    lab.sh(
        "node7",
        "curl -s --cacert /etc/kubernetes/ssl/ca.crt https://10.99.0.17:10250/",
    );
    lab.kopsrun(&add).says(0, &["node7: Ready"]);
    let is_proven = |run: &PathBuf| {
        fs::read_to_string(run.join("events.jsonl"))
            .expect("a record")
            .contains("a test pod ran, resolved a name")
    };
    assert!(lab.runs().iter().any(is_proven));
    // As after a kill between the starts of the kubelet and of kube-proxy.
    lab.sh(
        "node7",
        "systemctl disable --now kube-proxy; touch /run/kopsrun-prepared",
    );
    lab.succeed(&add);
    lab.sh(
        "node7",
        "systemctl is-active kube-proxy && systemctl is-enabled kube-proxy",
    );
    whenever_it_is_killed(
        lab,
        &["add-node", "node8", "--yes"],
        &[("step_started", "join-node8", 700)],
    );
    ready(cluster, "node8");
    // The token is gone, on the machine and in the cluster.
    let left = lab.sh("node8", "ls /run/kopsrun-join* 2>&1; exit 0");
    assert!(left.contains("No such file"), "{left}");
    is_whole(
        cluster,
        &[cluster.control_planes(), &workers].concat(),
        "two new workers",
    );
}

#[test]
#[ignore = "make test-long"]
fn a_dead_worker_is_replaced_with_its_labels() {
    while_a_service_goes_on(KubeCluster::with_one_plane("deadworker"), &[], |cluster| {
        crate::apply::labels_follow_the_inventory(cluster);
        a_dead_worker_is_replaced(cluster);
    });
}

/// The ids in the plan of the last run.
fn planned_steps(lab: &TestLab) -> Vec<String> {
    let events = crate::machines::events(&lab.runs().pop().expect("a run"));
    let plan = events.iter().find(|event| event["event"] == "plan");
    let steps = plan
        .and_then(|plan| plan["steps"].as_array())
        .expect("a plan");
    let ids = steps.iter().filter_map(|step| step["id"].as_str());
    ids.map(str::to_owned).collect()
}

/// What `--plan` shows after the step that confirms the new host key.
fn steps_planned_without_host_key(lab: &TestLab, host: &str) -> Vec<String> {
    lab.succeed(&["replace-node", host, "--plan"]);
    let mut steps = planned_steps(lab);
    assert_eq!(steps.remove(0), "confirm-host-key");
    steps
}

fn a_dead_worker_is_replaced(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.kopsrun(&["replace-node", "node4", "--yes"])
        .says(5, &["node4 is healthy", "--with", "--in-place"]);
    lab.succeed(&["node", "label", "node4", "disk=ssd"]);
    lab.succeed(&["node", "taint", "node4", "gpu=1:PreferNoSchedule"]);
    // Another machine at its address: an empty disk, another host key, another machine id.
    lab.run(&["replace", "node4"]);
    falls_silent(cluster, "node4");
    lab.kopsrun(&["replace-node", "node4", "--yes"])
        .says(5, &["--accept-new-host-key node4"]);
    let planned = steps_planned_without_host_key(lab, "node4");
    assert!(planned.contains(&"join-node4".to_owned()), "{planned:?}");
    let replace = [
        "replace-node",
        "node4",
        "--yes",
        "--accept-new-host-key",
        "node4",
    ];
    whenever_it_is_killed(
        lab,
        &replace,
        &[
            ("step_started", "delete-node", 50),
            ("step_started", "join-node4", 1000),
        ],
    );
    ready(cluster, "node4");
    let node = cluster.kubectl(&["get", "node", "node4", "-o", "yaml"]);
    assert!(
        node.contains("disk: ssd") && node.contains("key: gpu"),
        "{node}"
    );
    is_whole(cluster, &ONE_PLANE, "a dead worker's replacement");
}

fn a_healthy_worker_moves_to_another_machine(cluster: &KubeCluster) {
    let lab = &cluster.0;
    // The one that left is free again.
    lab.succeed(&["remove-node", "node8", "--yes", "--force"]);
    let replace = [
        "replace-node",
        "node5",
        "--with",
        "node8",
        "--yes",
        "--force",
    ];
    whenever_it_is_killed(
        lab,
        &replace,
        &[
            ("step_succeeded", "join-node8", 0),
            ("step_started", "drain", 200),
            ("step_succeeded", "delete-node", 0),
        ],
    );
    ready(cluster, "node8");
    let nodes = cluster.kubectl(&["get", "nodes", "-o", "name"]);
    assert!(!nodes.contains("node5"), "{nodes}");
    cluster.all_available();
    let nodes = ["node1", "node4", "node6", "node7", "node8"];
    is_whole(cluster, &nodes, "a worker's move");
}

#[test]
#[ignore = "make test-long"]
fn a_dead_control_plane_is_replaced_and_none_is_the_first() {
    while_a_service_goes_on(
        KubeCluster::new("deadplane"),
        &[],
        a_dead_control_plane_is_replaced,
    );
}

fn a_dead_control_plane_is_replaced(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.run(&["replace", "node1"]);
    let planned = steps_planned_without_host_key(lab, "node1");
    falls_silent(cluster, "node1");
    let replace = [
        "replace-node",
        "node1",
        "--yes",
        "--accept-new-host-key",
        "node1",
    ];
    lab.succeed(&[&replace[..], &["--plan"]].concat());
    assert_eq!(planned, planned_steps(lab));
    if every_step() {
        whenever_it_is_killed(
            lab,
            &replace,
            &[
                ("step_started", "promote", 0),
                ("step_started", "prepare-machine", 1000),
                ("step_started", "join-node1", 2000),
            ],
        );
    } else {
        lab.kill_at(&replace, ("step_started", "prepare", 0));
        // All that stays on the terminal of a person who reads the plan and confirms it.
        let shown = lab.run_on_terminal(&["replace-node", "node1"]);
        println!("{}", shown.stdout);
        shown.says(0, &["[17/17]", "; record: "]);
        // Above the plan stands the warning about the killed run's lock. A first run has two lines about the host key there.
        let plan = shown
            .stdout
            .lines()
            .skip_while(|line| !line.starts_with("Replace "));
        assert!((17..=39).contains(&plan.count()), "{shown}");
        lab.has_nothing_to_do(&replace, ANEW);
    }
    ready(cluster, "node1");
    voters(lab, "3 of 3 voters healthy");
    let check = ClusterCheck::new(cluster, &PLANES, &NODES).with_known_fault(STORED_LEARNER);
    for plane in PLANES {
        assert_eq!(
            check.workers_cut_off_without(plane),
            [""; 0],
            "without {plane}"
        );
    }
    check.assert_healthy("a dead control plane's replacement");
}

/// kubespray's other balancer in the place of nginx, here as a service. It still lists a host that is long gone.
const HAPROXY: &str = r#"set -e; apt-get -q update; apt-get -qy --no-install-recommends install haproxy
{ printf 'global\n stats socket ipv4@127.0.0.1:9999\ndefaults\n mode tcp\n timeout connect 1s\n timeout client 10m\n timeout server 10m\n'
  printf 'listen api\n bind 127.0.0.1:6443\n option redispatch\n'
  for n in 1 2 3; do echo " server node$n 10.99.0.1$n:6443"; done; echo ' server gone 10.99.0.98:6443 backup'; } >/etc/haproxy/haproxy.cfg
rm /etc/kubernetes/manifests/nginx-proxy.yml; while pkill -x nginx; do sleep 0.5; done; rm -r /etc/nginx
systemctl reset-failed haproxy; systemctl restart haproxy"#;

pub fn control_plane_comes_and_goes(cluster: &mut KubeCluster) {
    cluster.0.more(&["node9"]);
    let lab = &cluster.0;
    lab.sh("node6", HAPROXY);
    // What the running program has, not its file.
    let backends = || {
        let ask = "curl -s --max-time 5 telnet://127.0.0.1:9999";
        lab.sh(
            "node6",
            &format!("echo show servers state | {ask} | grep -o '10[.]99[.0-9]*' | sort | xargs"),
        )
    };
    let control_planes = ["node1", "node2", "node3", "node9"];
    arrange(lab, &control_planes, &["node4", "node5", "node6"], &[]);
    let add = ["add-node", "node9", "--yes", "--skip-check=backup"];
    whenever_it_is_killed(
        lab,
        &add,
        &[
            ("step_started", "start", 500),
            ("step_succeeded", "promote", 0),
            ("step_started", "etcd-servers", 300),
        ],
    );
    ready(cluster, "node9");
    voters(lab, "4 of 4 voters healthy");
    let unit = lab.sh("node2", "systemctl cat kube-apiserver");
    assert!(unit.contains("https://10.99.0.19:2379"), "{unit}");
    let nodes = [&NODES[..], &["node9"]].concat();
    ClusterCheck::new(cluster, &control_planes, &nodes)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("a new control plane");

    let only_key = "/etc/kubernetes/ssl/front-proxy-ca.key";
    for host in &control_planes[1..] {
        lab.sh(host, &format!("mv {only_key} /root/"));
    }
    // It is the endpoint in kubeadm-config and cluster-info.
    let remove = [
        "remove-node",
        "node1",
        "--yes",
        "--force",
        "--skip-check=backup",
    ];
    whenever_it_is_killed(
        lab,
        &remove,
        &[
            ("step_started", "remove-member", 0),
            ("step_succeeded", "remove-member", 0),
            ("step_started", "stop-kubelet", 100),
            ("step_succeeded", "delete-node", 0),
        ],
    );
    voters(lab, "3 of 3 voters healthy");
    let unit = lab.sh("node2", "systemctl cat kube-apiserver");
    assert!(!unit.contains("10.99.0.11"), "{unit}");
    lab.kopsrun(&["remove-node", "node2", "--yes", "--skip-check=backup"])
        .says(5, &["2 voters would be left"]);
    let keys = "grep -rls -e 'PRIVATE KEY' -e client-key-data /etc/ssl/etcd /etc/kubernetes /root/.kube; :";
    let left = lab.sh("node1", keys);
    assert!(left.lines().all(|path| path == only_key), "{left}");
    lab.sh("node1", "test ! -e /var/lib/etcd/member");
    lab.sh(
        "node1",
        &format!("test -s /var/lib/kopsrun-last-keys{only_key}"),
    );
    for host in &control_planes[1..] {
        lab.sh(host, &format!("mv /root/front-proxy-ca.key {only_key}"));
    }
    assert_eq!(backends(), "10.99.0.12 10.99.0.13 10.99.0.19");
}

#[test]
#[ignore = "it waits for time limits: make test-long"]
fn a_node_whose_pods_reach_nobody_is_not_let_in() {
    let mut cluster = KubeCluster::with_one_plane("probe");
    cluster.0.more(&["node8"]);
    let lab = &cluster.0;
    arrange(lab, &["node1"], &["node4", "node5", "node6", "node8"], &[]);
    lab.sh("node8", "iptables -t mangle -P FORWARD DROP");
    lab.kopsrun(&["add-node", "node8", "--yes", "--ready-timeout", "25s"])
        .says(2, &["node8 is Ready, but a test pod doesn't reach"]);
    lab.sh("node8", "iptables -t mangle -P FORWARD ACCEPT");
    // Only new kubelets read it.
    let edit_kubelets = |script: &str| {
        for worker in &NODES[3..] {
            let file = "/etc/kubernetes/kubelet-config.yaml";
            lab.sh(worker, &format!("sed -i '{script}' {file}"));
        }
    };
    edit_kubelets("$a registerWithTaints: [{key: odd, effect: NoSchedule}]");
    lab.kopsrun(&["add-node", "node8", "--yes", "--ready-timeout", "25s"])
        .says(2, &["a test pod is not scheduled there", "odd:NoSchedule"]);
    edit_kubelets("/registerWithTaints/d");
    // A scheduler that is down is no fault of the new node.
    lab.sh("node1", "systemctl stop kube-scheduler");
    // For five seconds its Lease still looks renewed.
    std::thread::sleep(std::time::Duration::from_secs(6));
    lab.kopsrun(&["add-node", "node8", "--yes"]).says(
        0,
        &[
            "no scheduler has looked at a test pod",
            "resolved a name and reached another node",
            "local load balancer → node1",
        ],
    );
    lab.sh("node1", "systemctl start kube-scheduler");
    // A node that is in service fails the test too.
    lab.sh("node8", "iptables -t mangle -P FORWARD DROP");
    arrange(
        lab,
        &["node1"],
        &["node4", "node5", "node6", "node8"],
        &[("node8", "      node_labels: {disk: ssd}\n")],
    );
    lab.kopsrun(&["add-node", "node8", "--yes", "--ready-timeout", "25s"])
        .says(2, &["a test pod doesn't reach", "stays in the cluster"]);
    lab.sh("node8", "iptables -t mangle -P FORWARD ACCEPT");
    is_whole(
        &cluster,
        &[&ONE_PLANE[..], &["node8"]].concat(),
        "a second try",
    );
}

#[test]
#[ignore = "three times what other tests do once: make test-long"]
fn all_control_plane_nodes_move_to_new_addresses() {
    all_move(KubeCluster::new("allplanes"), &NODES[3..]);
}

#[test]
#[ignore = "three times what other tests do once: make test-long"]
fn all_control_plane_nodes_of_kubeadm_move() {
    all_move(
        KubeCluster::of_kubeadm("allpods", OLD, &NODES[..4]),
        &["node4"],
    );
}

fn all_move(cluster: KubeCluster, workers: &[&str]) {
    let new = ["node7", "node8", "node9"];
    while_a_service_goes_on(cluster.with_successors(), &new, |cluster| {
        let (lab, mut control_planes) = (&cluster.0, PLANES);
        arrange(lab, &control_planes, workers, &[]);
        let with_keepalived = workers.contains(&"node6");
        if with_keepalived {
            the_only_holder_of_a_virtual_address_stays(lab);
        }
        for (index, (old, new)) in PLANES.into_iter().zip(new).enumerate() {
            let ran = lab.succeed(&[
                "replace-node",
                old,
                "--with",
                new,
                "--yes",
                "--skip-check=backup",
            ]);
            println!("{old} by {new}: {:.0?}", ran.took);
            if index == 0 && with_keepalived {
                assert!(lab.sh("node2", "ip addr").contains("10.99.0.200"));
                assert_eq!(
                    lab.sh(
                        "node2",
                        r"grep -x '10\.99\.0\.1.' /etc/keepalived/keepalived.conf"
                    ),
                    "10.99.0.17\n10.99.0.13"
                );
                lab.sh(
                    "node6",
                    "mv /root/kubelet.conf /etc/kubernetes; systemctl restart kubelet",
                );
            }
            lab.sh(old, "rm -f /etc/kubernetes/admin.conf");
            control_planes[index] = new;
            arrange(lab, &control_planes, workers, &[]);
        }
        ClusterCheck::new(
            cluster,
            &control_planes,
            &[workers, &control_planes].concat(),
        )
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("three moves");
    });
}

#[test]
#[ignore = "the other layout of what these tests do: make test-long"]
fn operations_on_kubeadm_are_killed_after_each_step() {
    let mut cluster = KubeCluster::of_kubeadm("podkills", OLD, &NODES[..4]);
    cluster.0.more(&["node5"]);
    let lab = &cluster.0;
    let killed = |line: &str, control_planes: &[&str], workers: &[&str]| {
        let begin = Instant::now();
        lab.kill_after_each_step(&line.split(' ').chain(["--yes"]).collect::<Vec<_>>(), ANEW);
        println!("{:.0?}: {line}", begin.elapsed());
        arrange(lab, control_planes, workers, &[]);
        ClusterCheck::new(
            &cluster,
            control_planes,
            &[control_planes, workers].concat(),
        )
        .with_known_fault(STORED_LEARNER)
        .assert_healthy(line);
    };
    let four = ["node1", "node2", "node3", "node5"];
    arrange(lab, &PLANES, &["node4"], &[]);
    killed("remove-node node4", &PLANES, &[]);
    arrange(lab, &PLANES, &["node4"], &[]);
    killed("add-node node4", &PLANES, &["node4"]);
    arrange(lab, &four, &["node4"], &[]);
    killed("add-node node5 --skip-check=backup", &four, &["node4"]);
    killed(
        "remove-node node1 --skip-check=backup",
        &four[1..],
        &["node4"],
    );
    killed("certs renew", &four[1..], &["node4"]);
}

/// node6 asks at an address of keepalived's. Afterwards node2 can take it over from node1.
fn the_only_holder_of_a_virtual_address_stays(lab: &TestLab) {
    let keepalived = |host, peer, priority| {
        let settings = format!(
            "vrrp_instance api {{\nunicast_peer {{\n{peer}\n10.99.0.13\n}}\ninterface eth0\nvirtual_router_id 1\npriority {priority}\nvirtual_ipaddress {{\n10.99.0.200/24\n}}\n}}"
        );
        lab.sh(
            host,
            "apt-get -q update && apt-get -qy --no-install-recommends install keepalived",
        );
        lab.sh(
            host,
            &format!(
                "echo '{settings}' >/etc/keepalived/keepalived.conf; systemctl restart keepalived"
            ),
        );
    };
    keepalived("node1", "10.99.0.12", 200);
    let ask_there = r"cd /etc/kubernetes; cp kubelet.conf /root; sed -i 's|127.0.0.1:6443|10.99.0.200:6443\n    tls-server-name: kubernetes|' kubelet.conf; systemctl restart kubelet";
    lab.sh("node6", ask_there);
    lab.kopsrun(&[
        "replace-node",
        "node1",
        "--with",
        "node7",
        "--yes",
        "--skip-check=backup",
    ])
    .says(2, &["no node took over the virtual IP"]);
    lab.sh("node1", "systemctl is-active keepalived");
    keepalived("node2", "10.99.0.11", 100);
}

/// The inventory says m4 where Kubernetes says node4; SSH takes another address than the cluster; nodes have IPv6 too.
#[test]
#[ignore = "what other tests do, with other names and addresses: make test-long"]
fn nodes_have_other_names_and_more_addresses() {
    let mut cluster = KubeCluster::with_one_plane("names");
    cluster.0.more(&["node7"]);
    let lab = &cluster.0;
    for n in 4..=7 {
        lab.sh(
            &format!("node{n}"),
            &format!(
                "ip addr add fd00::{n}/64 dev eth0 nodad; ip addr add 10.99.0.10{n}/24 dev eth0"
            ),
        );
    }
    for n in 4..=6 {
        lab.sh(
            &format!("node{n}"),
            &format!("sed -i 's/--hostname-override=[^ ]*//; s/--node-ip=[^ ]*/&,fd00::{n}/' /etc/systemd/system/kubelet.service; systemctl daemon-reload; systemctl restart kubelet"),
        );
    }
    let addresses = |node| {
        cluster.kubectl(&[
            "get",
            "node",
            node,
            "-o",
            "jsonpath={.status.addresses[*].address}",
        ])
    };
    cluster.until("they are dual-stack", || {
        NODES[3..]
            .iter()
            .all(|node| addresses(node).contains("fd00"))
    });
    arrange(lab, &["node1"], &["node4", "node5", "node6", "node7"], &[]);
    lab.write(
        "inventory.yml",
        &fs::read_to_string(lab.inventory())
            .expect("an inventory")
            .replace("    node", "    m"),
    );
    let own = "ansible_host: 10.99.0.107\nip: 10.99.0.17\n";
    lab.write("host_vars/m7.yml", own);
    let replace = [
        "replace-node",
        "m5",
        "--with",
        "m7",
        "--yes",
        "--accept-new-host-key=m7",
    ];
    lab.kopsrun(&replace).says(5, &["set `ip6`"]);
    lab.write("host_vars/m7.yml", &format!("{own}ip6: 'fd00::7'\n"));
    lab.sh("node7", "hostname node1");
    lab.kopsrun(&replace)
        .says(5, &["is invalid or already in use"]);
    lab.sh("node7", "hostname node7");
    lab.kill_after_each_step(&replace, ANEW);
    assert_eq!(addresses("node7"), "10.99.0.17 fd00::7 node7");
    is_whole(&cluster, &["node1", "node4", "node6", "node7"], "a move");
}
