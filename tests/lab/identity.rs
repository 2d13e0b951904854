//! Backups belong to the cluster that lives, whatever its inventory is called. Needs root and the lab.

use crate::machines::{TestLab, signal};
use serde_json::Value;

fn proven_set(lab: &TestLab, inventory: &str) -> Value {
    let ran = lab.bare(&["status", "--output", "json", "-i", inventory]);
    let status: Value = serde_json::from_str(&ran.stdout).expect("JSON");
    status["backup"]["verified"].clone()
}

#[test]
#[ignore = "make test-full"]
fn backups_follow_the_cluster_and_not_its_inventory() {
    let lab = TestLab::with_etcd("identity", "35");
    let set = crate::disasters::proven_set(&lab);
    std::fs::copy(lab.inventory(), lab.home().join("other.yml")).expect("copied");
    assert_eq!(proven_set(&lab, "other.yml"), set);
    let killed = one_run_at_a_time_through_any_inventory(&lab);
    // Without the memory of where an inventory once led, the hosts alone tell whose run it is.
    let seen = lab.home().join(".local/state/kopsrun/backups/.seen.json");
    let aside = seen.with_extension("aside");
    std::fs::rename(&seen, &aside).expect("moved");
    let status = lab.bare(&["status", "-i", "other.yml"]);
    assert!(status.text().contains(&killed), "{status}");
    std::fs::rename(&aside, &seen).expect("moved back");

    // The same addresses and the same cluster id, another CA.
    lab.run(&["down"]);
    lab.run(&["clone", "etcd-34", "node1", "node2", "node3"]);
    lab.write_inventory();
    lab.succeed(&["etcd", "status"]);
    assert_eq!(proven_set(&lab, "inventory.yml"), Value::Null);
    assert!(!lab.kopsrun(&["status"]).text().contains(&killed));
    lab.kopsrun(&["resume", &killed, "--yes"])
        .says(5, &["was started on another cluster"]);
}

/// Without a quorum there is no lock in etcd. Gives the id of a run that is killed.
fn one_run_at_a_time_through_any_inventory(lab: &TestLab) -> String {
    for host in ["node2", "node3"] {
        lab.sh(host, "systemctl stop etcd");
    }
    let mut first = lab.start(&["recover", "--yes"]);
    while !lab.recorded("step_started", "start") {
        assert!(first.try_wait().expect("a child").is_none(), "it has ended");
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    let run = lab.runs().pop().expect("a run");
    let id = run
        .file_name()
        .expect("a name")
        .to_string_lossy()
        .into_owned();
    signal(&first, "STOP");
    let second = lab.bare(&["recover", "--from", "node1", "--yes", "-i", "other.yml"]);
    let restore = lab.bare(&["restore", "certs", "node1", "--yes", "-i", "other.yml"]);
    first.kill().expect("SIGKILL");
    first.wait().expect("it ends");
    for ran in [second, restore] {
        assert!(
            ran.code != 0 && ran.text().contains("is locked") && ran.text().contains(&id),
            "{ran}"
        );
    }
    // The child holds the lock, and its parent is the run to resume.
    let meta = std::fs::read(run.join("meta.json")).expect("a record");
    let meta: Value = serde_json::from_slice(&meta).expect("JSON");
    meta["parent"].as_str().expect("a parent").to_owned()
}

#[test]
#[ignore = "make test-full"]
fn cluster_commands_render_groups_and_hostvars() {
    let lab = TestLab::hosts(1);
    lab.write(
        "group_vars/all.yml",
        "odd: '{{ 2000 + 222 }}'\nansible_port: \"{{ hostvars[groups['all'][0]].odd }}\"",
    );
    lab.kopsrun(&["doctor"]).says(2, &["2222"]);
    lab.write(
        "group_vars/all.yml",
        "ansible_ssh_common_args: '-J {{ bastion }}'",
    );
    lab.kopsrun(&["doctor"])
        .says(2, &["ansible_ssh_common_args can't be rendered"]);
}
