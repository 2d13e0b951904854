//! What each kind of command does about a variable that is nearly one of kopsrun's. Hosts are this machine.

use crate::wrong_inputs::{WrongInput, case};

const HOSTS: &str = "kube_control_plane: {hosts: {node1: {ansible_connection: local}}}\n";
const FAULT: [&str; 3] = ["all.yml:2", "`kopsrun_store`", "kopsrun_stores?"];

fn with_variable(line: &str) -> WrongInput {
    let variables = format!("own: 1\n{line}\n");
    case(&[("inventory.yml", HOSTS), ("group_vars/all.yml", &variables)])
}

fn split(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_planned_change_is_refused_and_a_repair_only_warns() {
    let case = with_variable("kopsrun_store: ./sets");
    for command in [
        "upgrade --to 1.34 --plan",
        "patch --plan",
        "backup schedule add nightly --every=6h --print=cron",
    ] {
        let ran = case.kopsrun(&split(command));
        ran.says(5, &FAULT).says(5, &["correct it"]);
    }

    for command in ["recover --plan", "replace-node node1 --plan"] {
        let text = case.kopsrun(&split(command)).text;
        assert!(text.contains("kopsrun_stores?"), "{text}");
        assert!(!text.contains("correct it"), "{text}");
    }
}

#[test]
fn another_name_with_our_prefix_gets_only_a_warning() {
    with_variable("kopsrun_colour: blue")
        .kopsrun(&split(
            "backup schedule add nightly --every=6h --print=cron",
        ))
        .says(0, &["WARNING", "`kopsrun_colour`"]);
}

#[test]
fn stores_of_another_group_are_no_stores() {
    with_variable("")
        .add(
            "group_vars/kube_control_plane.yml",
            "kopsrun_stores: ./sets",
        )
        .kopsrun(&split("patch --plan"))
        .says(
            5,
            &["kube_control_plane.yml:1", "set it for the group `all`"],
        );
}

#[test]
fn a_backup_takes_its_set_before_it_fails() {
    let case = with_variable("kopsrun_store: ./sets");
    let path = format!("--path={}", case.path().join("inventory.yml").display());
    case.kopsrun(&["backup", "create", "--only=certs", "--plain", &path])
        .says(2, &FAULT);
    case.kopsrun(&["backup", "list"]).says(0, &["certs-"]);
}
