//! `kopsrun patch` with real apt and real reboots, while a service and a writer go on. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "the report is worth reading")]

use crate::cluster_check::ClusterCheck;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NODES};
use crate::nodes::while_a_service_goes_on;
use serde_json::{Value, json};
use std::fs;
use std::time::Duration;

const PATCH: [&str; 4] = ["patch", "--yes", "--soak=0", "--skip-check=backup"];
pub const BOOT: &str = "cat /proc/sys/kernel/random/boot_id";

/// After each eviction it is back on the node, which once kept a drain from ending.
const RETURNS: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: operator}
spec:
  selector: {matchLabels: {app: operator}}
  template:
    metadata: {labels: {app: operator}}
    spec: {nodeSelector: {kubernetes.io/hostname: node4}, tolerations: [{operator: Exists}], containers: [{name: operator, image: lab/idle:1}]}
";

pub fn one_worker_reboots_and_one_restarts_services(cluster: &KubeCluster) {
    cluster.apply(RETURNS);
    security_updates_are_installed(cluster, &["node4", "node5"]);
    cluster.kubectl(&["delete", "deployment/operator"]);
}

pub fn sources_pins_and_disks_are_understood(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let on_node = |script: &str| lab.sh("node6", script);
    on_node(concat!(
        "kernel=false\n",
        include_str!("updates.sh"),
        include_str!("sources.sh")
    ));
    let patch = |more: &[&str]| lab.kopsrun(&[&PATCH[..], &["--limit=node6"], more].concat());

    patch(&["--security", "--plan"]).says(
        0,
        &[
            "packages to update (1): libssl",
            "marks no security updates: huge runtime (",
            "can't be read: /etc/apt/sources.list.d/kubernetes.list",
        ],
    );
    lab.kopsrun(&["doctor"])
        .says(2, &["put an older version back: etcd-client"]);
    patch(&[]).says(2, &["the packages need"]);
    assert!(!cluster.cordoned("node6"));
    assert_eq!(
        on_node("dpkg-query -Wf '${Version}' etcd-client huge"),
        "21"
    );

    on_node("mv /srv/docker /srv/moved");
    patch(&["--plan"]).says(5, &["/etc/apt/sources.list.d/docker.list can't be read"]);
    on_node("mv /srv/moved /srv/docker; sed -i /security/d /etc/apt/sources.list");
    patch(&["--security", "--plan"]).says(5, &["mark no security updates", "without --security"]);

    on_node(
        "rm -r /etc/apt/sources.list.d /etc/apt/preferences.d/old /srv/docker; dpkg -P etcd-client huge runtime",
    );
}

#[test]
#[ignore = "more nodes of what the other test does: make test-long"]
fn six_nodes_are_patched() {
    while_a_service_goes_on(KubeCluster::new("patchall"), &[], |cluster| {
        let lab = &cluster.0;
        security_updates_are_installed(cluster, &NODES);
        lab.succeed(&[&PATCH[..], &["--limit=node5", "--package=held"]].concat());
        assert_eq!(
            lab.sh(
                "node5",
                "apt-mark showhold; dpkg-query -Wf '${Version}' held tool"
            ),
            "held\n21"
        );
        dnf_keeps_to_its_excludes(lab);
        ClusterCheck::new(cluster, cluster.control_planes(), &NODES).assert_healthy("patches");
    });
}

/// All but node5 get a kernel.
fn security_updates_are_installed(cluster: &KubeCluster, hosts: &[&str]) {
    let lab = &cluster.0;
    let (mut ssl, mut boots) = (String::new(), Vec::new());
    for host in hosts {
        ssl = lab.sh(
            host,
            &format!(
                "kernel={}\n{}",
                *host != "node5",
                include_str!("updates.sh")
            ),
        );
        boots.push(lab.sh(host, BOOT));
    }
    let found = [
        ("CVE-1", ssl.as_str(), "9"),
        ("CVE-2", "held", "2"),
        ("CVE-3", "tool", ""),
    ]
    .map(|(id, name, fix)| json!({ "VulnerabilityID": id, "PkgName": name, "FixedVersion": fix }));
    lab.write(
        "trivy.json",
        &json!({ "Results": [{ "Class": "os-pkgs", "Vulnerabilities": found }] }).to_string(),
    );
    lab.write(
        "host_vars/node5/patch.yml",
        "kopsrun_restart_services: ['myapp@*']\n",
    );
    let started = |unit: &str| {
        lab.sh(
            "node5",
            &format!("systemctl show {unit} -p InvocationID --value"),
        )
    };
    let before = ["tailscaled", "myapp@1"].map(started);
    let limit = hosts.join(",");
    let patch = [
        &PATCH[..],
        &["--security", "--advisory=trivy.json", "--limit", &limit],
    ]
    .concat();
    lab.kopsrun(&[&patch[..], &["--package=typo"]].concat())
        .says(5, &["typo is not installed on any"]);
    lab.kopsrun(&[&patch[..], &["--window=01:00-01:00"]].concat())
        .says(2, &["window is closed", "PENDING"]);

    // In the middle of the change, after the checks of the node.
    let mut run = lab.start(&patch);
    while !(lab.recorded("step_started", "patch-node5") && cluster.cordoned("node5")) {
        assert!(run.try_wait().expect("a child").is_none(), "it has ended");
        std::thread::sleep(Duration::from_millis(300));
    }
    std::thread::sleep(Duration::from_secs(2));
    run.kill().expect("SIGKILL");
    run.wait().expect("it ends");
    println!("{}", lab.kopsrun(&patch).says(0, &["held back: held"]));
    let report = fs::read(lab.runs().pop().expect("a run").join("patch.json"));
    let report: Value = serde_json::from_slice(&report.expect("a report")).expect("JSON");
    for (&host, boot) in hosts.iter().zip(boots) {
        assert_eq!(lab.sh(host, BOOT) != boot, host != "node5", "{host}");
        assert_eq!(report[host]["rebooted"], host != "node5");
        assert_eq!(
            report[host]["advisories"],
            json!({ "CVE-1": "fixed", "CVE-2": "open", "CVE-3": "no_fix" })
        );
        assert_eq!(
            lab.sh(
                host,
                &format!("dpkg-query -Wf '${{Version}}' held {ssl} tool")
            ),
            "191"
        );
        let used = lab.sh(
            host,
            "grep libcrypto /proc/$(systemctl show ssh -p MainPID --value)/maps",
        );
        assert!(!used.contains("deleted"), "{host}: {used}");
    }
    assert_eq!(started("tailscaled"), before[0]);
    assert_ne!(started("myapp@1"), before[1]);
    assert!(
        report["node5"]["stale"].to_string().contains("tailscaled"),
        "{report}"
    );
    lab.kopsrun(&patch).says(0, &["nothing to install"]);
}

fn dnf_keeps_to_its_excludes(lab: &TestLab) {
    lab.sh("node6", include_str!("rpms.sh"));
    lab.write("host_vars/node6.yml", "ansible_pkg_mgr: dnf\n");
    lab.kopsrun(&["exec", "node6", "-m", "dnf", "-a", "name=tool,--nogpgcheck"])
        .says(2, &["is an option, not a package name"]);
    let patch = [&PATCH[..], &["--limit=node6", "--advisory=trivy.json"]].concat();
    let versions = || lab.sh("node6", "rpm -q --qf '%{VERSION}' held tool");
    lab.kopsrun(&patch)
        .says(0, &["held back: held", "1 CVE OPEN"]);
    assert_eq!(versions(), "12");
    lab.kopsrun(&[&patch[..], &["--package=held", "--reboot=always"]].concat())
        .says(0, &["rebooted", "1 CVE fixed"]);
    assert_eq!(versions(), "22");
}
