//! Restore, recovery, cold start and new certificates under a real Kubernetes of systemd units. Needs root and the lab.

use crate::cluster_check::ClusterCheck;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NODES, ObjectWriter, PLANES};
use serde_json::Value;

/// Takes a backup set and drills it; its name.
pub fn proven_set(lab: &TestLab) -> String {
    lab.succeed(&["backup", "create"]);
    drilled_set(lab)
}

pub fn drilled_set(lab: &TestLab) -> String {
    // An API server costs seconds, and these scenarios are about what comes after the drill.
    lab.succeed(&["backup", "drill", "--etcd-only"])
        .says(0, &["VERIFIED"]);
    newest_set(lab)
}

pub fn newest_set(lab: &TestLab) -> String {
    let list = lab.succeed(&["backup", "list", "--output", "json"]);
    let list: Vec<Value> = serde_json::from_str(&list.stdout).expect("JSON");
    let sets = list.iter().filter_map(|set| set["set"].as_str());
    let newest = sets.filter(|set| set.starts_with("cluster-")).max();
    newest.expect("a set").to_owned()
}

fn lose_two_disks(lab: &TestLab) {
    for host in &PLANES[1..] {
        lab.sh(
            host,
            "systemctl kill -s KILL etcd; systemctl stop etcd; rm -r /var/lib/etcd/member",
        );
    }
}

/// The second time, the cluster has written more than raft's log tells. One worker is dead all along.
#[test]
#[ignore = "make test-full"]
fn every_node_works_after_a_restore() {
    let cluster = KubeCluster::new("restored");
    let lab = &cluster.0;
    cluster.serve_web();
    lab.run(&["kill", "node6"]);
    cluster.kubectl(&["delete", "node", "node6"]);
    lab.succeed(&["backup", "create", "--limit", "all:!node6"]);
    let set = drilled_set(lab);
    let restore = ["restore", "etcd", &set, "--yes"];
    for time in ["first", "second"] {
        // It can be made again because the restore has lost it.
        cluster.kubectl(&["create", "configmap", "after-the-backup"]);
        lose_two_disks(lab);
        lab.kopsrun(&restore)
            .says(0, &["members with the same", "restarted"]);
        ClusterCheck::new(&cluster, &PLANES, &NODES[..5])
            .assert_healthy(&format!("the {time} restore"));
    }
    lab.has_nothing_to_do(&restore, &[]);
    cluster.all_available();
}

#[test]
#[ignore = "make test-full"]
fn no_write_is_lost_by_a_cold_start_and_a_recovery() {
    let cluster = KubeCluster::new("recovered");
    let (lab, check) = (&cluster.0, ClusterCheck::new(&cluster, &PLANES, &NODES));
    let writer = ObjectWriter::start(&cluster);
    for host in PLANES {
        lab.sh(
            host,
            "systemctl disable -q etcd; systemctl kill -s KILL etcd; systemctl stop etcd",
        );
    }
    let recover = ["recover", "--yes"];
    lab.succeed(&recover).says(0, &["nothing is lost"]);
    check.assert_healthy("a cold start");
    lab.has_nothing_to_do(&recover, &[]);
    lose_two_disks(lab);
    lab.succeed(&recover).says(0, &["from a surviving member"]);
    check.assert_healthy("a recovery");
    lab.has_nothing_to_do(&recover, &[]);
    let (written, lost, _) = writer.result(&cluster);
    assert!(
        written > 5 && lost.is_empty(),
        "{written} writes, lost: {lost:?}"
    );
}

/// An administrator's certificate that ends in 30 days, and its copy.
const SHORT_LIVED: &str = r#"set -e; cd /etc/kubernetes
short=$(sed -n 's/ *client-key-data: //p' admin.conf | base64 -d | openssl req -new -key /dev/stdin -subj /O=system:masters/OU=$(hostname)/CN=kubernetes-admin \
  -addext extendedKeyUsage=clientAuth |
  openssl x509 -req -copy_extensions copy -CA ssl/ca.crt -CAkey ssl/ca.key -days 30 | base64 -w0)
sed -i "s|client-certificate-data: .*|client-certificate-data: $short|" admin.conf
mkdir -p /root/.kube; cp admin.conf /root/.kube/config"#;

/// The script outlives the scheduler, so only a restart of the unit brings a new one.
const WRAPPED_SCHEDULER: &str = r#"set -e; printf '#!/bin/sh\n"$@"\nexec sleep infinity\n' >/usr/local/bin/wrap; chmod 755 /usr/local/bin/wrap
sed -i 's|^ExecStart=|&/usr/local/bin/wrap |' /etc/systemd/system/kube-scheduler.service
systemctl daemon-reload; systemctl restart kube-scheduler"#;

/// Its units are as many are: systemd doesn't start again what ended on request.
#[test]
#[ignore = "make test-full"]
fn the_control_plane_takes_its_new_certificates() {
    let cluster = KubeCluster::new("renewed");
    let lab = &cluster.0;
    for plane in PLANES {
        lab.sh(plane, "sed -i s/Restart=always/Restart=on-failure/ /etc/systemd/system/kube-*.service; systemctl daemon-reload");
    }
    lab.sh("node3", WRAPPED_SCHEDULER);
    for plane in &PLANES[..2] {
        lab.sh(plane, SHORT_LIVED);
    }
    let pids =
        || PLANES.map(|host| lab.sh(host, "systemctl show -p MainPID --value kube-apiserver"));
    let before = pids();
    let renew = ["certs", "renew", "--yes", "--only", "kubernetes"];
    let ending = [&renew[..], &["--within", "60"]].concat();
    lab.kopsrun(&ending)
        .says(0, &["2 certificates in 4 files on 2 hosts"]);
    assert_eq!(pids(), before, "nothing that runs reads it");
    lab.kopsrun(&["certs", "list", "--bad"])
        .says(0, &["kubernetes-admin"]);

    lab.kopsrun(&[&renew[..], &["--days", "365"]].concat())
        .says(0, &["restarting kube-apiserver", "front-proxy"]);
    assert!(pids().iter().zip(&before).all(|(now, then)| now != then));
    assert_eq!(
        lab.sh("node2", "stat -c '%a %U' /etc/kubernetes/admin.conf"),
        "600 root"
    );
    ClusterCheck::new(&cluster, &PLANES, &NODES).assert_healthy("new certificates");
    lab.has_nothing_to_do(&ending, &[]);
}
