//! The operator's edited roles are what changes the machine.

use super::cluster::MemberCluster;
use std::fs;

#[test]
#[ignore = "make test-full"]
fn edited_role_is_used_by_replace_node_and_by_resume() {
    let cluster = MemberCluster::start("steps", "35");
    let lab = &cluster.lab;
    let dir = lab.home().join("steps");
    let steps = dir.to_str().expect("a path");
    lab.bare(&["util", "eject", steps]).says(0, &[]);
    fs::remove_dir_all(dir.join("roles/etcd_service")).expect("removed");
    let name = "roles/etcd_member/tasks/prepare.yml";
    let built_in = fs::read_to_string(dir.join(name)).expect("ejected");
    let add_task = |task: &str| {
        fs::write(dir.join(name), format!("{built_in}\n- {task}\n")).expect("written");
    };
    cluster.lose("node3");
    let before = cluster.members("node1");

    add_task("cpoy: {content: edited, dest: /etc/edited}");
    cluster
        .replace("node3", &["--steps", steps])
        .says(5, &[&format!("{steps}/{name}:"), "cpoy"]);
    lab.sh("node3", "test ! -e /etc/ssl/etcd");

    add_task("fail: {msg: not yet}");
    cluster
        .replace("node3", &["--steps", steps])
        .says(2, &["your step files in", name, "not yet"]);
    assert_eq!(cluster.members("node1"), before);

    add_task("copy: {content: edited, dest: /etc/edited}");
    lab.kopsrun(&["resume", "last", "--yes"]).says(0, &[name]);
    assert_eq!(lab.sh("node3", "cat /etc/edited").trim(), "edited");
    cluster.is_whole(["node1", "node2", "node3"], "after the replacement");
}
