//! Settings whose effect isn't in the results of tasks, `requirements.yml`, and the choice of `ansible_semantics`.

use crate::wrong_inputs::{case, tasks};
use std::os::unix::fs::PermissionsExt;

const SUM: &str =
    "- hosts: a\n  gather_facts: false\n  tasks:\n    - debug: {msg: '{{ 1 + 1 }}'}\n";

#[test]
fn log_path_gets_what_runs_show_and_no_secret() {
    let case = tasks("    - debug: msg=shown\n    - debug: msg=hidden\n      no_log: true\n")
        .add("ansible.cfg", "[defaults]\nlog_path = run.log\n");
    let log = case.path().join("run.log");
    case.kopsrun(&["lint", "site.yml"]);
    assert!(!log.exists(), "lint writes nothing");
    case.play().says(0, &["shown"]);
    case.kopsrun(&["play", "absent.yml"])
        .says(1, &["absent.yml"]);
    let text = std::fs::read_to_string(&log).expect("the log");
    for part in [
        "n=ansible INFO| TASK [debug]",
        "\n    \"msg\": \"shown\"\n",
        "INFO| PLAY RECAP",
        "ERROR| ERROR! the playbook",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("hidden\""), "{text}");
    let mode = log.metadata().expect("the log").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn ignored_settings_are_named_when_they_would_change_something() {
    let settings = "[defaults]\nplaybook_vars_root = all\nmodule_name = command\nforce_valid_group_names = ignore\nnocows = 1\n";
    let run = tasks("    - debug:\n").add("ansible.cfg", settings).play();
    assert_eq!(run.text.matches("[WARNING]").count(), 1, "{}", run.text);
    run.says(0, &["[defaults] playbook_vars_root"]);
}

#[test]
fn requirements_that_are_not_installed_are_named_with_the_command() {
    let listed = "collections: [{name: my.things, version: 1.0.0}, my.there]\nroles: [{src: 'https://example.org/ntp.git'}]\n";
    let hint = "(my.things, ntp). Install it: ansible-galaxy install -r ";
    for task in [
        "my.things.thing:",
        "import_role: {name: ntp}",
        "include_role: {name: my.things.r}",
    ] {
        let case = tasks(&format!("    - {task}\n"))
            .add("requirements.yml", listed)
            .add(
                ".ansible/collections/ansible_collections/my/there/MANIFEST.json",
                "{}",
            );
        let run = case.play();
        assert!(run.text.contains(hint), "{task}: {}", run.text);
    }
    let run = tasks("    - debug:\n")
        .add("requirements.yml", listed)
        .play();
    assert!(!run.text.contains("ansible-galaxy"), "{}", run.text);
}

#[test]
fn collections_are_found_where_ansible_galaxy_and_pip_install_them() {
    for root in [
        ".ansible/collections",
        ".local/lib/python3.12/site-packages",
    ] {
        let role = format!("{root}/ansible_collections/my/things/roles/r/tasks/main.yml");
        tasks("    - import_role: {name: my.things.r}\n")
            .add(&role, "- debug: msg=installed\n")
            .play()
            .says(0, &["installed"]);
    }
}

#[test]
fn requires_ansible_chooses_the_semantics_unless_the_setting_does() {
    let collection = |requirement: &str| {
        let runtime = format!("requires_ansible: '{requirement}'\n");
        case(&[("site.yml", SUM), ("meta/runtime.yml", &runtime)])
    };
    collection(">=2.17").play().says(0, &["\"msg\": \"2\""]);
    collection(">=2.19")
        .play()
        .says(0, &["\"msg\": 2", "meta/runtime.yml"]);
    collection(">=2.19")
        .add("ansible.cfg", "[defaults]\nansible_semantics = 2.18\n")
        .play()
        .says(0, &["\"msg\": \"2\""]);
    let installed = ".ansible/collections/ansible_collections/my/new";
    let case = tasks("    - import_role: {name: my.new.r}\n")
        .add(
            &format!("{installed}/meta/runtime.yml"),
            "requires_ansible: '>=2.19'\n",
        )
        .add(&format!("{installed}/roles/r/tasks/main.yml"), "- debug:\n")
        .add(&format!("{installed}/playbooks/sum.yml"), SUM);
    case.play().says(
        0,
        &["Collection my.new does not support Ansible version 2.18"],
    );
    case.kopsrun(&["play", "my.new.sum"])
        .says(0, &["\"msg\": 2"]);
}

#[test]
fn a_checkout_of_kubespray_is_told_the_release_that_it_accepts() {
    for (limit, told) in [
        ("2.17.0", "2.16.14"),
        ("2.18.0", "2.17.14"),
        ("2.19.0", "2.18.19"),
    ] {
        let check = format!(
            "- hosts: a\n  gather_facts: false\n  vars:\n    maximal_ansible_version: {limit}\n  tasks:\n    - debug: var=ansible_version.string\n"
        );
        case(&[
            (
                "site.yml",
                "- import_playbook: playbooks/ansible_version.yml\n",
            ),
            ("playbooks/ansible_version.yml", &check),
        ])
        .play()
        .says(0, &[told]);
    }
}
