//! `kopsrun backup create --only etcd` and `backup drill --depth=checksums` against real etcd on real machines, with etcdutl as the judge. Needs root and
//! the lab.

use crate::machines::{TestLab, finish};
use kopsrun::backup::manifest::SnapshotManifest;
use kopsrun::backup::snapshot::check;
use kopsrun::backup::{self, BackupSet};
use proptest::test_runner::{Config, TestRunner};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const LIVE: u64 = 40 + 7 + 3 + 1;

/// Keys as Kubernetes has them, changed and deleted ones among them, and a value that needs pages of its own.
fn fill(lab: &TestLab) {
    let script = r#"
        set -e
        put() { etcdctl put "$1" "$2" >/dev/null; }
        for n in $(seq 40); do put /registry/pods/default/pod$n "first"; done
        for n in $(seq 20); do put /registry/pods/default/pod$n "second $n"; done
        for n in $(seq 10); do put /registry/minions/node$n "a node"; done
        for n in 8 9 10; do etcdctl del /registry/minions/node$n >/dev/null; done
        for n in 1 2 3; do put /registry/cert-manager.io/certificates/a/c$n "$n"; done
        head -c 300000 /dev/urandom | base64 -w0 | etcdctl put /big >/dev/null"#;
    let script = format!(
        "etcdctl() {{ ETCDCTL_API=3 /usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379 \
         --cacert=/etc/ssl/etcd/ssl/ca.pem --cert=/etc/ssl/etcd/ssl/admin-node1.pem \
         --key=/etc/ssl/etcd/ssl/admin-node1-key.pem \"$@\"; }}\n{script}"
    );
    lab.run(&["sh", "node1", "bash", "-c", &script]);
}

fn backups(lab: &TestLab) -> PathBuf {
    lab.home().join(".local/state/kopsrun/backups")
}

fn snapshots(lab: &TestLab) -> Vec<BackupSet> {
    let found = backup::list(&backup::SetDirectory::in_state(&lab.state())).expect("sets");
    assert!(found.damaged.is_empty());
    let sets = found.sets.into_iter();
    sets.filter(|s| s.manifest.snapshot.is_some()).collect()
}

fn of(set: &BackupSet) -> (&SnapshotManifest, PathBuf) {
    let snapshot = set.manifest.snapshot.as_ref().expect("a snapshot");
    (snapshot, set.dir.join(&snapshot.file))
}

/// etcd's own tool says the same of the file.
fn etcdutl_agrees(lab: &TestLab, file: &Path, recorded: &SnapshotManifest) {
    let programs = lab.run(&["fetch-etcd", "35"]);
    let mut command = Command::new(Path::new(programs.trim()).join("etcdutl"));
    let status = finish(command.args(["snapshot", "status", "-w", "json"]).arg(file));
    let status: Value =
        serde_json::from_str(status.says(0, &["hash"]).stdout.trim()).expect("JSON");
    let hash = status["hash"].as_u64().expect("a hash");
    assert_eq!(format!("{hash:x}"), recorded.summary.hash);
    assert_eq!(status["revision"].as_i64(), Some(recorded.summary.revision));
    assert_eq!(status["totalKey"].as_u64(), Some(recorded.summary.pairs));
}

fn a_snapshot_is_what_etcd_says(version: &str) {
    let lab = TestLab::with_etcd(&format!("snapshot{version}"), version);
    fill(&lab);
    let taken = lab.succeed(&["backup", "create", "--only=etcd", "--plain"]);
    taken.says(0, &[&format!("{LIVE} keys at revision"), "read back"]);
    let sets = snapshots(&lab);
    let (recorded, file) = of(&sets[0]);
    etcdutl_agrees(&lab, &file, recorded);
    assert_eq!(recorded.summary.keys, LIVE);
    let count = |what: &str| recorded.summary.resources.get(what).copied();
    assert_eq!(count("pods"), Some(40));
    assert_eq!(count("nodes"), Some(7));
    assert_eq!(count("certificates.cert-manager.io"), Some(3));
    assert_eq!(count("other"), Some(1));
    assert!(recorded.raft_index > 0 && !recorded.without_majority);
    // Nobody's leader is loaded with it.
    let status = lab.succeed(&["etcd", "status", "--output", "json"]);
    let status: Value = serde_json::from_str(&status.stdout).expect("JSON");
    let leader = status["view"]["leader"].as_str().expect("a leader");
    assert_ne!(recorded.member_id, leader);
    lab.succeed(&["backup", "drill", "--depth=checksums"])
        .says(0, &["intact"]);
    lab.succeed(&["backup", "list"])
        .says(0, &[&sets[0].manifest.set]);

    run_case!(damage_is_found(&lab, &file));
    if version == "35" {
        run_case!(kubeone_leaves_half_a_snapshot_under_its_name(&lab));
        run_case!(a_survivor_is_still_worth_a_snapshot(&lab));
        run_case!(writes_go_on_meanwhile(&lab));
    }
}

#[test]
#[ignore = "an older version of what another test does: make test-long"]
fn a_snapshot_of_3_4_is_what_etcd_says() {
    a_snapshot_is_what_etcd_says("34");
}

#[test]
#[ignore = "make test-full"]
fn a_snapshot_of_3_5_is_what_etcd_says() {
    a_snapshot_is_what_etcd_says("35");
}

/// It writes straight to the place, without a checksum, and syncs nothing. Here a snapshot has its name when it is whole on the
/// disk, or there is none.
fn kubeone_leaves_half_a_snapshot_under_its_name(lab: &TestLab) {
    for after in [0, 3, 10, 30] {
        let before = snapshots(lab).len();
        let mut child = lab.start(&["backup", "create", "--only=etcd"]);
        let begun = || {
            let entries = fs::read_dir(backups(lab)).expect("sets").flatten();
            entries
                .into_iter()
                .any(|e| e.file_name().to_string_lossy().ends_with(".part"))
        };
        while !begun() && child.try_wait().expect("a child").is_none() {
            std::thread::sleep(Duration::from_millis(1));
        }
        std::thread::sleep(Duration::from_millis(after));
        child.kill().expect("SIGKILL");
        child.wait().expect("it ends");
        assert!(snapshots(lab).len() <= before + 1);
        lab.succeed(&["backup", "drill", "--depth=checksums"])
            .says(0, &["intact"]);
    }
}

/// One flipped byte, a cut, another snapshot's bytes: each is told by `backup drill --depth=checksums`. RKE calls a snapshot sound that is equal
/// on all hosts.
fn damage_is_found(lab: &TestLab, file: &Path) {
    let whole = fs::read(file).expect("the snapshot");
    let spoiled = |bytes: &[u8], words: &[&str]| {
        fs::write(file, bytes).expect("written");
        lab.kopsrun(&["backup", "drill", "--depth=checksums"])
            .says(2, &[&["DAMAGED"], words].concat());
    };
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    spoiled(&flipped, &["checksum at its end"]);
    spoiled(&whole[..whole.len() - 512], &["checksum at its end"]);
    spoiled(&whole[..whole.len() - 32], &["not valid for a snapshot"]);
    spoiled(b"", &["not valid for a snapshot"]);

    // With a seal of its own, the structure has to speak.
    let cut = &whole[..whole.len() - 32 - 4096];
    spoiled(&sealed(cut.to_vec()), &["data is missing"]);
    any_byte_is_harmless(&whole[..whole.len() - 32]);
    fs::write(file, &whole).expect("written");
    lab.succeed(&["backup", "drill", "--depth=checksums"])
        .says(0, &["intact"]);
}

fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let seal = Sha256::digest(&bytes);
    bytes.extend_from_slice(&seal);
    bytes
}

/// Whatever byte of the store is another one: no panic, no endless loop; and the headers of pages are noticed.
fn any_byte_is_harmless(store: &[u8]) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("spoiled.db");
    let config = Config {
        failure_persistence: None,
        ..Config::with_cases(400)
    };
    let strategy = (0..store.len(), 1u8..=255);
    TestRunner::new(config)
        .run(&strategy, |(at, change)| {
            let mut bytes = store.to_vec();
            bytes[at] ^= change;
            fs::write(&path, sealed(bytes)).expect("written");
            check(&path).ok();
            Ok(())
        })
        .expect("no panic");
    let mut noticed = 0;
    for page in 2..store.len() / 4096 {
        let mut bytes = store.to_vec();
        // Its id: wrong in a page that is used; in a free one it means nothing.
        bytes[page * 4096] ^= 0x40;
        fs::write(&path, sealed(bytes)).expect("written");
        if let Err(why) = check(&path) {
            assert!(why.to_string().contains("has the wrong id"), "{why}");
            noticed += 1;
        }
    }
    // The big value's page, the root, the buckets of keys at least are in use.
    assert!(noticed >= 5, "only {noticed} wrong headers were noticed");
}

fn a_survivor_is_still_worth_a_snapshot(lab: &TestLab) {
    lab.sh("node2", "systemctl stop etcd");
    lab.sh("node3", "systemctl stop etcd");
    lab.succeed(&["backup", "create", "--only=etcd"]).says(
        0,
        &["quorum is lost", "may be missing", &format!("{LIVE} keys")],
    );
    let set = snapshots(lab).pop().expect("a set");
    assert!(of(&set).0.without_majority && set.manifest.encryption().is_some());
    lab.sh("node1", "systemctl stop etcd");
    lab.kopsrun(&["backup", "create", "--only=etcd"])
        .says(2, &["no connection"]);
    for host in ["node1", "node2", "node3"] {
        lab.sh(host, "systemctl start --no-block etcd");
    }
    lab.sh("node1", "systemctl start etcd");
}

/// Ends the writer also where the test fails: a scope waits for its threads.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn writes_go_on_meanwhile(lab: &TestLab) {
    let enough = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ended = StopOnDrop(&enough);
        scope.spawn(|| {
            while !enough.load(Ordering::Relaxed) {
                lab.run(&["etcdctl", "node1", "put", "busy", "value"]);
            }
        });
        for _ in 0..3 {
            lab.succeed(&["backup", "create", "--only=etcd", "--plain"]);
            let sets = snapshots(lab);
            let (recorded, file) = of(sets.last().expect("a set"));
            assert!(recorded.summary.revision >= recorded.revision_before);
            etcdutl_agrees(lab, &file, recorded);
        }
        lab.succeed(&["backup", "create"]);
        lab.succeed(&["backup", "drill"])
            .says(0, &["VERIFIED", "hash matches"]);
    });
}
