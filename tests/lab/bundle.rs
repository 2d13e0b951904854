//! Machines that reach no mirror, repository or registry become a cluster, grow, and are upgraded.
#![allow(clippy::print_stderr, reason = "the times are for people to read")]

use crate::machines::empty::EmptyMachines;
use crate::machines::{TestLab, finish};
use serde_json::Value;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;

const APPLY: [&str; 2] = ["apply", "--yes"];
/// What a bundle must not change on the connected machine.
const FOOTPRINT: &str = "find /etc /opt /var/cache/apt /var/lib/apt /var/lib/dpkg /var/lib/containerd 2>/dev/null -printf '%p %s %T@\\n' | sort | sha256sum
ls /var/tmp | grep kopsrun; pidof containerd; true";

/// Everything outside is at the controller's address. Its own connections to the host go on.
pub fn cut_off(lab: &TestLab, host: &str) {
    let address = lab.run(&["ip", host]);
    let rules = format!(
        "add table ip outside; add chain ip outside in {{ type filter hook input priority 0; }}; \
         add rule ip outside in ip saddr {} ip daddr 10.99.0.1 tcp flags & (syn|ack) == syn drop",
        address.trim()
    );
    finish(lab.inside("nft").arg(rules)).says(0, &[]);
    let ask = "curl -sm 2 http://10.99.0.1:5000/v2/; echo $?";
    assert_eq!(lab.sh(host, ask), "28", "{host} is cut off");
}

fn make_bundle(lab: &TestLab, dir: &str, words: &[&str]) -> Value {
    let dir = lab.inventory().with_file_name(dir);
    let dir = dir.to_str().expect("a path");
    let made = lab.succeed(
        &[
            &[
                "bundle",
                "--host",
                "node3",
                "--output-dir",
                dir,
                "-o",
                "json",
            ],
            words,
        ]
        .concat(),
    );
    serde_json::from_str(&made.stdout).expect("JSON")
}

#[test]
#[ignore = "a cluster of its own: make test-long"]
fn a_cluster_lives_without_repository_and_registry() {
    let machines = EmptyMachines::new("bundle", &["node1"], &["node2", "node3"]);
    let lab = &machines.0;
    let before = lab.sh("node3", FOOTPRINT);
    let first = make_bundle(lab, "bundles", &["--to", "v1.35", "--image", "lab/idle:1"]);
    assert_eq!(first["version"], "v1.35.11");
    make_bundle(lab, "bundles", &["--to", "1.36.7"]);
    let bare = make_bundle(lab, "packages", &["--no-images"]);
    let missing = lab.kopsrun(&["bundle", "--host", "node3", "--to", "1.35.99"]);
    missing.says(2, &["the newest release of v1.35 is v1.35.11"]);
    assert_eq!(lab.sh("node3", FOOTPRINT), before);
    for host in ["node1", "node2", "node3"] {
        cut_off(lab, host);
    }

    lab.declare(&["node1"], &["node2"]);
    refuses_wrong_bundles(lab, bare["file"].as_str().expect("a path"));
    lab.set_variables("kube_bundle: bundles\n");
    eprintln!("{}", lab.succeed(&APPLY));

    let cluster = machines.into_cluster();
    let lab = &cluster.0;
    lab.declare(&["node1"], &["node2", "node3"]);
    lab.write("host_vars/node3.yml", "kube_bundle: packages\n");
    // Now only a worker node has it.
    lab.sh(
        "node1",
        "ctr -n k8s.io images remove docker.io/library/nginx:1",
    );
    let joined = lab.succeed(&["add-node", "node3", "--yes"]);
    eprintln!("{joined}");
    joined.says(
        0,
        &[
            "kube-proxy:v1.35.11 can't be pulled; it was copied from node1",
            "nginx:1 can't be pulled; it was copied from node2",
        ],
    );
    let has_extra = |host| {
        lab.sh(host, "ctr -n k8s.io images list -q")
            .contains("lab/idle:1")
    };
    assert_eq!(["node2", "node3"].map(has_extra), [true, false]);

    lab.write("host_vars/node3.yml", "{}\n");
    lab.set_variables("kube_bundle: bundles\nkube_version: 1.36.7\nprovisioner: kubeadm\n");
    eprintln!(
        "{}",
        lab.succeed(&["upgrade", "--to", "v1.36.7", "--yes", "--skip-check=backup"])
    );
    let versions = cluster.kubectl(&["get", "nodes", "-o", "jsonpath={..kubeletVersion}"]);
    assert_eq!(versions.trim(), "v1.36.7 v1.36.7 v1.36.7");
    for set in ["daemonset/kube-proxy", "deployment/coredns"] {
        cluster.kubectl(&[
            "-n",
            "kube-system",
            "rollout",
            "status",
            set,
            "--timeout=180s",
        ]);
    }
}

fn refuses_wrong_bundles(lab: &TestLab, file: &str) {
    lab.set_variables("kube_bundle: packages\nkube_version: 1.36.7\n");
    lab.kopsrun(&APPLY)
        .says(5, &["needs a bundle with v1.36.7 for debian 12"]);

    lab.set_variables("kube_bundle: packages\n");
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(file)
        .expect("the bundle");
    let (middle, mut byte) = (file.metadata().expect("its size").len() / 2, [0]);
    file.read_exact_at(&mut byte, middle).expect("read");
    file.write_all_at(&[!byte[0]], middle).expect("written");
    lab.kopsrun(&APPLY).says(5, &["is damaged"]);
    file.write_all_at(&byte, middle).expect("written");
    assert_eq!(lab.sh("node1", "ls /var/lib/kopsrun 2>/dev/null; true"), "");
}
