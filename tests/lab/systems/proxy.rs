//! A cluster whose only way out is a proxy, with a package manager that is busy at the wrong moments.

use super::{
    BOOT_LIMIT, NODES, PLANE, QUICKLY, create_add_and_replace, read_node, run, two_machines,
    upgrade,
};
use crate::cluster_check::ClusterCheck;
use crate::machines::{PASSWORD, TestLab, finish, wait_for};
use std::fs;
use std::time::Duration;

/// apt holds dpkg's lock while it asks.
const OCCUPY: &str = "systemd-run -q --unit busy sh -c 'sleep 900 | apt-get remove nftables iputils-ping sudo openssl'";

/// As many companies' images have it: for every login, and without exceptions.
fn put_behind_proxy(lab: &TestLab, host: &str) -> String {
    let url = lab.run(&["proxy", host]).trim().to_owned();
    lab.sh(
        host,
        &format!("printf '%s={url}\\n' HTTPS_PROXY https_proxy >>/etc/environment"),
    );
    url
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_lives_behind_a_proxy_and_gets_containerd_2() {
    let mut lab = two_machines("proxy", "debian13");
    put_behind_proxy(&lab, "node1");
    let url = put_behind_proxy(&lab, "node2");
    lab.kopsrun(&["apply", "--plan"]).says(
        5,
        &[
            "can't read `kube_package_repository`",
            "set `http_proxy`",
            "node2",
        ],
    );
    lab.set_variables(&format!("http_proxy: {url}\nhttps_proxy: {url}\n"));
    create_add_and_replace(&mut lab, "debian13", |lab, host| {
        drop(put_behind_proxy(lab, host));
    });
    upgrade_waits_for_dpkg_before_the_drain(&lab);
    lab.kopsrun(&["apply", "--plan"]).says(5, &["kube_version"]);
    containerd_2_comes_as_a_patch(&lab);
    ClusterCheck::of(&lab, &PLANE, &NODES).assert_healthy("an upgrade and containerd 2");

    let log =
        fs::read_to_string(lab.disk("node1").join("../../../proxy.log")).expect("the proxy's log");
    for wanted in ["/v2/pause/", "kubelet_1.34", "/dists/"] {
        assert!(log.contains(wanted), "{wanted} didn't pass the proxy");
    }
    assert!(
        ![
            "10.99.0.11:",
            "10.99.0.12:",
            "10.99.0.13:",
            "127.0.0.1:",
            "10.233.",
            "10.244."
        ]
        .iter()
        .any(|inside| log.contains(inside)),
        "the cluster's traffic has reached the proxy"
    );
    lab.sh("node1", "! grep -ri _proxy /etc/kubernetes/manifests");
    for host in NODES {
        lab.sh(host, &format!("! systemctl show containerd | grep {PASSWORD} && ! su ops -c 'grep -rs {PASSWORD}@ /etc/containerd /etc/systemd /var/lib/kopsrun'"));
    }
    let leaks = finish(
        lab.inside("grep")
            .args(["-rl", &format!("{PASSWORD}@")])
            .arg(lab.state()),
    );
    assert_eq!(leaks.stdout, "");
}

fn upgrade_waits_for_dpkg_before_the_drain(lab: &TestLab) {
    let workers = &NODES[1..];
    std::thread::scope(|all| {
        let upgrade = all.spawn(|| upgrade(lab));
        let has_begun = |node: &str| {
            upgrade.is_finished() || lab.recorded("step_started", &format!("upgrade-{node}"))
        };
        wait_for("the first node's turn", BOOT_LIMIT, || has_begun("node1"));
        for host in workers {
            lab.sh(host, OCCUPY);
        }
        wait_for("a worker's turn", BOOT_LIMIT, || {
            workers.iter().any(|host| has_begun(host))
        });
        std::thread::sleep(Duration::from_secs(30));
        let cordons = Vec::from_iter(
            workers
                .iter()
                .map(|host| read_node(lab, host, ".spec.unschedulable")),
        );
        for host in workers {
            lab.sh(host, "systemctl stop busy");
        }
        assert_eq!(cordons, ["", ""]);
    });
}

/// As docs/upgrades-reference.md has it.
fn containerd_2_comes_as_a_patch(lab: &TestLab) {
    lab.run(&["fetch-kubernetes"]);
    let programs = lab
        .disk("node3")
        .join("../../../../../built/containerd-forky/bin");
    finish(
        lab.inside("cp")
            .arg("-r")
            .arg(programs)
            .arg(lab.disk("node3").join("root/bin")),
    )
    .says(0, &[]);
    lab.sh("node3", include_str!("containerd_2.sh"));
    let runtime = || read_node(lab, "node3", ".status.nodeInfo.containerRuntimeVersion");
    assert!(runtime().starts_with("containerd://1."));
    run(
        lab,
        &format!("patch --package containerd --reboot always --limit node3 {QUICKLY}"),
    );
    assert!(runtime().starts_with("containerd://2."), "{}", runtime());
}
