//! Each kind of loss in each layout of a kubeadm cluster, with three etcd members. One cluster
//! suffers one loss after the other, and one `recover` follows each. A line `loss: …` has its time.

use super::external_etcd::{
    declare_own_etcd_hosts, find_programs, make_etcd_external, make_etcd_services,
};
use super::{WEB_SERVER, proven_set};
use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::{OLD, PLANES};
use crate::machines::{LOSE, TestLab};

const WORKER: &str = "node4";
const ETCD_HOSTS: [&str; 3] = ["node2", "node3", "node5"];

/// The kubelet starts the member again, without its data.
const LOSE_IN_POD: &str = "pkill -KILL -x etcd; rm -rf /var/lib/etcd/member
timeout 120 sh -c 'until [ -d /var/lib/etcd/member/wal ]; do sleep 0.5; done'";

struct UnluckyCluster {
    lab: TestLab,
    layout: &'static str,
    control_planes: &'static [&'static str],
    members: &'static [&'static str],
}

impl UnluckyCluster {
    /// `layout` is also the name of the lab. etcd is stacked until the test changes that.
    fn start(layout: &'static str, control_planes: &'static [&'static str]) -> Self {
        let hosts = [control_planes, &[WORKER]].concat();
        let lab = TestLab::with(layout, &format!("packages-{OLD}"), &hosts);
        let file = lab.write("web.yml", WEB_SERVER);
        let file = file.to_str().expect("a path");
        lab.patiently(&["kubectl", "apply", "--validate=false", "-f", file]);
        lab.patiently(&["kubectl", "wait", "--for=condition=Ready", "pod/web"]);

        // These say where an empty machine gets its packages and images.
        lab.write("group_vars/all/10-lab.yml", &lab.run(&["empty-vars"]));
        lab.set_variables("kubelet_cgroup_driver: systemd\n");
        Self {
            lab,
            layout,
            control_planes,
            members: control_planes,
        }
    }

    /// The last member loses its data by this script.
    fn lose_data(&self, script: &str) {
        self.keep_object("member-data", || {
            self.lab.sh(self.members[2], script);
            self.recover_from("member-data", &[], &[]);
        });
    }

    /// The `hosts` get empty machines, and a member survives.
    fn lose_some_machines(&self, loss: &str, hosts: &[&str]) {
        self.keep_object(loss, || self.recover_from(loss, hosts, &[]));
    }

    /// The `hosts` get empty machines, and only a backup set has the data.
    fn lose_all_members(&self, loss: &str, hosts: &[&str]) {
        let programs = find_programs(&self.lab);
        // A stacked etcd comes with its image.
        let options: &[&str] = match self.layout {
            "stacked" => &[],
            _ => &["--programs", programs.as_str()],
        };
        self.keep_object(loss, || {
            proven_set(&self.lab);
            self.recover_from(loss, hosts, options);
        });
    }

    fn lose_everything(&self) {
        let mut hosts = [self.control_planes, self.members, &[WORKER]].concat();
        hosts.sort_unstable();
        hosts.dedup();
        self.lose_all_members("everything", &hosts);
    }

    /// A ConfigMap that is written before `disaster` must be there afterwards.
    fn keep_object(&self, name: &str, disaster: impl FnOnce()) {
        self.lab
            .patiently(&["kubectl", "create", "configmap", name]);
        // The member that survives has the write once it answers a linearizable read.
        self.lab.etcdctl(self.members[0], &["get", "health"]);
        disaster();
        self.lab.patiently(&["kubectl", "get", "configmap", name]);
    }

    /// Gives the `hosts` empty machines, and types one `recover`. A worker that lives keeps its pod.
    fn recover_from(&self, loss: &str, hosts: &[&str], options: &[&str]) {
        let lab = &self.lab;
        let mut words = [&["recover", "--yes"][..], options].concat();
        let process = find_server_process(lab);
        if !hosts.is_empty() {
            lab.run(&[&["replace"][..], hosts].concat());
            lab.run(&[&["empty"][..], hosts].concat());
        }
        for &host in hosts {
            words.extend(["--accept-new-host-key", host]);
        }

        let ran = lab.kopsrun(&words);
        let cell = format!("{}, {loss}", self.layout);
        eprintln!("loss: {cell}: {} s, exit {}", ran.took.as_secs(), ran.code);
        ran.says(0, &["nothing is left to recover"]);

        let nodes = [self.control_planes, &[WORKER]].concat();
        ClusterCheck::of(lab, self.control_planes, &nodes)
            .with_members(self.members)
            .with_known_fault(STORED_LEARNER)
            .assert_healthy(&cell);
        if !hosts.contains(&WORKER) {
            assert_eq!(find_server_process(lab), process, "{cell}");
        }
    }
}

/// Asks no API server, because there may be none.
fn find_server_process(lab: &TestLab) -> String {
    lab.sh(WORKER, "pgrep -of '[h]ttpd -f -p 8080'")
}

/// The loss of a majority is in `kubeadm::a_cluster_of_kubeadm_is_recovered_on_empty_machines`.
#[test]
#[ignore = "make test-long"]
fn stacked_etcd_comes_back_from_each_loss() {
    let cluster = UnluckyCluster::start("stacked", &PLANES);
    // A new leader would not take the member's log for granted, and would send it all data.
    cluster
        .lab
        .kopsrun(&["etcd", "move-leader", "node1", "--yes"]);
    cluster.lose_data(LOSE_IN_POD);
    cluster.lose_some_machines("minority", &PLANES[2..]);
    cluster.lose_all_members("control-plane", &PLANES);
    cluster.lose_everything();
}

/// The loss of the control plane alone is in `external_etcd`.
#[test]
#[ignore = "make test-long"]
fn etcd_as_a_service_comes_back_from_each_loss() {
    let cluster = UnluckyCluster::start("service", &PLANES);
    make_etcd_services(&cluster.lab, &PLANES);
    cluster.lose_data(LOSE);
    cluster.lose_some_machines("minority", &PLANES[2..]);
    cluster.lose_some_machines("majority", &PLANES[1..]);
    cluster.lose_everything();
}

/// The loss of the control plane alone is in `external_etcd`. One control-plane node is enough here.
#[test]
#[ignore = "make test-long"]
fn etcd_on_its_own_hosts_comes_back_from_each_loss() {
    let mut cluster = UnluckyCluster::start("ownhosts", &["node1"]);
    cluster.lab.more(&ETCD_HOSTS);
    cluster.members = &ETCD_HOSTS;
    let lab = &cluster.lab;
    make_etcd_external(lab, "node2", "10.99.0.12");
    for count in 2..=3 {
        declare_own_etcd_hosts(lab, "node1", &ETCD_HOSTS[..count]);
        let host = ETCD_HOSTS[count - 1];
        lab.succeed(&["add-node", host, "--yes", "--skip-check=backup"]);
    }

    cluster.lose_data(LOSE);
    cluster.lose_some_machines("minority", &ETCD_HOSTS[2..]);
    cluster.lose_some_machines("majority", &ETCD_HOSTS[1..]);
    cluster.lose_all_members("etcd-hosts", &ETCD_HOSTS);
    cluster.lose_everything();
}
