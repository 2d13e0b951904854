//! An empty machine with a newer system becomes a node like the others, or the plan says why not. Needs root and the lab.

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::{KubeCluster, NEW, NODES};
use crate::machines::{TestLab, events};
use crate::nodes::falls_silent;
use serde_json::Value;

pub const SMALL: [&str; 3] = ["node1", "node4", "node5"];
const REPLACE: [&str; 4] = [
    "replace-node",
    "node4",
    "--yes",
    "--accept-new-host-key=node4",
];
const KUBELET: &str = "/etc/kubernetes/kubelet-config.yaml";
const RUNTIME: &str = "/etc/containerd/config.toml";
/// A script: why pods didn't work on a machine. The lab is gone when somebody reads a failure.
const EVIDENCE: &str =
    "{ tail -n 6 /var/log/pods/*/*/*.log; journalctl -u kubelet -o cat | grep ^E | tail -n 12
ip -br address; nft list ruleset | grep 'tcp . 53'; } 2>&1 | cut -c -300";

pub fn start_cluster(name: &str, layout: &str, hosts: &[&str]) -> KubeCluster {
    KubeCluster::of_lab(TestLab::with(name, &format!("{layout}-{NEW}"), hosts))
}

pub fn assert_healthy(cluster: &KubeCluster, after: &str) {
    let nodes = Vec::from_iter(cluster.0.names().iter().map(String::as_str));
    cluster.0.provide_idle_image(&nodes);
    ClusterCheck::new(cluster, cluster.control_planes(), &nodes)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy(after);
}

fn assert_alike(cluster: &KubeCluster, host: &str, peer: &str) {
    let lab = &cluster.0;
    let boot = || {
        cluster.kubectl(&[
            "get",
            "node",
            host,
            "--request-timeout=5s",
            "-o=jsonpath={.status.nodeInfo.bootID}",
        ])
    };
    let before = boot();
    lab.run(&["off", host]);
    lab.run(&["on", host]);
    cluster.until("the kubelet is back", || boot() != before);
    cluster.kubectl(&["wait", "node", host, "--for=condition=Ready"]);
    assert_eq!(lab.succeed(&["node", "diff", host, peer]).stdout, "");
    let facts = "sha256sum $(command -v kubelet); apt-mark showhold; systemctl show -p Environment containerd; sysctl kernel.panic";
    assert_eq!(lab.sh(host, facts), lab.sh(peer, facts));
}

fn replace_dead_node(cluster: &mut KubeCluster, host: &str, peer: &str) {
    cluster.0.start_newer_machine(host);
    let lab = &cluster.0;
    let ended = lab.kopsrun(&["replace-node", host, "--yes", "--accept-new-host-key", host]);
    assert_eq!(ended.code, 0, "{ended}{}", lab.sh(host, EVIDENCE));
    ended.says(0, &["are like those of"]);
    assert_alike(cluster, host, peer);
}

fn add_worker(cluster: &mut KubeCluster) {
    let lab = &mut cluster.0;
    let accepted = std::fs::read_to_string(lab.known_hosts()).expect("keys");
    lab.start_newer_machine("node6");
    lab.write_inventory();
    std::fs::write(
        lab.known_hosts(),
        accepted + &lab.run(&["known-hosts", "node6"]),
    )
    .expect("written");

    // No DaemonSet writes the lab's network, and it has the node's own subnet.
    lab.sh("node6", "mv /etc/cni/net.d/lab.conflist /root/");
    lab.kopsrun(&["add-node", "node6", "--yes"])
        .says(5, &["node6 lacks /etc/cni/net.d/lab.conflist"]);
    lab.sh("node6", "mv /root/lab.conflist /etc/cni/net.d/");

    lab.succeed(&["add-node", "node6", "--yes"]);
    assert_alike(cluster, "node6", "node5");
    let report = cluster.0.kopsrun(&["doctor"]);
    assert!(!report.text().contains("drift"), "{report}");
}

/// Gives the nodes what kubespray writes for Calico on etcd, one file that Calico writes itself, and a second network.
fn install_calicos_files(lab: &TestLab) {
    let authority = lab.sh("node2", "cat /etc/ssl/etcd/ssl/ca.pem");
    for host in lab.names() {
        let issue = format!(
            "cd /etc/ssl/etcd/ssl; openssl req -x509 -newkey rsa:2048 -nodes -keyout - -subj /CN=etcd-node-{host} \
            -CA ca.pem -CAkey ca-key.pem -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth 2>/dev/null"
        );
        let pair = lab.sh("node2", &issue);
        let install = format!(
            r#"mkdir -p /etc/calico/certs; cd /etc/calico/certs; echo '{authority}' >ca_cert.crt
            echo '{pair}' | openssl x509 >cert.crt; echo '{pair}' | openssl pkey >key.pem
            echo '{{"nodename": "{host}"}}' >/etc/cni/net.d/calico.conflist.template; printf 'users:\n- user:\n    token: {host}\n' >/etc/cni/net.d/calico-kubeconfig
            echo '{{"type": "macvlan", "ipam": {{"type": "whereabouts"}}}}' >/etc/cni/net.d/storage.conf"#
        );
        lab.sh(host, &install);
    }
}

pub fn worker_gets_a_newer_machine(cluster: &mut KubeCluster) {
    install_calicos_files(&cluster.0);
    replace_dead_node(cluster, "node4", "node5");

    let lab = &cluster.0;
    let settings = lab.sh("node4", "cat /etc/cni/net.d/calico*");
    assert_eq!(settings, r#"{"nodename": "node4"}"#);
    lab.sh("node4", "grep whereabouts /etc/cni/net.d/storage.conf");
    let ask_etcd = format!(
        "cd /etc/calico/certs; openssl x509 -in cert.crt -noout -subject; printf 'GET /version HTTP/1.0\\r\\n\\r\\n' |
        openssl s_client -quiet -verify_return_error -CAfile ca_cert.crt -cert cert.crt -key key.pem {}:2379 2>&1; true",
        lab.sh("node2", "hostname -I | cut -d' ' -f1")
    );
    let answer = lab.sh("node4", &ask_etcd);
    assert!(
        answer.contains("etcd-node-node4") && answer.contains("etcdserver"),
        "{answer}"
    );
    for host in lab.names() {
        lab.sh(
            host,
            "rm -r /etc/calico /etc/cni/net.d/calico* /etc/cni/net.d/storage.conf",
        );
    }
}

pub fn first_control_plane_gets_a_newer_machine(cluster: &mut KubeCluster) {
    replace_dead_node(cluster, "node1", "node3");
    let identity = cluster.0.sh(
        "node1",
        "grep -A1 vip_nodename /etc/kubernetes/manifests/kube-vip*",
    );
    assert!(identity.contains("node1"), "{identity}");
}

pub fn worker_is_added_and_removed(cluster: &mut KubeCluster) {
    add_worker(cluster);
    cluster.0.succeed(&["remove-node", "node6", "--yes"]);
}

#[test]
#[ignore = "make test-long"]
fn nodes_from_packages_are_replaced_and_added() {
    let mut cluster = start_cluster("like-packages", "packages", &NODES[..5]);
    replace_dead_node(&mut cluster, "node4", "node5");
    replace_dead_node(&mut cluster, "node1", "node3");
    add_worker(&mut cluster);
    assert_healthy(&cluster, "three joins and reboots");
    let lab = &mut cluster.0;
    lab.start_newer_machine("node4");
    for host in ["node5", "node6"] {
        lab.sh(
            host,
            "sed -i s/stable/shut-down/ /etc/apt/sources.list.d/kubernetes.list",
        );
    }
    lab.kopsrun(&REPLACE)
        .says(5, &["kubelet 1.34.3", "provisioner: binaries"]);
    lab.write("host_vars/node4.yml", "provisioner: binaries");
    lab.succeed(&REPLACE);
    lab.kopsrun(&["node", "diff", "node4", "node5"])
        .says(2, &["package kubelet", "held"]);
    assert_healthy(&cluster, "a copy without packages");
}

#[test]
#[ignore = "make test-long"]
fn worker_that_cannot_be_reproduced_is_refused_by_name() {
    let mut cluster = start_cluster("like-refused", "kubespray", &SMALL);
    cluster.0.sh("node4", &format!("echo 'podsPerCore: 33' >>{KUBELET}
printf '[plugins.\"io.containerd.cri.v1.runtime\".containerd.runtimes.gpu]\\nruntime_type = \"io.containerd.runc.v2\"\\noptions.BinaryName = \"/usr/bin/gpu\"\\n' >>{RUNTIME}"));
    cluster.0.succeed(&["backup", "create"]);
    cluster.0.start_newer_machine("node4");
    falls_silent(&cluster, "node4");
    let lab = &cluster.0;
    let with_line = |host: &str, file: &str, line: &str| {
        lab.sh(host, &format!("touch {file}; cp {file} /root/kept; sed -i '/^resolvConf/d' {file}; echo '{line}' >>{file}"));
        lab.write("host_vars/node4.yml", "kopsrun_keep_node_settings: false");
        let ended = lab.kopsrun(&REPLACE);
        lab.write("host_vars/node4.yml", "{}");
        lab.sh(host, &format!("cp /root/kept {file}"));
        ended
    };
    for (host, file, line, reason) in [
        (
            "node5",
            KUBELET,
            "providerID: lab://5",
            "the provider ID of node5",
        ),
        (
            "node5",
            "/etc/kubernetes/kubelet.env",
            "LEASE=holder-node5",
            "the name of node5",
        ),
        (
            "node5",
            KUBELET,
            "resolvConf: /run/systemd/resolve/resolv.conf",
            "systemd-resolved",
        ),
        (
            "node4",
            "/etc/fstab",
            "/swap none swap sw 0 0",
            "after a reboot",
        ),
        (
            "node4",
            "/etc/sysctl.d/99-safe.conf",
            "net.ipv4.ip_forward=0",
            "99-safe.conf",
        ),
    ] {
        with_line(host, file, line).says(5, &[reason]);
    }
    // Without this flag, a kubelet registers under its hostname.
    let flags = "/etc/kubernetes/kubelet.env";
    lab.sh(
        "node5",
        &format!("cp {flags} /root/flags; sed -i /hostname-override/d {flags}"),
    );
    lab.sh("node4", "hostname fresh");
    with_line("node5", flags, "").says(5, &["hostnamectl set-hostname node4"]);
    lab.sh("node4", "hostname node4");
    lab.sh("node5", &format!("cp /root/flags {flags}"));
    lab.sh("node1", "nft 'add table ip wall; add chain ip wall out { type filter hook output priority 0; ip daddr 10.99.0.14 tcp dport 10250 reject; }'");
    lab.kopsrun(&REPLACE)
        .says(5, &["10250 from node1 to node4"]);
    lab.sh("node1", "nft delete table ip wall");
    lab.kopsrun(&REPLACE).says(5, &["lacks /usr/bin/gpu"]);
    lab.sh(
        "node4",
        "[ ! -e /etc/kubernetes ] && [ ! -e /usr/local/bin/kubelet ]",
    );

    // The template would notice these only at its next restart.
    let uid = || cluster.kubectl(&["get", "node", "node4", "-o=jsonpath={.metadata.uid}"]);
    let old = uid();
    with_line("node5", RUNTIME, "[broken").says(2, &["containerd.service doesn't start"]);
    with_line("node5", KUBELET, "reservedSystemCPUs: \"900\"")
        .says(2, &["the kubelet doesn't work", "900"]);
    assert_eq!(
        uid(),
        old,
        "the old node stays until the machine is prepared"
    );

    lab.sh("node4", "ln -s /usr/local/bin/runc /usr/bin/gpu");
    lab.kopsrun(&REPLACE).says(0, &["had settings of its own"]);
    lab.sh("node4", &format!("grep /usr/bin/gpu {RUNTIME}"));
    lab.kopsrun(&["node", "diff", "node4", "node5"])
        .says(2, &[RUNTIME, "podsPerCore: 33"]);
    assert!(
        lab.kopsrun(&["doctor"])
            .text()
            .contains("kopsrun node diff")
    );
    assert_healthy(&cluster, "the replacement");
}

#[test]
#[ignore = "make test-long"]
fn worker_at_a_new_address_waits_until_the_old_machine_is_fenced() {
    let mut cluster = start_cluster("like-moved", "kubespray", &SMALL);
    cluster.0.start_newer_machine("node6");
    cluster.0.sh("node4", "systemctl stop kubelet");
    falls_silent(&cluster, "node4");
    let lab = &cluster.0;
    let node = |field: &str| {
        cluster.kubectl(&["get", "node", "node4", &format!("-o=jsonpath={{{field}}}")])
    };
    let old = node(".metadata.uid");
    let inventory = std::fs::read_to_string(lab.inventory()).expect("an inventory");
    let move_to =
        |address: &str| lab.write("inventory.yml", &inventory.replace("10.99.0.14", address));
    let fenced = [&REPLACE[..], &["--fenced=node4"]].concat();

    move_to("10.99.0.15");
    lab.kopsrun(&fenced)
        .says(5, &["leads to the machine of the node node5"]);

    move_to("10.99.0.16");
    lab.sh("node6", "hostname node4");
    lab.kopsrun(&REPLACE).says(
        5,
        &[
            "may still run at 10.99.0.14",
            "replace-node node4 --fenced node4",
        ],
    );
    assert_eq!(node(".metadata.uid"), old);
    lab.sh("node6", "[ ! -e /etc/kubernetes ]");

    lab.run(&["kill", "node4"]);
    lab.kopsrun(&fenced).says(0, &["are like those of"]);
    assert!(node(".status.addresses").contains("10.99.0.16"));
    // The lab's own check finds a machine by its node's name, so kubectl has to do here.
    cluster.kubectl(&["wait", "nodes", "--all", "--for=condition=Ready"]);
    assert_eq!(lab.succeed(&["node", "diff", "node4", "node5"]).stdout, "");
}

pub fn another_controller_finishes_a_replacement(cluster: &mut KubeCluster) {
    cluster.kubectl(&["label", "node", "node4", "rack=six"]);
    cluster.0.start_newer_machine("node4");
    let lab = &cluster.0;
    assert!(lab.kill_at(&REPLACE, ("step_started", "prepare-machine", 0)));
    // As long as the old node exists, its live labels count.
    cluster.kubectl(&["label", "node", "node4", "--overwrite", "rack=seven"]);
    lab.kill_after(&REPLACE, "delete-node");
    let killed = lab.runs().pop().expect("a run");
    let changes = Vec::from_iter(
        events(&killed)
            .into_iter()
            .filter(|event| event["status"] == "changed"),
    );
    for task in [
        KUBELET,
        "/usr/local/bin/kubelet",
        "Enable and restart the container runtime",
    ] {
        let is_named = |event: &&Value| {
            event["task"]
                .as_str()
                .is_some_and(|name| name.contains(task))
        };
        assert!(
            changes
                .iter()
                .find(is_named)
                .is_some_and(|event| event["host"] == "node4"),
            "{task}"
        );
    }

    // The other controller has none of the records.
    let aside = lab.home().join("first-controller");
    std::fs::rename(lab.state(), &aside).expect("moved");
    let keys = |prefix| lab.etcdctl("node1", &["get", "--prefix", "--keys-only", prefix]);
    cluster.until("the lock has expired", || {
        keys("/kopsrun/lock").trim().is_empty()
    });
    lab.kopsrun(&["replace-node", "node4", "--plan"])
        .says(0, &["unfinished work on node4"]);
    lab.succeed(&REPLACE);
    let rack = || {
        cluster.kubectl(&[
            "get",
            "node",
            "node4",
            "-o=jsonpath={.metadata.labels.rack}",
        ])
    };
    assert_eq!(rack(), "seven");
    assert_eq!(keys("/kopsrun/intents").trim(), "");

    // What the first controller remembers is over.
    cluster.kubectl(&["label", "node", "node4", "--overwrite", "rack=eight"]);
    std::fs::remove_dir_all(lab.state()).expect("removed");
    std::fs::rename(&aside, lab.state()).expect("moved");
    let assert_overtaken = |run: &std::path::Path| {
        let id = run
            .file_name()
            .and_then(|name| name.to_str())
            .expect("an id");
        lab.kopsrun(&["resume", id, "--yes"])
            .says(5, &["another run has replaced, added or removed node4"]);
    };
    assert_overtaken(&killed);
    assert_eq!(rack(), "eight");

    lab.kill_after(
        &["replace-node", "node4", "--in-place", "--yes"],
        "delete-node",
    );
    let killed = lab.runs().pop().expect("a run");
    lab.succeed(&["remove-node", "node4", "--yes"]);
    assert_eq!(keys("/kopsrun/intents").trim(), "");
    assert_overtaken(&killed);
    lab.succeed(&["add-node", "node4", "--yes"]);
}

#[test]
#[ignore = "make test-long"]
fn kubespray_never_takes_the_new_machine_for_the_first() {
    let cluster = start_cluster("like-checkout", "kubespray", &NODES[..5]);
    let checkout = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/kubespray-checkout");
    for host in ["node4", "node1"] {
        let lab = &cluster.0;
        lab.sh(host, "tar -cf /root/node.tar --ignore-failed-read /etc/kubernetes /etc/containerd /etc/crictl.yaml /etc/nginx /etc/sysctl.conf /etc/modules-load.d \
             /etc/systemd/system/kubelet* /etc/systemd/system/containerd* /usr/local/bin /opt/cni /var/lib/kubelet/pki /var/lib/kubelet/*.*");
        let saved = lab.home().join("node.tar");
        std::fs::copy(lab.disk(host).join("root/node.tar"), &saved).expect("copied");
        lab.run(&["replace", host]);
        lab.write(
            "group_vars/all.yml",
            &format!(
                "provisioner: kubespray\nkubespray_dir: {checkout}\nsaved_node: {}\n",
                saved.display()
            ),
        );
        let replace = ["replace-node", host, "--yes", "--accept-new-host-key", host];
        if host == "node4" {
            lab.sh("node1", "systemctl stop ssh");
            lab.kopsrun(&replace)
                .says(5, &["kubespray runs tasks on node1", "unreachable"]);
            lab.sh("node1", "systemctl start ssh");
        }
        // A host that kubespray doesn't need may be unreachable.
        lab.sh("node5", "systemctl stop ssh");
        lab.kopsrun(&replace).says(0, &["installed by kubespray"]);
        lab.sh("node5", "systemctl start ssh");
        assert_healthy(&cluster, "kubespray's run");
        assert!(!lab.kopsrun(&["doctor"]).text().contains("drift"));
    }
}
