//! Inventories and options as people have them. Nothing is connected to: hosts are this machine.

use crate::wrong_inputs::{WrongInput, case};

/// In the form of kubespray's sample: no group `k8s_cluster`, and the settings in its `group_vars`.
const HOSTS: &str = "\
[kube_control_plane]
node1 ansible_connection=local

[etcd:children]
kube_control_plane

[kube_node]
node2 ansible_connection=local
";

fn sample(settings: &str) -> WrongInput {
    case(&[
        ("mycluster/inventory.ini", HOSTS),
        ("mycluster/group_vars/k8s_cluster/k8s-cluster.yml", settings),
    ])
}

fn with_sample<'a>(words: &[&'a str]) -> Vec<&'a str> {
    [words, &["-i", "mycluster/inventory.ini"]].concat()
}

#[test]
fn operations_read_the_variables_of_the_group_that_kubespray_derives() {
    sample("kube_version: latest\n")
        .kopsrun(&with_sample(&["apply", "--plan"]))
        .says(5, &["`kube_version` in the inventory is \"latest\""]);
}

#[test]
fn group_variables_of_no_group_are_named() {
    let ran = sample("kube_version: latest\n")
        .add("mycluster/group_vars/k8s_clustr.yml", "a: 1\n")
        .kopsrun(&with_sample(&["apply", "--plan"]));
    assert!(ran.text.contains("k8s_clustr.yml"), "{}", ran.text);
    assert!(!ran.text.contains("group_vars/k8s_cluster"), "{}", ran.text);
}

#[test]
fn an_address_that_cannot_be_rendered_is_not_taken_for_unset() {
    sample("ip: '{{ private_address }}'\n")
        .kopsrun(&with_sample(&["remove-node", "node1", "--yes"]))
        .says(4, &["node1: the variable ip can't be rendered"]);
}

const ADD_JOB: [&str; 6] = [
    "backup",
    "schedule",
    "add",
    "nightly",
    "--every=6h",
    "--print=systemd",
];

#[test]
fn a_scheduled_job_keeps_the_options_for_the_login() {
    let case = sample("").add("vault-password", "secret\n");
    let login = [
        "--become",
        "--ssh-common-args=-J bastion",
        "--vault-password-file=vault-password",
    ];
    case.kopsrun(&with_sample(&[&ADD_JOB[..], &login].concat()))
        .says(0, &[]);
    case.kopsrun(&["backup", "schedule", "list", "--output=json"])
        .says(
            0,
            &[
                "\"--become\"",
                "--ssh-common-args=-J bastion",
                "--vault-password-file=vault-password",
            ],
        );

    case.kopsrun(&with_sample(
        &[&ADD_JOB[..], &["--ask-become-pass"]].concat(),
    ))
    .says(4, &["--become-password-file"]);
}

#[test]
fn a_cronjob_has_a_command_that_exists_and_the_files_that_it_reads() {
    let case = sample("");
    let add = [&ADD_JOB[..5], &["--print=kubernetes", "--image=kopsrun:1"]].concat();
    let printed = case.kopsrun(&with_sample(&add));
    let directory = case.path().canonicalize().expect("a path");
    let directory = directory.display();
    printed.says(
        0,
        &[
            &format!("workingDir: \"{directory}\""),
            &format!("mountPath: \"{directory}/mycluster/inventory.ini\""),
            &format!("mountPath: \"{directory}/mycluster/group_vars/k8s_cluster/k8s-cluster.yml\""),
        ],
    );

    let command = printed
        .text
        .lines()
        .find_map(|line| line.trim().strip_prefix("command: [kopsrun, "));
    let mut words: Vec<&str> = command
        .expect("a command")
        .trim_end_matches(']')
        .split(", ")
        .collect();
    words.push("--help");
    case.kopsrun(&words).says(0, &["Run a job now"]);
}

#[test]
fn a_job_on_a_control_plane_node_may_use_sudo() {
    let local = sample("").kopsrun(&with_sample(&ADD_JOB));
    assert!(
        !local
            .says(0, &["ExecStart"])
            .text
            .contains("NoNewPrivileges")
    );

    sample("ansible_host: 192.0.2.1\n")
        .add("mycluster/inventory.ini", &HOSTS.replace("=local", "=ssh"))
        .kopsrun(&with_sample(&ADD_JOB))
        .says(0, &["NoNewPrivileges=true"]);
}

#[test]
fn jobs_are_selected_by_inventory_and_a_broken_one_hides_no_other() {
    let case = sample("").add(".local/state/kopsrun/schedules/broken.json", "{");
    case.kopsrun(&["backup", "schedule", "remove", "broken"])
        .says(0, &[]);
    case.kopsrun(&with_sample(&ADD_JOB)).says(0, &[]);
    let case = case.add(".local/state/kopsrun/schedules/broken.json", "{");
    case.kopsrun(&["backup", "schedule", "list"])
        .says(4, &["nightly", "schedule remove broken"]);

    let remove = ["backup", "schedule", "remove", "nightly"];
    case.kopsrun(&[&remove[..], &["-i", "inventory.yml"]].concat())
        .says(4, &["another inventory"]);
    case.kopsrun(&with_sample(&remove))
        .says(0, &["was removed"]);
}

#[test]
fn a_job_without_an_inventory_belongs_only_to_that_of_its_settings() {
    let case = sample("").add("staging/hosts.ini", HOSTS).add(
        "ansible.cfg",
        "[defaults]\ninventory = mycluster/inventory.ini\n",
    );
    case.kopsrun(&ADD_JOB).says(0, &[]);
    let remove = ["backup", "schedule", "remove", "nightly"];

    case.kopsrun(&["backup", "schedule", "list", "-i", "staging/hosts.ini"])
        .says(0, &["no jobs"]);
    case.kopsrun(&[&remove[..], &["-i", "staging/hosts.ini"]].concat())
        .says(4, &["another inventory"]);
    case.kopsrun(&with_sample(&remove))
        .says(0, &["was removed"]);
}

#[test]
fn a_job_that_finds_no_inventory_is_listed_but_not_removed_for_one() {
    let case = sample("").add(
        "inventory.yml",
        "all: {hosts: {a: {ansible_connection: local}}}",
    );
    case.kopsrun(&ADD_JOB).says(0, &[]);
    std::fs::remove_file(case.path().join("inventory.yml")).expect("removed");
    let remove = ["backup", "schedule", "remove", "nightly"];

    case.kopsrun(&with_sample(&["backup", "schedule", "list"]))
        .says(0, &["nightly"]);
    case.kopsrun(&with_sample(&remove))
        .says(4, &["leave out -i"]);
    case.kopsrun(&remove).says(0, &["was removed"]);
}

#[test]
fn settings_that_turn_the_check_of_host_keys_off_get_a_warning() {
    let case = sample("").add("mycluster/inventory.ini", &HOSTS.replace("=local", "=ssh"));
    let checked = case.kopsrun(&with_sample(&ADD_JOB));
    assert!(!checked.text.contains("host keys"), "{}", checked.text);

    case.add("ansible.cfg", "[defaults]\nhost_key_checking = False\n")
        .kopsrun(&with_sample(&ADD_JOB))
        .says(0, &["SSH host keys are not checked", "ansible.cfg"]);
}
