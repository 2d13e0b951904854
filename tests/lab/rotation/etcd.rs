//! The CA of an etcd without Kubernetes.

use super::{BACK, COMMIT, ROTATE, assert_proven, kill_in_each_step, run_shown};
use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::PLANES;
use crate::machines::{TestLab, finish};
use std::process::Command;

const SSL: &str = "/etc/ssl/etcd/ssl";

fn keep_client(lab: &TestLab, name: &str) {
    lab.sh(
        "node1",
        &format!("cat {SSL}/admin-node1.pem {SSL}/admin-node1-key.pem >/root/{name}"),
    );
}

/// Of the six ports, by curl, which also verifies the members with OpenSSL.
fn count_open_ports(lab: &TestLab, client: &str) -> String {
    lab.sh("node1", &format!("curl -s --http1.1 --cacert {SSL}/ca.pem --cert /root/{client} 'https://10.99.0.1[1-3]:{{2379,2380}}/version' | grep -o etcdserver | wc -l"))
}

fn run_in_home(lab: &TestLab, script: &str) {
    finish(
        Command::new("sh")
            .args(["-ec", script])
            .current_dir(lab.home()),
    )
    .says(0, &[]);
}

#[test]
fn rotation_goes_back_and_then_for_good() {
    let lab = &TestLab::with_etcd("rotate-etcd", "35");
    let original = lab.sh("node2", &format!("cat {SSL}/ca.pem {SSL}/ca-key.pem"));
    keep_client(lab, "old");
    lab.kopsrun(&ROTATE[..3]).says(5, &["no verified backup"]);
    assert!(lab.kill_at(&ROTATE, ("step_succeeded", "sign-node1", 0)));
    keep_client(lab, "given-up");
    lab.kopsrun(&COMMIT)
        .says(5, &["the rotation is not complete"]);
    assert!(lab.kopsrun(&["status"]).text().contains("is under way"));
    assert_proven(&run_shown(lab, &BACK, &[]), "new");
    assert_eq!(count_open_ports(lab, "given-up"), "0");
    assert_eq!(
        lab.sh("node1", &format!("cat {SSL}/ca.pem {SSL}/ca-key.pem")),
        original
    );

    run_shown(lab, &ROTATE[..3], &[]).says(0, &["STILL WORK"]);
    keep_client(lab, "new");
    assert_eq!(count_open_ports(lab, "old"), "6");
    lab.sh("node3", "systemctl stop etcd");
    lab.kopsrun(&COMMIT).says(5, &["etcd3", "is unhealthy"]);
    lab.sh("node3", "systemctl start etcd");
    assert!(lab.kill_at(&COMMIT, ("step_succeeded", "drop-node1", 0)));
    lab.kopsrun(&BACK).says(5, &["the commit has begun"]);
    // The run ends between the change of the files and that of the system's bundle.
    let old_ca = original.lines().nth(1).expect("the first line of base64");
    let count_old = format!("grep -cF {old_ca} /etc/ssl/certs/ca-certificates.crt; true");
    let updater = "/usr/sbin/update-ca-certificates";
    lab.sh("node3", &format!("mount --bind /bin/false {updater}"));
    run_shown(lab, &COMMIT, &[]).says(3, &["node3"]);
    assert_eq!(lab.sh("node3", &count_old), "1");
    lab.sh("node3", &format!("umount {updater}"));
    assert_proven(&run_shown(lab, &COMMIT, &[]), "old");
    assert_eq!(lab.sh("node3", &count_old), "0");
    assert_eq!(
        ["old", "given-up", "new"].map(|client| count_open_ports(lab, client)),
        ["0", "0", "6"]
    );
    lab.sh("node1", "! test -e /var/lib/kopsrun-rotation && [ \"$(openssl pkey -in /root/old)\" != \"$(openssl pkey -in /root/new)\" ]");
    ClusterCheck::of_etcd(lab, &PLANES).assert_healthy("the rotation");
}

#[test]
#[ignore = "make test-full"]
fn killed_rotation_outlives_its_first_host() {
    let lab = &TestLab::with_etcd("rotate-kills", "35");
    let set = crate::disasters::proven_set(lab);
    let old_ca = lab.sh("node1", &format!("sed -n 2p {SSL}/ca.pem"));
    kill_in_each_step(lab, &ROTATE);
    lab.run(&["replace", "node1"]);
    run_shown(
        lab,
        &[
            "replace-node",
            "node1",
            "--yes",
            "--skip-check=backup",
            "--accept-new-host-key=node1",
        ],
        &[],
    )
    .says(0, &[]);
    lab.sh("node1", &format!("test -s {SSL}/ca.pem.history"));
    kill_in_each_step(lab, &COMMIT);
    assert_proven(&run_shown(lab, &COMMIT, &[]), "old");
    ClusterCheck::of_etcd(lab, &PLANES)
        .with_known_fault(STORED_LEARNER)
        .assert_healthy("the rotation");
    older_set_brings_no_revoked_ca_back(lab, &set, &old_ca);
}

/// The new machines are left out of the restore, and join with certificates of the current CA.
fn older_set_brings_no_revoked_ca_back(lab: &TestLab, set: &str, old_ca: &str) {
    lab.run(&["replace", "node1", "node3"]);
    let keys = ["--accept-new-host-key=node1", "--accept-new-host-key=node3"];
    run_shown(lab, &["restore", "etcd", set, "--yes"], &keys).says(
        0,
        &[
            "not set back: the CA",
            "node3 is an empty machine and is left out",
            "1 member with the same",
        ],
    );

    lab.succeed(&["recover", "--yes"]);
    for host in PLANES {
        let authority = lab.sh(host, &format!("cat {SSL}/ca.pem"));
        assert!(!authority.contains(old_ca), "{host}");
    }
}

#[test]
#[ignore = "make test-full"]
fn company_ca_comes_with_its_key_or_signs_requests() {
    let lab = &TestLab::with_etcd("rotate-company", "35");
    run_in_home(
        lab,
        "new='openssl req -x509 -nodes -newkey rsa:2048 -days 900'; $new -subj /CN=root -keyout root.key -out root.crt
         for ca in one two; do $new -subj /CN=$ca -keyout $ca.key -out $ca.crt -CA root.crt -CAkey root.key; done",
    );
    run_shown(
        lab,
        &ROTATE,
        &["--only=etcd", "--ca-cert=one.crt", "--ca-key=two.key"],
    )
    .says(5, &["must have the private key"]);
    run_shown(
        lab,
        &ROTATE,
        &["--only=etcd", "--ca-cert=one.crt", "--ca-key=one.key"],
    )
    .says(0, &[]);
    assert_proven(&run_shown(lab, &COMMIT, &[]), "old");
    keep_client(lab, "one");

    let external = ["--only=etcd", "--ca-cert=two.crt", "--requests=requests"];
    run_shown(lab, &ROTATE, &external).says(2, &["the CA has to sign"]);
    let sign = "for csr in requests/*.csr; do openssl x509 -req -in $csr -CA two.crt -CAkey two.key -days 400 -out ${csr%.csr}.crt $more; done";
    run_in_home(lab, sign);
    run_shown(lab, &ROTATE, &external).says(2, &["lacks an alternative name"]);
    run_in_home(lab, &format!("more='-copy_extensions copy'; {sign}"));
    run_shown(lab, &ROTATE, &external).says(0, &[]);
    assert_proven(&run_shown(lab, &COMMIT, &[]), "old");
    keep_client(lab, "two");
    assert_eq!(
        ["one", "two"].map(|client| count_open_ports(lab, client)),
        ["0", "6"]
    );
    lab.sh("node1", &format!("! test -e {SSL}/ca-key.pem"));
}
