//! Which groups of `group_by` keep the hosts outside of `--limit`.

use crate::wrong_inputs::case;

/// Runs the tasks on `a` and then on `b`. Returns whether the group `made` then still has `a`.
fn remembers_group(tasks: &str) -> bool {
    let site = format!(
        "- hosts: all\n  gather_facts: false\n  tasks: [{{debug: null, register: probe}}, {tasks}]\n\
         - hosts: all\n  gather_facts: false\n  tasks: [debug: {{msg: 'made: {{{{ groups.made | sort | join }}}}.'}}]\n"
    );
    let case = case(&[
        ("site.yml", &site),
        ("join.yml", "- group_by: key=made\n"),
        ("ansible.cfg", "[defaults]\nfact_caching = jsonfile\n"),
    ]);
    case.kopsrun(&["play", "site.yml", "-l", "a"])
        .says(0, &["made: a."]);
    let second = case.kopsrun(&["play", "site.yml", "-l", "b"]);
    second.says(0, &["b."]).text.contains("made: ab.")
}

#[test]
fn a_group_that_follows_from_the_inventory_or_from_facts_stays_whole() {
    for tasks in [
        "group_by: key=made",
        "{group_by: 'key={{ item }}', loop: [made], when: group_names | length > 0}",
        "setup: {gather_subset: '!all'}, {group_by: key=made, when: ansible_system == 'Linux'}",
        "set_fact: {own: '{{ inventory_hostname }}'}, {group_by: key=made, when: own != 'c'}",
        "{include_tasks: join.yml, when: inventory_hostname != 'c'}",
    ] {
        assert!(remembers_group(tasks), "{tasks}");
    }
}

#[test]
fn a_group_that_follows_from_a_result_is_not_remembered() {
    for tasks in [
        "{group_by: key=made, when: probe is success}",
        "group_by: {key: \"{{ 'made' if probe is success else 'other' }}\"}",
        "{group_by: key=made, when: true or found, vars: {found: probe.failed}}",
        "{set_fact: {due: true}, when: probe is success}, {group_by: key=made, when: due}",
        "{group_by: key=due, when: probe is success}, {group_by: key=made, when: \"'due' in group_names\"}",
        "{include_tasks: join.yml, when: probe is success}",
        "{block: [fail: null], rescue: [group_by: key=made]}",
    ] {
        assert!(!remembers_group(tasks), "{tasks}");
    }
}
