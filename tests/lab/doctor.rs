//! `kopsrun doctor` on real machines on which something was broken, each in its own way. Needs root and the lab.

use crate::machines::{FinishedCommand, TestLab, finish};
use serde_json::Value;
use std::fs;

const HOSTS: [&str; 12] = [
    "node1", "node2", "node3", "node4", "node5", "node6", "node7", "node8", "node9", "node10",
    "node11", "node12",
];

/// The kernel's clock is that of all hosts here: this one's `date` tells another time.
const LATE: &str = "mv /bin/date /bin/date.real; printf '#!/bin/sh\\nexec /bin/date.real -d -1hour \"$@\"\\n' >/bin/date; chmod +x /bin/date";
/// A unit that fails, and a disk without a free inode.
const BROKEN: &str = "printf '[Service]\\nExecStart=/bin/false\\n' >/etc/systemd/system/kubelet.service; systemctl daemon-reload; \
    systemctl start kubelet; mkdir -p /var/lib/kubelet; mount -t tmpfs -o nr_inodes=3,size=1m none /var/lib/kubelet; \
    touch /var/lib/kubelet/a /var/lib/kubelet/b; exit 0";
/// A disk that is nearly full, and one that the kernel has made read-only.
const FULL: &str = "mkdir -p /var/lib/containerd /var/lib/etcd; mount -t tmpfs -o size=10m none /var/lib/containerd; \
    head -c 9700000 /dev/zero >/var/lib/containerd/data; mount -t tmpfs -o ro none /var/lib/etcd";

fn findings(lab: &TestLab) -> (FinishedCommand, Vec<Value>) {
    let ran = lab.kopsrun(&["doctor", "--output", "json"]);
    let found = serde_json::from_str(&ran.stdout).unwrap_or_else(|error| panic!("{error}: {ran}"));
    (ran, found)
}

#[test]
#[ignore = "make test-full"]
fn every_fault_is_found_and_named() {
    let mut lab = TestLab::with_etcd("doctor", "35");
    one_cause_is_reported_once(&lab);
    lab.more(&HOSTS[3..]);
    lab.write_inventory();
    let (ran, before) = findings(&lab);
    // No backup was taken yet, and no Kubernetes is installed.
    let bad = before.iter().filter(|found| found["state"] == "bad");
    let bad: Vec<&str> = bad.filter_map(|found| found["what"].as_str()).collect();
    assert_eq!((ran.code, bad), (2, vec!["backup", "kubernetes"]), "{ran}");

    plant(&lab);
    let (ran, found) = findings(&lab);
    assert_eq!(ran.code, 2, "{ran}");
    for (about, what, state, words) in [
        ("node2", "certificates", "bad", "near.crt has expired"),
        ("cluster", "etcd", "bad", "etcd member etcd3 is unhealthy"),
        ("node4", "ssh", "bad", "sends no SSH banner"),
        ("node5", "ssh", "bad", "refused the connection"),
        ("node6", "ssh", "bad", "HAS CHANGED"),
        ("node7", "ssh", "bad", "is not known"),
        ("node8", "root", "bad", "needs a password"),
        ("node9", "clock", "bad", "s behind the controller's"),
        ("node10", "services", "bad", "kubelet.service"),
        (
            "node10",
            "disk",
            "bad",
            "0 % of inodes free on /var/lib/kubelet",
        ),
        (
            "node11",
            "disk",
            "warning",
            "disk space free on /var/lib/containerd",
        ),
        ("node11", "disk", "bad", "/var/lib/etcd is not writable"),
        (
            "cluster",
            "machines",
            "bad",
            "node1 and node12 have the same /etc/machine-id",
        ),
        (
            "cluster",
            "machines",
            "bad",
            "node1 and node12 have the same hostname",
        ),
        ("nobody", "ssh", "bad", "could not log in"),
        ("deaf", "ssh", "bad", "is not an SSH server"),
        ("nowhere", "ssh", "bad", "no answer from 10.99.0.250:22"),
        ("nameless", "ssh", "bad", "node.invalid:22 is unreachable"),
        ("cluster", "backup", "bad", "no backup on this controller"),
        ("cluster", "kubernetes", "bad", ""),
    ] {
        let is_it = |one: &&Value| {
            one["about"] == about
                && one["what"] == what
                && one["state"] == state
                && one["message"]
                    .as_str()
                    .is_some_and(|reported| reported.contains(words))
        };
        let one = found.iter().find(is_it);
        let one = one.unwrap_or_else(|| panic!("{about}, {what}: no '{words}' in: {ran}"));
        let advice = one["advice"].as_array();
        assert!(advice.is_some_and(|advice| !advice.is_empty()), "{one}");
    }
    let mut narrow = lab.command(&["doctor"]);
    let text = finish(narrow.env("COLUMNS", "100"));
    text.says(2, &["BAD", "node6", "hint", " bad, "]);
    assert!(text.stderr.contains("waiting for SSH on "), "{text}");
    // A single word, such as a path of this test, may be longer. So may a command: it must be pasted.
    let can_wrap = |line: &str| line.contains(' ') && !line.starts_with("kopsrun ");
    let is_wide = |line: &&str| line.chars().count() > 100 && can_wrap(line.trim());
    assert_eq!(text.stdout.lines().find(is_wide), None, "{text}");
}

fn one_cause_is_reported_once(lab: &TestLab) {
    let members = lab.succeed(&["etcd", "status", "--color", "always"]);
    members.says(0, &["\x1b[0;32mhealthy\x1b[0m"]);
    let members = lab.succeed(&["etcd", "status"]).stdout;
    assert!(members.lines().all(|line| line.len() <= 80), "{members}");
    for (variables, cause, hint) in [
        (
            "ansible_user: opspw\nansible_become: true",
            "needs a password",
            "with -K",
        ),
        (
            "ansible_user: stranger",
            "could not log in",
            "is the right user",
        ),
        (
            "ansible_port: 2222",
            "refused the connection",
            "sshd is running",
        ),
    ] {
        let file = lab.write("group_vars/all.yml", variables);
        for words in [
            &["doctor"][..],
            &["status"],
            &["etcd", "status"],
            &["certs", "list"],
            &["certs", "renew", "--plan"],
            &["etcd", "defrag", "--yes"],
        ] {
            let ran = lab.kopsrun(words);
            let counts = [cause, hint].map(|words| ran.text().matches(words).count());
            assert_eq!(counts, [1, 1], "{words:?}: {ran}");
            assert!(ran.text().contains("node1, node2, node3"), "{ran}");
        }
        fs::remove_file(file).expect("removed");
    }
}

fn plant(lab: &TestLab) {
    let expired = "cd /etc/kubernetes/ssl && openssl req -new -newkey rsa:2048 -nodes -keyout near.key -subj /CN=near -out near.csr 2>/dev/null \
        && openssl x509 -req -in near.csr -signkey near.key -days 0 -out near.crt 2>/dev/null && rm near.csr";
    lab.sh("node2", expired);
    lab.run(&["sh", "node3", "systemctl", "stop", "etcd"]);
    lab.run(&["freeze", "node4"]);
    lab.run(&[
        "sh",
        "node5",
        "sh",
        "-c",
        "systemctl stop ssh.socket ssh; pkill sshd; exit 0",
    ]);
    lab.run(&["replace", "node6"]);
    let address = lab.run(&["ip", "node7"]);
    let known = fs::read_to_string(lab.known_hosts()).expect("keys");
    let others = known
        .lines()
        .filter(|line| !line.starts_with(&format!("{} ", address.trim())));
    fs::write(
        lab.known_hosts(),
        others.collect::<Vec<_>>().join("\n") + "\n",
    )
    .expect("written");
    lab.sh("node9", LATE);
    lab.sh("node10", BROKEN);
    lab.sh("node11", FULL);
    let copy = lab.sh("node1", "cat /etc/machine-id");
    lab.sh(
        "node12",
        &format!("echo {copy} >/etc/machine-id; hostname node1"),
    );
    let inventory = fs::read_to_string(lab.inventory()).expect("an inventory");
    let inventory = inventory.replacen(
        "    node8:\n",
        "    node8:\n      ansible_user: opspw\n      ansible_become: true\n",
        1,
    );
    // The machine of node1 once more, for a user who isn't there, and by the port of etcd; an address and a name that nobody has.
    let at = lab.run(&["ip", "node1"]);
    let at = at.trim();
    let stranger = format!(
        "    nobody: {{ansible_host: {at}, ansible_user: stranger}}\n    deaf: {{ansible_host: {at}, ansible_port: 2379}}\n    \
         nowhere: {{ansible_host: 10.99.0.250}}\n    nameless: {{ansible_host: node.invalid}}\n    node8:\n"
    );
    let inventory = inventory.replacen("    node8:\n", &stranger, 1);
    fs::write(lab.inventory(), inventory).expect("written");
}
