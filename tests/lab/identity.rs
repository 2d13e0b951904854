//! Backups belong to the cluster that lives, whatever its inventory is called. Needs root and the lab; required, never skipped.

use crate::machines::TestLab;
use serde_json::Value;

fn proven_set(lab: &TestLab, inventory: &str) -> Value {
    let ran = lab.bare(&["status", "--output", "json", "-i", inventory]);
    let status: Value = serde_json::from_str(&ran.stdout).expect("JSON");
    status["backup"]["verified"].clone()
}

#[test]
fn backups_follow_the_cluster_and_not_its_inventory() {
    let lab = TestLab::with_etcd("identity", "35");
    let set = crate::disasters::proven_set(&lab);
    std::fs::copy(lab.inventory(), lab.home().join("other.yml")).expect("copied");
    assert_eq!(proven_set(&lab, "other.yml"), set);

    // The same addresses and the same cluster id, another CA.
    lab.run(&["down"]);
    lab.run(&["clone", "etcd-34", "node1", "node2", "node3"]);
    lab.write_inventory();
    lab.succeed(&["etcd", "status"]);
    assert_eq!(proven_set(&lab, "inventory.yml"), Value::Null);
}

#[test]
fn cluster_commands_render_groups_and_hostvars() {
    let lab = TestLab::hosts(1);
    lab.write(
        "group_vars/all.yml",
        "odd: '{{ 2000 + 222 }}'\nansible_port: \"{{ hostvars[groups['all'][0]].odd }}\"",
    );
    lab.kopsrun(&["doctor"]).says(2, &["2222"]);
}
