//! Every operation in both layouts: beside a dead control-plane node, and killed after each of its steps. Afterwards
//! the whole cluster has to work. Each cell prints a line `matrix: …` with its time. Needs root and the lab; `make test-long` runs them.

#![allow(clippy::print_stdout, reason = "the times make the table")]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD, PLANES, V1_35, V1_36, V1_37};
use crate::nodes::arrange;
use std::time::Instant;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClusterLayout {
    Service,
    Kubeadm,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CellCondition {
    Healthy,
    OneDead,
    Killed,
}

use CellCondition::{Healthy, Killed, OneDead};
use ClusterLayout::{Kubeadm, Service};

/// Steps that each run does again: they prove something, or leave no trace to tell by.
const REPEATED: &[&str] = &[
    "cordon",
    "verify",
    "stage",
    "kubelets",
    "backup",
    "before-node",
    "authorities",
    "trial",
    "bootstrap-tokens",
    "node-marks",
    "pods",
    "health",
];

/// Three control-plane nodes and the worker node4.
struct MatrixCell {
    cluster: KubeCluster,
    layout: ClusterLayout,
    condition: CellCondition,
}

impl MatrixCell {
    fn start(name: &str, layout: ClusterLayout, condition: CellCondition) -> Self {
        Self::with_version(name, OLD, layout, condition)
    }

    fn with_version(
        name: &str,
        version: &str,
        layout: ClusterLayout,
        condition: CellCondition,
    ) -> Self {
        let name = format!("{name}-{layout:?}-{condition:?}")
            .to_lowercase()
            .replace('_', "");
        let cluster = match layout {
            Service => KubeCluster::on(&name, version, &NODES[..4]),
            Kubeadm => KubeCluster::of_kubeadm(&name, version, &NODES[..4]),
        };
        Self {
            cluster,
            layout,
            condition,
        }
    }

    fn lab(&self) -> &TestLab {
        &self.cluster.0
    }

    /// node7, which is in no group.
    fn add_machine(&mut self) {
        self.cluster.0.more(&["node7"]);
        arrange(self.lab(), &PLANES, &["node4"], &[]);
    }

    /// The operation, which has to end with this exit code.
    #[track_caller]
    fn carry_out(&self, line: &str, code: i32) {
        let (words, begin): (Vec<&str>, _) =
            (line.split(' ').chain(["--yes"]).collect(), Instant::now());
        let earlier = self.lab().runs().len();
        match self.condition {
            Killed => drop(self.lab().kill_after_each_step(&words, REPEATED)),
            _ => drop(self.lab().kopsrun(&words).says(code, &[])),
        }
        let (layout, condition, runs) = (
            self.layout,
            self.condition,
            self.lab().runs().len() - earlier,
        );
        println!(
            "matrix: {layout:?}, {condition:?}, {:.0?}, {runs} runs, exit {code}: {line}",
            begin.elapsed()
        );
    }

    /// Power loss, until Kubernetes has noticed.
    fn power_off(&self, host: &str) {
        self.lab().run(&["kill", host]);
        self.cluster.until("the node is silent", || {
            self.cluster
                .kubectl(&["get", "node", host, "--no-headers"])
                .contains("NotReady")
        });
    }

    fn power_on(&self, host: &str) {
        self.lab().run(&["on", host]);
    }

    #[track_caller]
    fn assert_whole(&self, control_planes: &[&str], workers: &[&str]) {
        ClusterCheck::new(
            &self.cluster,
            control_planes,
            &[control_planes, workers].concat(),
        )
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("the operation");
    }

    /// The lab's kubectl would still ask there.
    fn forget_host(&self, host: &str, control_planes: &[&str], workers: &[&str]) {
        if self.condition != OneDead {
            self.lab().sh(host, "rm -f /etc/kubernetes/admin.conf");
        }
        arrange(self.lab(), control_planes, workers, &[]);
    }

    fn damage_data(&self, host: &str) {
        let stop = match self.layout {
            Service => "systemctl stop etcd",
            Kubeadm => "true",
        };
        self.lab().sh(host, &format!("pkill -STOP -x etcd; shred -n 1 /var/lib/etcd/member/snap/db; pkill -KILL -x etcd; {stop}"));
    }
}

/// node1 is the cluster's endpoint, and all that the worker's balancer knows.
fn replace(mut cell: MatrixCell) {
    cell.add_machine();
    let lab = cell.lab();
    if cell.layout == Service {
        lab.sh("node4", r"sed '/10\.99\.0\.1[23]:/d' /etc/nginx/nginx.conf >/root/one; cat /root/one >/etc/nginx/nginx.conf; pkill -HUP -ox nginx");
    }
    // As one that talks to an external balancer would.
    lab.write(
        "leave.yml",
        "- copy: {content: '{{ kopsrun_node }}', dest: /root/left}\n  delegate_to: node2\n",
    );
    let line = "replace-node node1 --with node7 --skip-check=backup --before-node leave.yml";
    if cell.condition == OneDead {
        cell.power_off("node1");
        lab.write("nowhere.yml", "- ping:\n  delegate_to: 10.99.0.199\n");
        let fails = format!("{} --fenced node1 --yes", line.replace("leave", "nowhere"));
        lab.kopsrun(&fails.split(' ').collect::<Vec<_>>())
            .says(2, &["10.99.0.199"]);
        cell.carry_out(&format!("{line} --fenced node1"), 0);
    } else {
        cell.carry_out(line, 0);
    }
    assert_eq!(lab.sh("node2", "cat /root/left"), "node1");
    // Only the first plan has all steps: a node that is deleted already isn't in later ones.
    let record = std::fs::read_to_string(lab.runs()[0].join("events.jsonl"));
    let record = record.expect("a record");
    let place = |step: &str| {
        record
            .find(&format!(r#""id":"{step}""#))
            .unwrap_or_else(|| panic!("no {step}: {record}"))
    };
    let order = [
        "before-node",
        "balancers-before",
        "remove-member",
        "balancers",
        "delete-node",
    ];
    assert!(order.map(place).is_sorted(), "{record}");
    let control_planes = ["node2", "node3", "node7"];
    cell.forget_host("node1", &control_planes, &["node4"]);
    cell.assert_whole(&control_planes, &["node4"]);
}

/// etcd takes no new member beside a dead one, so then a worker comes, and the dead node leaves.
fn add_and_remove(mut cell: MatrixCell) {
    cell.add_machine();
    let lab = cell.lab();
    lab.write(
        "host_vars/node7.yml",
        "racks: {rack: 'r{{ 3 + 4 }}'}\nnode_labels: '{{ racks }}'\n",
    );
    let (control_planes, workers, leaves): (&[&str], &[&str], _) = match cell.condition {
        OneDead => (&PLANES, &["node4", "node7"], "node3"),
        _ => (&["node1", "node2", "node3", "node7"], &["node4"], "node1"),
    };
    arrange(lab, control_planes, workers, &[]);
    if cell.condition == OneDead {
        cell.power_off("node3");
    }
    cell.carry_out("add-node node7 --skip-check=backup", 0);
    if cell.condition == OneDead {
        cell.power_on("node3");
    }
    cell.assert_whole(control_planes, workers);
    assert_eq!(
        cell.cluster
            .kubectl(&["get", "nodes", "-l", "rack=r7", "-o", "name"]),
        "node/node7\n"
    );

    let line = format!("remove-node {leaves} --skip-check=backup");
    if cell.condition == OneDead {
        cell.power_off(leaves);
        cell.carry_out(&format!("{line} --fenced {leaves}"), 0);
    } else {
        cell.carry_out(&line, 0);
    }
    let control_planes: Vec<&str> = control_planes
        .iter()
        .copied()
        .filter(|host| *host != leaves)
        .collect();
    cell.forget_host(leaves, &control_planes, workers);
    cell.assert_whole(&control_planes, workers);
}

/// Beside a dead control-plane node it is refused.
fn upgrade(cell: MatrixCell) {
    let lab = cell.lab();
    let variables = match cell.layout {
        Service => format!(
            "provisioner: binaries\nkubernetes_programs: {}",
            lab.run(&["fetch-kubernetes", NEW])
        ),
        Kubeadm => "provisioner: kubeadm\nkubeadm_ignore_preflight_errors: [all]\n".to_owned(),
    };
    lab.write("group_vars/all.yml", &variables);
    let line = format!("upgrade --to {NEW} --soak 0 --skip-check=backup");
    if cell.condition == OneDead {
        cell.power_off("node3");
        cell.carry_out(&line, 5);
        cell.power_on("node3");
    } else {
        for host in lab.names().iter().filter(|_| cell.layout == Kubeadm) {
            lab.run(&["kubernetes-packages", host]);
        }
        cell.carry_out(&line, 0);
        assert_eq!(
            cell.cluster
                .kubectl(&["get", "nodes", "--no-headers"])
                .matches(NEW)
                .count(),
            4
        );
    }
    cell.assert_whole(&PLANES, &["node4"]);
}

/// The dead node comes back afterwards, with the data of before.
fn restore(cell: MatrixCell) {
    let lab = cell.lab();
    let line = format!("restore etcd {}", crate::disasters::proven_set(lab));
    cell.cluster.kubectl(&["create", "configmap", "lost"]);
    cell.damage_data("node2");
    if cell.condition == OneDead {
        lab.run(&["kill", "node3"]);
        cell.carry_out(&format!("{line} --fenced node3"), 0);
        cell.power_on("node3");
        lab.follow_hint(
            lab.kopsrun(&["recover"])
                .says(5, &["a different etcd cluster"]),
            "replace-node",
        );
    } else {
        cell.damage_data("node3");
        cell.carry_out(&line, 0);
    }
    cell.assert_whole(&PLANES, &["node4"]);
    assert!(
        !cell
            .cluster
            .kubectl(&["get", "configmaps"])
            .contains("lost")
    );
}

/// Two of three machines are lost, and there is no backup. Where one stays dead at first, the worker is lost too.
fn recover(cell: MatrixCell) {
    let lab = cell.lab();
    cell.cluster.kubectl(&["create", "configmap", "kept"]);
    lab.etcdctl("node1", &["get", "health"]);
    let line = "recover --accept-new-host-key=node2 --accept-new-host-key=node3 --accept-new-host-key=node4";
    if cell.condition == OneDead {
        lab.run(&["kill", "node3"]);
        lab.run(&["replace", "node2"]);
        // It ends with a problem that is left: the dead node.
        cell.carry_out(&format!("{line} --fenced node3"), 2);
        // A node that still counts as Ready when the run begins would be the run's own damage.
        cell.power_off("node4");
        lab.run(&["replace", "node3", "node4"]);
    } else {
        lab.run(&["replace", "node2", "node3"]);
    }
    cell.carry_out(line, 0);
    cell.assert_whole(&PLANES, &["node4"]);
    cell.cluster.kubectl(&["get", "configmap", "kept"]);
}

fn coldstart(cell: MatrixCell) {
    let lab = cell.lab();
    let stop = "systemctl stop kubelet; systemctl disable -q etcd; systemctl kill -s KILL etcd; systemctl stop etcd; pkill -KILL -x etcd; true";
    for host in lab.names() {
        match (cell.condition, host.as_str()) {
            (OneDead, "node3") => lab.run(&["kill", host]),
            _ => lab.sh(host, stop),
        };
    }
    // The exit code is 2 as long as a node is missing.
    cell.carry_out("recover", if cell.condition == OneDead { 2 } else { 0 });
    if cell.condition == OneDead {
        cell.power_on("node3");
    }
    cell.assert_whole(&PLANES, &["node4"]);
}

/// Its refusal beside a dead node is in `vectors/faults.json`.
fn renew(cell: MatrixCell) {
    cell.carry_out("certs renew", 0);
    cell.assert_whole(&PLANES, &["node4"]);
}

macro_rules! cells {
    ($($operation:ident),*) => {$(
        mod $operation {
            use super::*;

            cells!($operation: service_one_dead Service OneDead, service_killed Service Killed,
                kubeadm_one_dead Kubeadm OneDead, kubeadm_killed Kubeadm Killed);
        }
    )*};
    ($operation:ident: $($name:ident $layout:ident $condition:ident),*) => {$(
        #[test]
        #[ignore = "make test-long"]
        fn $name() {
            $operation(MatrixCell::start(stringify!($operation), $layout, $condition));
        }
    )*};
}

cells!(
    replace,
    add_and_remove,
    upgrade,
    restore,
    recover,
    coldstart
);

mod renew {
    use super::*;

    cells!(renew: service_killed Service Killed, kubeadm_killed Kubeadm Killed);
}

macro_rules! newer_cells {
    ($($name:ident $operation:ident $layout:ident $version:ident),*) => {$(
        #[test]
        #[ignore = "it builds Kubernetes, containerd and CoreDNS: make test-long"]
        fn $name() {
            $operation(MatrixCell::with_version(stringify!($name), $version, $layout, Healthy));
        }
    )*};
}

/// With containerd 2 and etcd 3.6. Those of kubeadm have its add-ons: kube-proxy is a pod.
mod newer {
    use super::*;

    newer_cells!(
        service_35 restore Service V1_35, kubeadm_35 renew Kubeadm V1_35,
        service_36 add_and_remove Service V1_36, kubeadm_36 coldstart Kubeadm V1_36,
        service_37 replace Service V1_37, replace_37 replace Kubeadm V1_37, restore_37 restore Kubeadm V1_37
    );
}

/// node3 keeps its API server, and loses its member of etcd.
#[test]
#[ignore = "a third layout of restores: make test-long"]
fn a_control_plane_apart_from_etcd_stops_for_a_restore() {
    let cell = MatrixCell::start("apart", Service, Healthy);
    let lab = cell.lab();
    lab.sh(
        "node3",
        "systemctl disable -q --now etcd; rm -r /etc/etcd.env /var/lib/etcd",
    );
    lab.succeed(&["etcd", "remove", "etcd3", "--yes"]);
    let inventory = std::fs::read_to_string(lab.inventory()).expect("an inventory");
    let (before, members) = inventory.split_once("    etcd:\n").expect("the group");
    lab.write(
        "inventory.yml",
        &format!(
            "{before}    etcd:\n{}",
            members.replacen("        node3:\n", "", 1)
        ),
    );
    let restore = [
        "restore",
        "etcd",
        &crate::disasters::proven_set(lab),
        "--yes",
    ];
    cell.damage_data("node2");
    assert!(lab.kill_at(&restore, ("step_succeeded", "aside", 0)));
    assert_eq!(lab.sh("node3", "pgrep -c 'kube-(api|con|sch)'; true"), "0");
    lab.succeed(&restore);
    assert_eq!(
        lab.sh(
            "node3",
            "systemctl is-enabled kube-scheduler; curl -fsk https://127.0.0.1:6443/readyz"
        ),
        "enabled\nok"
    );
}

/// node7 is in the group `etcd` and in no other.
#[test]
#[ignore = "a third layout of additions and replacements: make test-long"]
fn a_host_of_etcd_alone_becomes_no_node() {
    let mut cell = MatrixCell::start("alone", Service, Healthy);
    cell.add_machine();
    let lab = cell.lab();
    let inventory = std::fs::read_to_string(lab.inventory()).expect("an inventory");
    let group = "    etcd:\n      hosts:\n";
    let inventory = inventory.replace(group, &format!("{group}        node7:\n"));
    lab.write("inventory.yml", &inventory);
    let assert_member_only = || {
        assert_eq!(lab.etcdctl("node1", &["member", "list"]).lines().count(), 4);
        assert!(!cell.cluster.kubectl(&["get", "nodes"]).contains("node7"));
    };
    cell.carry_out("add-node node7 --skip-check=backup", 0);
    assert_member_only();
    lab.run(&["replace", "node7"]);
    cell.carry_out("replace-node node7 --accept-new-host-key node7", 0);
    assert_member_only();
    cell.carry_out("remove-node node7 --skip-check=backup", 0);
    cell.assert_whole(&PLANES, &["node4"]);
}

/// Only files of the worker change, and only plans are made.
#[test]
#[ignore = "other ways to the API server: make test-long"]
fn routes_are_compared_and_the_last_address_stays() {
    let mut cell = MatrixCell::start("routes", Service, Healthy);
    cell.add_machine();
    let lab = cell.lab();
    lab.sh(
        "node4",
        "sed -i s/10.99.0.12:/10.99.0.98:/ /etc/nginx/nginx.conf",
    );
    for command in ["doctor", "status"] {
        let ran = lab.kopsrun(&[command]);
        let problem = "its load balancer is missing the API server on node2";
        assert!(ran.text().contains(problem), "{ran}");
    }

    lab.sh("node4", "sed -i s/127.0.0.1:6443/api.lab:6443/ /etc/kubernetes/kubelet.conf; echo 10.99.0.11 api.lab >>/etc/hosts");
    let plan = [
        "replace-node",
        "node1",
        "--with=node7",
        "--skip-check=backup",
        "--plan",
    ];
    lab.kopsrun(&plan).says(
        5,
        &["node4 reaches the API server only at api.lab, which is node1"],
    );

    lab.sh(
        "node4",
        "sed -i 's/10.99.0.11 api/10.99.0.200 api/' /etc/hosts",
    );
    lab.kopsrun(&plan).says(
        0,
        &[
            "remove 10.99.0.11 from the external load balancer",
            "add 10.99.0.17 to the external load balancer",
        ],
    );
}

/// Kubernetes evicts the pods of a node that was silent for five minutes. An outage of etcd must not count as that.
#[test]
#[ignore = "it waits for six minutes: make test-long"]
fn pods_outlive_a_long_outage() {
    let cell = MatrixCell::start("outage", Service, Healthy);
    let lab = cell.lab();
    cell.cluster.serve_web();
    let pods = || {
        let columns = "custom-columns=UID:metadata.uid,END:metadata.deletionTimestamp";
        cell.cluster.kubectl(&["get", "pods", "-o", columns])
    };
    let before = pods();
    for host in PLANES {
        lab.sh(host, "systemctl kill -s KILL etcd; systemctl stop etcd");
    }
    std::thread::sleep(std::time::Duration::from_secs(360));
    cell.carry_out("recover", 0);
    cell.assert_whole(&PLANES, &["node4"]);
    assert_eq!(pods(), before);
}

#[test]
#[ignore = "another holder of a virtual address: make test-long"]
fn the_address_of_kube_vip_moves_before_its_node_leaves() {
    // A stand-in: no package registry has kube-vip. While its manifest is there, a loop takes the address if nobody else has it.
    const HOLD: &str = "while sleep 0.5; do
        if [ ! -e /etc/kubernetes/manifests/kube-vip.yaml ]; then ip addr del 10.99.0.200/24 dev eth0
        elif ! curl -ksm 2 https://10.99.0.200:6443; then ip addr add 10.99.0.200/24 dev eth0; fi
    done >/dev/null 2>&1";
    let mut cell = MatrixCell::start("vip", Kubeadm, Healthy);
    cell.add_machine();
    let lab = cell.lab();
    let start_holder = |host| {
        let manifest = "touch /etc/kubernetes/manifests/kube-vip.yaml";
        lab.sh(host, &format!("{manifest}; systemd-run -q sh -c '{HOLD}'"));
    };
    let holds = |host| lab.sh(host, "ip addr").contains("10.99.0.200");
    start_holder("node3");
    cell.cluster
        .until("node3 has the address", || holds("node3"));
    // The stand-in sends no gratuitous ARP, so the worker forgets its neighbours quickly.
    lab.sh("node4", r"systemd-run -q sh -c 'while sleep 1; do ip neigh flush to 10.99.0.200; done'
        sed -i.own 's|server: .*|server: https://10.99.0.200:6443\n    tls-server-name: kubernetes|' /etc/kubernetes/kubelet.conf; systemctl restart kubelet");
    let line = "replace-node node3 --with node7 --skip-check=backup";
    cell.carry_out(line, 2);
    cell.cluster.until("node3 has it again", || holds("node3"));
    start_holder("node2");
    cell.carry_out(line, 0);
    assert!(holds("node2") && !holds("node3"));
    // The checker knows no virtual addresses.
    lab.sh(
        "node4",
        "cd /etc/kubernetes; mv kubelet.conf.own kubelet.conf; systemctl restart kubelet",
    );
    let control_planes = ["node1", "node2", "node7"];
    cell.forget_host("node3", &control_planes, &["node4"]);
    cell.assert_whole(&control_planes, &["node4"]);
}

/// The inventory's node1 gets the machine, and so the address, of node7. The checker knows nodes by their addresses only.
fn a_successor_has_another_address(layout: ClusterLayout) {
    let mut cell = MatrixCell::start("successor", layout, Killed);
    cell.add_machine();
    let lab = cell.lab();
    cell.power_off("node1");
    let inventory = std::fs::read_to_string(lab.inventory()).expect("an inventory");
    lab.write(
        "inventory.yml",
        &inventory
            .replace("10.99.0.17", "10.99.0.77")
            .replace("10.99.0.11", "10.99.0.17"),
    );
    cell.carry_out(
        "replace-node node1 --fenced node1 --accept-new-host-key node1",
        0,
    );
    // Its hostname is still node7: the kubelet is told the node's name.
    assert_eq!(
        cell.cluster.kubectl(&["get", "nodes", "-o", "name"]),
        "node/node1\nnode/node2\nnode/node3\nnode/node4\n"
    );
    let names_it = r"grep -rlE '(server.*|//)10\.99\.0\.11:(6443|2379)' /etc/kubernetes/*.conf /etc/kubernetes/manifests /etc/nginx /etc/systemd/system; true";
    for host in ["node2", "node3", "node4", "node7"] {
        assert_eq!(lab.sh(host, names_it), "", "{host}");
    }
    let maps = cell
        .cluster
        .kubectl(&["get", "configmaps", "-A", "-o", "yaml"]);
    assert!(!maps.contains("10.99.0.11"), "{maps}");
    cell.cluster
        .kubectl(&["wait", "nodes", "--all", "--for=condition=Ready"]);
    lab.kopsrun(&["recover"])
        .says(0, &["3 of 3 voters", "4 of 4 nodes are Ready"]);
}

#[test]
#[ignore = "one more kind of replacement: make test-long"]
fn a_successor_of_units_has_another_address() {
    a_successor_has_another_address(Service);
}

#[test]
#[ignore = "one more kind of replacement: make test-long"]
fn a_successor_of_static_pods_has_another_address() {
    a_successor_has_another_address(Kubeadm);
}
