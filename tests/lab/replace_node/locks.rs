//! Two runs on one cluster at the same time.

use super::cluster::MemberCluster;
use crate::machines::{finish, signal};
use std::time::{Duration, Instant};

/// k0sctl takes no lock in `apply`; that of Talos protects the look before an upgrade alone. Here the second run is refused, and told
/// who holds the lock.
#[test]
#[ignore = "make test-full"]
fn k0sctl_and_talos_let_a_second_run_in() {
    let cluster = MemberCluster::start("locks", "35");
    cluster.lose("node3");
    let first = cluster.lab.start(&["replace-node", "node3", "--yes"]);
    let begin = Instant::now();
    while !cluster.lab.recorded("step_started", "prepare") {
        assert!(
            begin.elapsed() < Duration::from_secs(60),
            "it doesn't begin"
        );
        std::thread::sleep(Duration::from_millis(2));
    }
    signal(&first, "STOP");

    let pid = first.id().to_string();
    cluster
        .replace("node3", &[])
        .says(6, &["replace-node", &pid, "since"]);
    // Another controller knows nothing of the file lock here; the cluster itself tells it.
    let elsewhere = tempfile::tempdir().expect("a directory");
    let mut other = cluster.lab.command(&["replace-node", "node3", "--yes"]);
    finish(other.env("XDG_STATE_HOME", elsewhere.path()))
        .says(6, &["the cluster is locked by", "replace-node", "since"]);

    signal(&first, "CONT");
    let ended = first.wait_with_output().expect("it ends");
    let reported = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success(), "the first goes on: {reported}");
    cluster.is_whole(["node1", "node2", "node3"], "after both");
}

#[test]
#[ignore = "make test-full"]
fn status_says_that_the_holder_of_the_lock_has_ended() {
    let cluster = MemberCluster::start("stale-lock", "35");
    let lab = &cluster.lab;
    cluster.lose("node3");
    assert!(lab.kill_at(
        &["replace-node", "node3", "--yes"],
        ("step_started", "prepare", 0)
    ));

    lab.kopsrun(&["status"])
        .says(2, &["locked", "that process has ended"]);

    lab.succeed(&["resume", "--yes"]);
    let status = lab.kopsrun(&["status"]).text();
    assert!(
        !status.contains("locked") && !status.contains("unfinished"),
        "{status}"
    );
    cluster.is_whole(["node1", "node2", "node3"], "after the resume");
}
