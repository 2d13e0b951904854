//! What can't work is named in the plan, and the way out that is named works.

use super::{PLANE, run, start_empty, two_machines};
use crate::cluster_check::ClusterCheck;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, ONE_PLANE};
use crate::nodes::arrange;
use serde_json::json;

const PLAN: [&str; 2] = ["apply", "--plan"];
const ACCEPTED: &str = "Start the control plane on node1";
const INSTALL: &str =
    "DEBIAN_FRONTEND=noninteractive apt-get -qq --no-install-recommends install >/dev/null";

#[test]
#[ignore = "make test-full"]
fn a_plan_names_what_machines_and_variables_cannot_do() {
    let mut lab = two_machines("unfit", "debian13");
    for host in ["node1", "node2"] {
        lab.sh(host, "apt-get -qq update");
    }
    for (variables, code, words) in [
        (
            "container_manager: crio",
            5,
            "`container_manager: \"crio\"`",
        ),
        ("kube_vip_enabled: true", 5, "doesn't install kube-vip"),
        ("kube_proxy_remove: true", 5, "`kube_proxy_remove: true`"),
        (
            "{metallb_enabled: true, helm_enabled: false, kube_proxy_mode: ipvs}",
            2,
            "no effect: kube_proxy_mode, metallb_enabled\n",
        ),
        (
            "kube_proxy_configuration: {mode: ipvs}",
            2,
            "ipvs is deprecated",
        ),
        (
            "loadbalancer_apiserver: {address: 10.99.0.99}",
            2,
            "nothing answers at the API endpoint",
        ),
        ("http_proxy: proxy:3128", 5, "`http_proxy` must be a URL"),
        ("kube_version: 1.33.1", 5, "one that it has: 1.33.4"),
        (
            "{kube_version: '', kube_verison: 1.33.4}",
            5,
            "did you mean kube_version?",
        ),
        ("node_lables: {a: b}", 5, "did you mean node_labels?"),
        (
            "kube_network_plugin: calico",
            2,
            "no effect: kube_network_plugin",
        ),
        (
            "kube_pods_subnet: '10.244.0.0/16,fd00:1::/56'",
            5,
            "no dual-stack network",
        ),
        (
            "kube_version: 1.32.1",
            5,
            "can't read `kube_package_repository`",
        ),
        (
            "{kube_version: 1.37.2, kube_package_repository: ''}",
            2,
            "node1, node2: has containerd older than 2.3",
        ),
        (
            "{kube_version: 1.38.0, kube_package_repository: ''}",
            5,
            "node1, node2: has containerd 1.x",
        ),
    ] {
        lab.set_variables(variables);
        lab.kopsrun(&PLAN).says(code, &[words]);
    }
    lab.set_variables("{}");
    let inventory = std::fs::read_to_string(lab.inventory()).expect("an inventory");
    lab.write(
        "typos.yml",
        &inventory.replace("kube_node:", "kube_nodes:").replacen(
            "  vars:\n",
            "  vars:\n    kube_version: 1.2.3\n",
            1,
        ),
    );
    lab.bare(&["apply", "--plan", "-i", "typos.yml"])
        .says(2, &["IGNORED: `kube_version`", "node2: LEFT OUT"]);
    for command in ["doctor", "status"] {
        let ran = lab.kopsrun(&[command]);
        assert!(
            ran.stdout.contains("no cluster yet") && !ran.stdout.contains("recover"),
            "{ran}"
        );
    }
    let job = lab.write(".local/state/kopsrun/schedules/torn.json", "{");
    for command in ["doctor", "status"] {
        let ran = lab.kopsrun(&[command]);
        for text in ["no cluster yet", "the scheduled jobs", "torn.json"] {
            assert!(ran.stdout.contains(text), "{ran}");
        }
    }
    std::fs::remove_file(job).expect("the job's file");
    faults_of_a_machine_are_named(&lab);
    closed_ports_are_opened_as_advised(&lab);

    start_empty(&mut lab, "flatcar", "node3");
    lab.declare(&PLANE, &["node3"]);
    lab.kopsrun(&PLAN)
        .says(5, &["node3: it has neither apt nor dnf"]);
    start_empty(&mut lab, "dnf5", "node4");
    lab.declare(&PLANE, &["node4"]);
    lab.sh("node4", "dnf -qy install podman");
    lab.kopsrun(&PLAN)
        .says(5, &["node4: dnf can't install containerd", "podman"]);
    lab.sh("node4", "dnf -qy remove podman runc");
    lab.kopsrun(&PLAN).says(2, &[ACCEPTED]);
    lab.declare(&["node4"], &[]);
    lab.set_variables("kube_version: 1.33.1");
    lab.kopsrun(&PLAN).says(
        5,
        &["node4: `kube_package_repository` has no Kubernetes 1.33.1"],
    );
    lab.set_variables("{}");
    lab.sh("node4", "rm /etc/yum.repos.d/docker-ce.repo");
    lab.kopsrun(&PLAN).says(
        5,
        &[
            "node4: no package source offers containerd",
            "docker-ce.repo",
        ],
    );
    lab.sh("node1", "[ ! -e /var/lib/kopsrun ]");
}

/// `KOPSRUN_ADD_ONS` is a directory with the manifests that are named below, as flannel and Calico publish them. The two of Cilium come from
/// `helm template`, the second with `ipam.mode=kubernetes`. The unit tests of `steps/create/ranges.rs` have the same cases in our own words.
#[test]
#[ignore = "by hand: no package registry has these manifests"]
#[allow(
    clippy::disallowed_methods,
    reason = "settings of tests come from the environment"
)]
fn ranges_are_checked_in_the_real_manifests_of_add_ons() {
    let directory = std::env::var("KOPSRUN_ADD_ONS").expect("KOPSRUN_ADD_ONS");
    let lab = two_machines("addons", "debian13");
    let operator = "operator-crds.yaml tigera-operator.yaml custom-resources.yaml";
    for (files, pods, code, words) in [
        ("kube-flannel.yml", "10.244.0.0/16", 2, ACCEPTED),
        ("kube-flannel.yml", "10.50.0.0/16", 5, "flannel's manifest"),
        ("calico.yaml", "10.244.0.0/16", 2, ACCEPTED),
        (operator, "192.168.0.0/16", 2, ACCEPTED),
        (
            operator,
            "10.244.0.0/16",
            5,
            "custom-resources.yaml, replace 192.168.0.0/16",
        ),
        (
            "cilium.yaml",
            "10.244.0.0/16",
            5,
            "(10.0.0.0/8) overlaps `kube_service_addresses`",
        ),
        ("cilium-node-ranges.yaml", "10.244.0.0/16", 2, ACCEPTED),
    ] {
        let paths = files
            .split(' ')
            .map(|name| format!("{}/{name}", directory.trim()));
        let variables =
            json!({ "kube_network_manifest": Vec::from_iter(paths), "kube_pods_subnet": pods });
        lab.set_variables(&variables.to_string());
        lab.kopsrun(&PLAN).says(code, &[words]);
    }
    lab.set_variables(&format!(
        "kube_addon_manifests: [{}/custom-resources.yaml]",
        directory.trim()
    ));
    lab.kopsrun(&PLAN).says(5, &["Calico's manifest"]);
}

/// From reports: kubeadm#1292, k3s#7372, and a list of the repository that Kubernetes has shut down.
fn faults_of_a_machine_are_named(lab: &TestLab) {
    for (plant, words, repair) in [
        (
            "cp /etc/resolv.conf /root/; echo nameserver 127.0.0.1 >/etc/resolv.conf",
            "node1: /etc/resolv.conf has the name server 127.0.0.1",
            "cp /root/resolv.conf /etc/",
        ),
        (
            "mount --bind -o noexec /var/lib/dpkg /var/lib/dpkg",
            "node1: programs must run in /var/lib/dpkg/info",
            "umount /var/lib/dpkg",
        ),
        (
            "mount -t tmpfs -o noexec none /opt",
            "node1: programs must run in /opt/cni/bin",
            "umount /opt",
        ),
        (
            // That source stays, and stops nothing while the system's own are there too.
            r#"echo deb http://10.99.0.1:8081/ kubernetes-xenial main >/etc/apt/sources.list.d/old.list
            echo 'Dir::Etc { SourceList "sources.list.d/old.list"; SourceParts "-"; };' >/etc/apt/apt.conf.d/99only"#,
            "node1: apt-get update fails: The repository 'http://10.99.0.1:8081 kubernetes-xenial",
            "rm /etc/apt/apt.conf.d/99only",
        ),
        (
            "systemd-run -q --unit haproxy --socket-property ListenStream=6443 true",
            "node1: another program listens on port 6443",
            "systemctl stop haproxy.socket",
        ),
    ] {
        lab.sh("node1", plant);
        lab.kopsrun(&PLAN).says(5, &[words]);
        lab.sh("node1", repair);
    }
}

fn closed_ports_are_opened_as_advised(lab: &TestLab) {
    lab.sh("node2", "nft 'add table inet own; add chain inet own in { type filter hook input priority 0; }; add rule inet own in tcp dport 10250 reject with tcp reset'");
    lab.kopsrun(&PLAN).says(
        5,
        &[
            "these TCP ports are closed: 10250 from node1 to node2",
            "nftables",
        ],
    );
    lab.sh("node2", "nft delete table inet own");
    lab.sh(
        "node1",
        &format!("{INSTALL} firewalld && systemctl start firewalld && firewall-cmd --state"),
    );
    lab.sh(
        "node2",
        &format!("{INSTALL} ufw && ufw allow 22/tcp && ufw logging off; ufw --force enable"),
    );
    let refusal = lab
        .kopsrun(&PLAN)
        .says(5, &["6443 from node2 to node1"])
        .text();
    for (host, firewall) in [("node1", "firewalld"), ("node2", "ufw")] {
        let (_, rest) = refusal
            .split_once(&format!("{host}: {firewall} is on; open them there: "))
            .expect(&refusal);
        lab.sh(host, rest.lines().next().expect("a command"));
    }
    let plan = lab.kopsrun(&PLAN).says(2, &[ACCEPTED]).text();
    for (host, rest) in ["node1", "node2"]
        .into_iter()
        .zip(plan.split("let pods pass: ").skip(1))
    {
        lab.sh(host, rest.lines().next().expect("a command"));
    }
    assert_eq!(
        lab.sh(
            "node1",
            "firewall-cmd --permanent --zone=trusted --list-sources"
        ),
        "10.244.0.0/16"
    );
}

/// Where kubespray puts the programs on Flatcar.
const MOVE_TO_OPT: &str = r"set -e; mkdir -p /opt/bin; cp /usr/local/bin/* /opt/bin/; rm /usr/local/bin/*
grep -rl /usr/local/bin /etc/systemd/system /etc/containerd | xargs sed -i s,/usr/local/bin,/opt/bin,g
systemctl daemon-reload; systemctl restart containerd kubelet kube-proxy";

#[test]
#[ignore = "make test-long"]
fn a_read_only_usr_takes_only_programs_of_opt() {
    let mut cluster = KubeCluster::with_one_plane("flatcar");
    cluster.0.start_machine("flatcar", "node7");
    let (lab, workers) = (&cluster.0, ["node4", "node5", "node6", "node7"]);
    arrange(lab, &PLANE, &workers, &[]);
    lab.kopsrun(&["add-node", "node7", "--plan"])
        .says(5, &["node7 lacks /usr/local/bin/", "read-only"]);
    for host in &workers[..3] {
        lab.sh(host, MOVE_TO_OPT);
    }
    let added = run(lab, "add-node node7 --yes").text();
    assert!(!added.contains("iptables"), "{added}");
    // No registry has the image of the checker's pods.
    lab.sh(
        "node7",
        "/opt/bin/ctr -n k8s.io images tag registry.k8s.io/pause:3.10.1 docker.io/lab/idle:1",
    );
    lab.kopsrun(&["patch", "--limit", "node7", "--plan"])
        .says(5, &["neither apt nor dnf"]);
    ClusterCheck::new(&cluster, &PLANE, &[&ONE_PLANE[..], &["node7"]].concat())
        .assert_healthy("an addition");
}
