//! The checkout that `KOPSRUN_KUBESPRAY` names, on a controller without Ansible.
#![allow(
    clippy::disallowed_methods,
    reason = "settings of tests come from the environment"
)]

use kopsrun::language::inventory::Inventory;
use kopsrun::language::source_location::Diagnostic;
use kopsrun::language::template::Templar;
use kopsrun::language::yaml::{self, YamlNode};
use kopsrun::runner::{self, PlayError, PlaySource, PlaybookRequest};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::{env, fs};

const PLAYBOOKS: [&str; 4] = ["cluster", "scale", "upgrade_cluster", "facts"];
const CONDITIONS: [&str; 5] = ["when", "changed_when", "failed_when", "until", "that"];

fn checkout() -> PathBuf {
    env::var("KOPSRUN_KUBESPRAY")
        .expect("KOPSRUN_KUBESPRAY names a checkout")
        .into()
}

/// Checks a playbook as a plan does, for one host that has these variables.
fn check_playbook(name: &str, variables: &str) -> Result<(), PlayError> {
    let dir = tempfile::tempdir().expect("a directory");
    let hosts = dir.path().join("hosts.yml");
    fs::write(&hosts, format!("all: {{hosts: {{node1: {variables}}}}}")).expect("written");
    let inventory = Arc::new(Inventory::load(&[hosts]).expect("an inventory"));

    let playbook = checkout().join(format!("playbooks/{name}.yml"));
    let mut request = PlaybookRequest::new(PlaySource::Playbooks(vec![playbook]), inventory);
    request.roles_path.push(checkout().join("roles"));
    request.library.push(checkout().join("library"));
    runner::check(&request)
}

#[test]
#[ignore = "by hand: no package registry has kubespray"]
fn its_playbooks_load() {
    for name in PLAYBOOKS {
        if let Err(error) = check_playbook(name, "{of_another_playbook: !vault sealed}") {
            panic!("{name}: {:#?}", error.faults());
        }
    }
}

#[test]
#[ignore = "by hand: no package registry has kubespray"]
fn a_vaulted_variable_that_it_uses_needs_a_secret() {
    let variables = "{files_repo: !vault sealed, kubelet_download_url: '{{ files_repo }}/kubelet'}";
    let refusal = check_playbook("upgrade_cluster", variables).expect_err("a refusal");
    assert!(
        refusal
            .to_string()
            .contains("files_repo can't be decrypted"),
        "{refusal}"
    );
}

#[test]
#[ignore = "by hand: no package registry has kubespray"]
fn its_check_of_the_ansible_version_passes() {
    let home = tempfile::tempdir().expect("a directory");
    let output = Command::new(env!("CARGO_BIN_EXE_kopsrun"))
        .args(["play", "-i", "node1,", "-c", "local"])
        .arg(checkout().join("playbooks/ansible_version.yml"))
        .current_dir(&home)
        .env_clear()
        .envs([("PATH", home.path()), ("HOME", home.path())])
        .stdin(Stdio::null())
        .output()
        .expect("kopsrun was built");

    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains("All assertions passed"),
        "{output:?}"
    );
}

#[test]
#[ignore = "by hand: no package registry has kubespray"]
fn all_its_templates_and_expressions_parse() {
    let mut faults = Vec::new();
    let mut count = 0;
    for folder in ["playbooks", "roles"] {
        let pattern = format!("{}/{folder}/**/*", checkout().display());
        for path in glob::glob(&pattern).expect("a pattern").flatten() {
            let is_in = |name: &str| path.iter().any(|part| part == name);
            if !path.is_file() || is_in("molecule") || is_in("files") {
                continue;
            }

            let read = || fs::read_to_string(&path).expect("a text");
            if is_in("templates") {
                faults.extend(Templar::check_file(&path, &read()));
            } else if path
                .extension()
                .is_some_and(|end| end == "yml" || end == "yaml")
            {
                let document =
                    yaml::parse_one(&read(), &Arc::from(path.as_path()), &mut Vec::new());
                check_node(&document.expect("YAML"), false, &mut faults);
            }
            count += 1;
        }
    }
    assert!(count > 500, "only {count} files were found");
    assert!(faults.is_empty(), "{faults:#?}");
}

fn check_node(node: &YamlNode, is_condition: bool, faults: &mut Vec<Diagnostic>) {
    if let Some(text) = node.as_str()
        && node.tag.as_deref() != Some(YamlNode::UNSAFE)
    {
        let found = if is_condition {
            Templar::check_expression(text)
        } else {
            Templar::check(text)
        };
        faults.extend(found.into_iter().map(|fault| fault.at(&node.place)));
    }
    for item in node.as_seq().into_iter().flatten() {
        check_node(item, is_condition, faults);
    }
    for (key, value) in node.as_map().into_iter().flatten() {
        let is_condition = key.as_str().is_some_and(|key| CONDITIONS.contains(&key));
        check_node(value, is_condition, faults);
    }
}
