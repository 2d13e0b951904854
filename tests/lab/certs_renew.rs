//! `kopsrun certs renew` on real machines with real etcd, while a client writes. Needs root and the lab.

#![allow(
    clippy::print_stdout,
    reason = "how long a renewal took is worth knowing"
)]

use crate::cluster_check::ClusterCheck;
use crate::machines::{FinishedCommand, TestLab, some_of};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const NODES: [&str; 3] = ["node1", "node2", "node3"];
const SSL: &str = "/etc/ssl/etcd/ssl";

/// A client that writes twice a second through a connection of its own each time, to each member in turn, and remembers
/// what was acknowledged.
struct EtcdWriter {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<(Vec<usize>, Vec<String>)>,
}

impl EtcdWriter {
    fn start(lab: &Arc<TestLab>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (lab, ended) = (Arc::clone(lab), Arc::clone(&stop));
        let thread = std::thread::spawn(move || {
            let (mut acknowledged, mut failed) = (Vec::new(), Vec::new());
            for number in 0.. {
                if ended.load(Ordering::SeqCst) {
                    break;
                }
                let begin = Instant::now();
                let (key, value) = (format!("write/{number}"), number.to_string());
                let ran = lab.attempt(&["etcdctl", NODES[number % 3], "put", &key, &value]);
                match ran.code {
                    0 => acknowledged.push(number),
                    _ => failed.push(format!("{number}: {ran}")),
                }
                std::thread::sleep(Duration::from_millis(500).saturating_sub(begin.elapsed()));
            }
            (acknowledged, failed)
        });
        Self { stop, thread }
    }

    /// Everything that was acknowledged is there, and no write was refused. How many there were.
    #[track_caller]
    fn lost_nothing(self, lab: &TestLab) -> usize {
        self.stop.store(true, Ordering::SeqCst);
        let (acknowledged, failed) = self.thread.join().expect("the writer");
        assert!(
            failed.is_empty(),
            "writes were refused: {}",
            failed.join("\n")
        );
        for host in NODES {
            let there = lab.run(&["etcdctl", host, "get", "--prefix", "write/"]);
            let lines: Vec<&str> = there.lines().collect();
            let kept: BTreeMap<&str, &str> =
                lines.chunks(2).map(|pair| (pair[0], pair[1])).collect();
            for number in &acknowledged {
                let value = kept.get(format!("write/{number}").as_str());
                assert_eq!(value, Some(&number.to_string().as_str()), "{host}");
            }
        }
        acknowledged.len()
    }
}

/// Serial number, end and public key of a certificate on a host.
fn certificate(lab: &TestLab, host: &str, path: &str) -> [String; 3] {
    let text = lab.sh(
        host,
        &format!("openssl x509 -in {path} -noout -serial -enddate; openssl x509 -in {path} -noout -pubkey | sha256sum"),
    );
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines.try_into().expect("three lines")
}

fn renew(lab: &TestLab, more: &[&str]) -> FinishedCommand {
    lab.kopsrun(&[&["certs", "renew", "--yes"], more].concat())
}

/// Everything is signed by the authority, every copy is the same, every key fits.
#[track_caller]
fn is_whole(lab: &TestLab, when: &str) {
    ClusterCheck::of_etcd(lab, &NODES).assert_healthy(when);
    let check = format!(
        "cd {SSL}; for c in member-*.pem admin-*.pem node-*.pem; do case $c in *-key.pem) continue;; esac; \
         openssl verify -CAfile ca.pem $c >/dev/null || echo \"$c isn't signed\"; \
         [ \"$(openssl x509 -in $c -noout -pubkey)\" = \"$(openssl pkey -in ${{c%.pem}}-key.pem -pubout)\" ] || echo \"$c has another key\"; \
         done; cat $(ls member-*.pem admin-*.pem node-*.pem | grep -v key) | sha256sum"
    );
    let reported = NODES.map(|host| lab.sh(host, &check));
    assert!(reported[0].lines().count() == 1, "{when}: {}", reported[0]);
    assert!(
        reported[1] == reported[0] && reported[2] == reported[0],
        "{when}: {reported:?}"
    );
    lab.kopsrun(&["certs", "list", "--bad"]).says(0, &[]);
}

#[test]
#[ignore = "make test-full, and with every step in make test-long"]
fn all_certificates_of_etcd_are_renewed_while_a_client_writes() {
    let lab = Arc::new(TestLab::with_etcd("certsrenew", "35"));
    let member = format!("{SSL}/member-node2.pem");
    let before = certificate(&lab, "node2", &member);
    let modes = "stat -c '%n %a %U %G' /etc/ssl/etcd/ssl/*.pem";
    let rights = lab.sh("node2", modes);
    let pid = lab.sh("node2", "systemctl show -p MainPID etcd");

    let plan = lab.succeed(&["certs", "renew", "--only", "etcd", "--plan", "-v"]);
    plan.says(
        0,
        &[
            "CN=etcd-member-node2",
            "in 3 files",
            "nothing was changed",
            "3 of 3 voters",
        ],
    );
    assert_eq!(certificate(&lab, "node2", &member), before);
    lab.kopsrun(&["certs", "renew"]).says(5, &["not confirmed"]);

    // The lock of another run stops only a renewal that has something to do.
    lab.run(&["etcdctl", "node1", "put", "/kopsrun/lock", "another run"]);
    lab.kopsrun(&["certs", "renew", "--yes"])
        .says(6, &["the cluster is locked by another run"]);
    lab.succeed(&["certs", "renew", "--within", "30d", "--yes"])
        .says(0, &["no certificate needs renewal"]);
    lab.run(&["etcdctl", "node1", "del", "/kopsrun/lock"]);

    lab.succeed(&["backup", "create", "--only=certs"]);
    lab.succeed(&["backup", "diff", "--only=certs"])
        .says(0, &["0 of "]);
    lab.succeed(&["certs", "check", "node2"])
        .says(0, &["member-node2.pem: ok", "apiserver.crt: ok"]);

    let writer = EtcdWriter::start(&lab);
    let done = renew(&lab, &["--only", "etcd", "--valid-for", "700d"]);
    done.says(
        0,
        &[
            "renewed 9 certificates in 27 files on 3 hosts",
            "3 of 3 voters",
        ],
    );
    let count = writer.lost_nothing(&lab);
    println!("renewed in {:?}, {count} writes meanwhile", done.took);
    let after = certificate(&lab, "node2", &member);
    assert!(after[0] != before[0] && after[1] != before[1], "{after:?}");
    assert_eq!(after[2], before[2], "the key stays");
    assert_eq!(lab.sh("node2", modes), rights);
    assert_eq!(
        lab.sh("node2", "systemctl show -p MainPID etcd"),
        pid,
        "no restart"
    );
    is_whole(&lab, "renewed");
    // The old one is kept, and is of no account.
    let kept = lab.sh("node2", &format!("ls {member}.before-*"));
    assert_eq!(certificate(&lab, "node2", &kept), before);
    let list = lab.succeed(&["certs", "list", "--all"]);
    assert!(!list.stdout.contains("before-"), "{list}");
    let changed = lab.kopsrun(&["backup", "diff", "--only=certs", "-l", "node2"]);
    changed.says(2, &["member-node2.pem: expires: 21", "9 of "]);
    assert!(!changed.stdout.contains("key"), "{changed}");
    run_case!(another_address_is_noticed(&lab));
    // Members that start anew find each other.
    lab.run(&["sh", "node2", "systemctl", "restart", "etcd"]);
    lab.succeed(&["etcd", "status"]);
    run_case!(kills(&lab));
    run_case!(an_unwell_cluster_is_refused(&lab));
}

/// Before the member moves there: the certificates don't serve at the address that the inventory names now.
fn another_address_is_noticed(lab: &TestLab) {
    let text = std::fs::read_to_string(lab.inventory()).expect("an inventory");
    let other = text.replacen("node2:", "node2:\n      access_ip: 10.99.0.99", 1);
    assert_ne!(text, other);
    std::fs::write(lab.inventory(), &other).expect("written");
    lab.kopsrun(&["certs", "check", "node2"]).says(
        2,
        &["member-node2.pem: it is not issued for 10.99.0.99, only for "],
    );
    // Without its machine, the backup is judged.
    let set = lab.kopsrun(&["backup", "list"]).stdout;
    let set = set
        .split_whitespace()
        .find(|word| word.starts_with("certs-"));
    lab.kopsrun(&["certs", "check", "node2", "--set", set.expect("a set")])
        .says(2, &["is not issued for 10.99.0.99"]);
    std::fs::write(lab.inventory(), &text).expect("written");
}

/// Killed at any moment: all writes go on, and the next run ends it.
fn kills(lab: &Arc<TestLab>) {
    let moments = [
        ("plan", "", 0),
        ("step_started", "renew-node1", 150),
        ("step_started", "renew-node1", 400),
        ("step_succeeded", "renew-node1", 0),
        ("step_started", "renew-node2", 300),
        ("step_started", "verify", 0),
    ];
    for (n, (event, step, after)) in some_of(&moments, 2).into_iter().enumerate() {
        let when = format!("killed {after} ms after {event} {step}");
        let writer = EtcdWriter::start(lab);
        let words = ["certs", "renew", "--only", "etcd", "--yes"];
        let killed = lab.kill_at(&words, (event, step, after));
        let again = match n % 2 {
            0 => renew(lab, &["--only", "etcd"]),
            _ => lab.kopsrun(&["resume", "last", "--yes"]),
        };
        assert_eq!(again.code, 0, "{when}: {again}");
        let count = writer.lost_nothing(lab);
        println!("{when} ({killed}): then {:?}, {count} writes", again.took);
        is_whole(lab, &when);
    }
}

fn an_unwell_cluster_is_refused(lab: &TestLab) {
    lab.run(&["kill", "node3"]);
    renew(lab, &[]).says(5, &["node3 can't be read", "--limit 'all:!node3'"]);
    // The dead one may have led: the others elect.
    lab.etcdctl("node1", &["put", "elected", "yes"]);
    renew(lab, &["--limit", "all:!node3"]).says(0, &["already unhealthy", "2 of 3 voters"]);
    lab.run(&["kill", "node2"]);
    renew(lab, &["--limit", "node1"]).says(5, &["etcd has no quorum"]);
}

/// All of them have ended, and so has the cluster: nobody connects to anybody.
#[test]
#[ignore = "make test-full"]
fn a_cluster_whose_certificates_have_ended_comes_back() {
    let lab = TestLab::with_etcd("certsended", "35");
    lab.run(&["etcdctl", "node1", "put", "before", "kept"]);
    let end = format!(
        "set -e; mkdir -p /tmp/ca; cd {SSL}; : >/tmp/ca/db; echo 01 >/tmp/ca/serial
         printf '[ca]\\ndefault_ca=d\\n[d]\\ndatabase=/tmp/ca/db\\nserial=/tmp/ca/serial\\nnew_certs_dir=/tmp/ca\\ndefault_md=sha256\\npolicy=p\\ncopy_extensions=copyall\\nunique_subject=no\\n[p]\\ncommonName=supplied\\n' >/tmp/ca/conf
         for c in member-*.pem admin-*.pem node-*.pem; do case $c in *-key.pem) continue;; esac
         openssl x509 -x509toreq -copy_extensions copyall -in $c -signkey ${{c%.pem}}-key.pem -out /tmp/ca/req 2>/dev/null
         openssl ca -batch -notext -config /tmp/ca/conf -cert ca.pem -keyfile ca-key.pem -startdate 20240101000000Z \
           -enddate 20250101000000Z -in /tmp/ca/req -out /tmp/ca/new 2>/dev/null; cat /tmp/ca/new >$c; done
         systemctl restart --no-block etcd"
    );
    for host in NODES {
        lab.run(&["sh", host, "bash", "-c", &end]);
    }
    lab.kopsrun(&["etcd", "status"]).says(4, &[]);
    let done = renew(&lab, &["--only", "etcd"]);
    done.says(
        0,
        &[
            "have expired",
            "9 certificates in 27 files",
            "3 of 3 voters are healthy",
        ],
    );
    println!(
        "a cluster with ended certificates serves again after {:?}",
        done.took
    );
    let kept = lab.run(&["etcdctl", "node2", "get", "before", "--print-value-only"]);
    assert_eq!(kept.trim(), "kept");
    is_whole(&lab, "ended");
}

#[test]
#[ignore = "make test-full"]
fn a_full_disk_costs_no_certificate() {
    let lab = TestLab::with_etcd("certsfull", "35");
    let sums = format!("sha256sum {SSL}/*.pem");
    let before = lab.sh("node3", &sums);
    lab.sh("node3", &format!("d={SSL}; cp -a $d /root/s; mount -t tmpfs -o size=1m x $d; cp -a /root/s/. $d; dd if=/dev/zero of=$d/.fill bs=4k || true"));
    // No room for the saved copy; room for it alone; room for the first file and its copy.
    for free in [0, 4096, 4096] {
        lab.sh("node3", &format!("truncate -s -{free} {SSL}/.fill"));
        let ran = renew(&lab, &["-l", "node3", "--only", "etcd"]);
        assert!(
            ran.code != 0 && ran.text().to_lowercase().contains("no space left"),
            "{ran}"
        );
        assert_eq!(lab.sh("node3", &sums), before, "{ran}");
        assert_eq!(lab.sh("node3", &format!("find {SSL} -size 0")), "");
        lab.sh("node3", &format!("rm -f {SSL}/*.before-*"));
    }
    lab.sh("node3", &format!("rm {SSL}/.fill"));
    renew(&lab, &[]).says(0, &[]);
    is_whole(&lab, "a renewal with space again");

    lab.sh("node3", &format!(": >{SSL}/admin-node1.pem"));
    lab.kopsrun(&["certs", "list"])
        .says(2, &["admin-node1.pem is empty or damaged"]);
}

/// Root on a worker has a CA with the name of etcd's, a look-alike of a member's certificate, and an administrator's that has ended.
/// Proves docs/security.md: "Root on a worker does not get a say in other hosts' certificates".
#[test]
#[ignore = "make test-full"]
fn a_worker_gets_no_certificate_of_others_renewed() {
    let mut lab = TestLab::with_etcd("certsworker", "35");
    lab.more(&["node4"]);
    crate::nodes::arrange(&lab, &NODES, &["node4"], &[]);
    let planted = lab.sh("node1", &format!(
        "set -e; mkdir /root/pki; cd /root/pki; openssl genrsa -out ca.key 2048; \
         openssl x509 -in {SSL}/ca.pem -key ca.key -days 900 -out ca.crt; \
         openssl x509 -x509toreq -in {SSL}/member-node2.pem -key {SSL}/member-node2-key.pem -copy_extensions copy | \
         openssl x509 -req -copy_extensions copy -CA ca.crt -CAkey ca.key -days 10 -out alike.crt; \
         openssl req -new -key ca.key -subj /O=system:masters/CN=admin | \
         openssl x509 -req -CA {SSL}/ca.pem -CAkey {SSL}/ca-key.pem -set_serial 7 -days 0 -out admin.crt; \
         tar -C /root -c pki | base64 -w0"
    ));
    lab.sh(
        "node4",
        &format!(
            "mkdir -p /etc/kubernetes; echo {planted} | base64 -d | tar -C /etc/kubernetes -x"
        ),
    );
    let sums = || {
        lab.sh("node2", &format!("sha256sum {SSL}/*"))
            + &lab.sh("node4", "sha256sum /etc/kubernetes/pki/*")
    };
    let before = sums();
    let ran = renew(&lab, &["--within", "30d"]);
    assert_eq!(sums(), before, "{ran}");
    ran.says(
        0,
        &[
            "alike.crt on node4), because no control-plane node",
            "not a worker's own certificate",
        ],
    );
    lab.sh("node4", "rm -r /etc/kubernetes");
    is_whole(&lab, "a worker's attack");
}
