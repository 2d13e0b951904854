//! Ordinary slips that must not cost the user anything.

use crate::wrong_inputs::{case, tasks};
use std::fs;

#[test]
fn step_files_played_by_hand_refuse_and_name_their_command() {
    let root = env!("CARGO_MANIFEST_DIR");
    // Nobody can reach it, should a step file run after all.
    let inventory = "all: {hosts: {a: {ansible_host: 127.0.0.1, ansible_port: 1}}}";
    let case = case(&[("inventory.yml", inventory)]);
    let case = case.add(
        "ansible.cfg",
        &format!("[defaults]\nroles_path = {root}/roles\n"),
    );
    for file in fs::read_dir(format!("{root}/playbooks")).expect("playbooks") {
        let file = file.expect("a file").path();
        for more in [
            &[][..],
            &[
                "--tags",
                "reset,stop-old,stop,swap",
                "--skip-tags",
                "always",
            ],
        ] {
            let played = case.kopsrun(&[&["play", file.to_str().expect("a path")], more].concat());
            played.says(4, &["nothing was changed; run: kopsrun "]);
            assert!(!played.text.contains("TASK ["), "{}", played.text);
        }
    }
}

#[test]
fn a_file_that_an_option_replaces_is_kept() {
    let case = tasks("    - ping:\n").add("password", "word");
    case.play().says(0, &[]);
    for line in [
        "lint site.yml -x name[missing] --sarif notes",
        "play site.yml --profile=notes",
        "runs report last --output-file notes",
        "inventory --list --output-file notes",
        "vault encrypt_string --vault-password-file password --output-file notes text",
        "vault encrypt --vault-password-file password --output-file notes site.yml",
    ] {
        fs::write(case.path().join("notes"), "mine").expect("written");
        case.kopsrun(&Vec::from_iter(line.split(' ')))
            .says(0, &["notes.bak"]);
        let copy = case.path().join("notes.bak");
        assert_eq!(fs::read_to_string(&copy).expect("a copy"), "mine", "{line}");
        fs::remove_file(copy).expect("removed");
    }
    for _ in 0..2 {
        case.kopsrun(&["lint", "site.yml", "--sarif", "lint.sarif"]);
    }
    assert!(!case.path().join("lint.sarif.bak").exists());
}

#[test]
fn an_empty_path_is_not_the_current_directory() {
    for task in [
        "copy: {src: '', dest: '{{ to }}/'}",
        "copy: {src: '{{ \"\" }}/', dest: '{{ to }}/'}",
        "copy: {src: '', dest: '{{ to }}/', remote_src: true}",
        "copy: {content: x, dest: ''}",
        "assemble: {src: '', dest: '{{ to }}/all', remote_src: false}",
        "synchronize: {src: '', dest: '{{ to }}/'}",
        "file: {path: '', mode: '0777', recurse: true, state: directory}",
        "archive: {path: [''], dest: '{{ to }}/all.tgz'}",
        "find: {paths: ''}",
        "include_vars: {dir: ''}",
        "debug: {msg: \"{{ query('community.general.filetree', '') | first }}\"}",
    ] {
        let case = tasks(&format!(
            "    - {task}\n      vars: {{to: '{{{{ playbook_dir }}}}/to'}}\n"
        ));
        let played = case.play();
        played.says(2, &[]);
        assert!(!case.path().join("to").exists(), "{task}: {}", played.text);
    }
    let optional = "    - command: {cmd: 'true', chdir: '', creates: ''}\n    - {stat: {path: ''}, register: it, failed_when: it.stat.exists}\n";
    tasks(optional).play().says(0, &["changed=1"]);
}

#[test]
fn delegated_facts_of_a_task_that_runs_once_belong_to_one_host() {
    for task in [
        "{set_fact: {it: here}, delegate_to: a}",
        "{set_fact: {it: here}, delegate_to: '{{ item }}', loop: [a]}",
        "{include_vars: it.yml, delegate_to: a}",
    ] {
        let task = task.replacen('{', "{run_once: true, delegate_facts: true, ", 1);
        let check = "assert: {that: \"(it is defined) == (inventory_hostname == 'a')\"}";
        let play =
            format!("- hosts: a,b\n  gather_facts: false\n  tasks:\n    - {task}\n    - {check}\n");
        let case = case(&[("site.yml", &play), ("it.yml", "it: here\n")]);
        case.play().says(0, &[]);
    }
}

#[test]
fn a_home_that_names_itself_is_no_endless_loop() {
    let config = "[defaults]\nhome = {{ANSIBLE_HOME}}/more\n";
    let case = tasks("    - ping:\n").add("ansible.cfg", config);
    case.play().says(0, &[]);
}

#[test]
fn the_text_of_a_host_is_no_markup_in_a_report() {
    let case = tasks("    - fail: {msg: \"<img src=x> [a](b)\\n# c\\e[2J\"}\n");
    case.play().says(2, &[]);

    let report = case.kopsrun(&["runs", "report", "last"]);

    report.says(0, &[r"\<img src=x\> \[a\](b) \# c \[2J"]);
}
