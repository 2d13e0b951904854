//! What reaches the playbooks of an operation: the operator's settings, secrets and plugins.

use crate::harness::{LocalTransport, RecordedEvents};
use crate::wrong_inputs::{WrongInput, case};
use indexmap::IndexMap;
use kopsrun::language::inventory::Inventory;
use kopsrun::language::value::Value;
use kopsrun::runner::{self, PlaySource, PlaybookRequest};
use kopsrun::step_engine::playbook_path::StepFiles;
use kopsrun::step_engine::tagged_playbook;
use kopsrun::step_engine::test_cluster::TestCluster;
use std::fs;
use std::sync::Arc;

const REPORT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/vectors/states/kubeadm-healthy.json"
);

/// Adds the vault password `key`, and a file with the vaulted variable `name`.
fn add_vaulted(case: WrongInput, file: &str, name: &str, value: &str) -> WrongInput {
    let case = case.add("key", "sesame");
    let words = [
        "vault",
        "encrypt_string",
        "--vault-password-file",
        "key",
        "--name",
        name,
        value,
    ];
    let sealed = case.kopsrun(&words);
    let lines = sealed.says(0, &["!vault"]).text.lines();
    let lines: Vec<&str> = lines
        .filter(|line| line.starts_with(name) || line.starts_with(' '))
        .collect();
    let text = lines.join("\n") + "\n";
    case.add(file, &text)
}

#[test]
fn a_hook_finds_the_configured_roles_collections_and_modules() {
    let hook = "- import_role: {name: notify}\n- import_role: {name: acme.lb.detach}\n- page:\n";
    let case = case(&[
        ("hooks/before.yml", hook),
        ("shared/roles/notify/tasks/main.yml", "- debug:\n"),
        (
            "shared/ansible_collections/acme/lb/roles/detach/tasks/main.yml",
            "- debug:\n",
        ),
        ("shared/modules/page", "#!/bin/sh\n# WANT_JSON\necho {}\n"),
    ]);
    let plan = |case: &WrongInput| {
        let command = "remove-node node4 --before-node hooks/before.yml --force --delete-emptydir-data \
                       --skip-check=downtime --plan --from-report";
        case.kopsrun(&command.split(' ').chain([REPORT]).collect::<Vec<_>>())
    };

    let refused = plan(&case);
    assert!(
        refused.code != 0 && refused.text.contains("notify"),
        "{}",
        refused.text
    );
    let settings = "[defaults]\nroles_path = shared/roles\ncollections_path = shared\nlibrary = shared/modules\n";
    plan(&case.add("ansible.cfg", settings)).says(0, &["--before-node"]);
}

#[test]
fn an_operation_reads_vaulted_variables_with_the_password() {
    let case = case(&[("inventory.yml", "kube_node: {hosts: {worker: }}\n")]);
    let case = add_vaulted(case, "group_vars/all.yml", "kopsrun_stores", "./sets");

    case.kopsrun(&["node", "cordon", "worker"])
        .says(4, &["kopsrun_stores can't be rendered"]);
    // This refusal comes after the variables were read.
    case.kopsrun(&["node", "cordon", "worker", "--vault-password-file", "key"])
        .says(5, &["'kube_control_plane' is missing"]);
}

/// Returns the refusal of a playbook with this one task, where no vault password is known.
fn check_without_password(case: &WrongInput, task: &str) -> Option<String> {
    let playbook = case.path().join("site.yml");
    fs::write(&playbook, format!("- hosts: a\n  tasks: [{task}]\n")).expect("written");
    let inventory = Inventory::load(&[case.path().join("inventory.yml")]).expect("an inventory");
    let request = PlaybookRequest::new(PlaySource::Playbooks(vec![playbook]), Arc::new(inventory));
    tagged_playbook::check(request)
        .err()
        .map(|why| why.to_line())
}

#[test]
fn a_vaulted_value_is_refused_by_the_plan_only_if_the_playbook_names_it() {
    let case = case(&[
        (
            "group_vars/all/plain.yml",
            "mirror: '{{ files_repo }}/k8s'\n",
        ),
        (
            "roles/net/calico/tasks/main.yml",
            "- template: {src: a.j2, dest: /a}\n",
        ),
        ("roles/net/calico/templates/a.j2", "{{ mirror }}"),
    ]);
    let case = add_vaulted(case, "group_vars/all/secret.yml", "files_repo", "s3cret");
    let case = add_vaulted(case, "tokens.yml", "token", "s3cret");

    for task in [
        "debug: {msg: '{{ files_repo }}'}",
        "{debug: null, when: hostvars.b.mirror}",
        "include_role: {name: 'net/{{ plugin }}'}",
        "include_vars: tokens.yml",
    ] {
        let refusal = check_without_password(&case, task).expect(task);
        assert!(refusal.contains("can't be decrypted"), "{refusal}");
        assert!(refusal.contains("--vault-password-file"), "{refusal}");
    }
    assert_eq!(
        check_without_password(&case, "debug: {msg: files_repo}"),
        None
    );
}

#[tokio::test]
async fn no_setting_changes_what_a_step_file_means() {
    let added = "
- hosts: all
  gather_facts: false
  tags: always
  vars: {count: 1}
  tasks:
    - {import_role: {name: restart}, when: false}
    - import_role: {name: mine}
    - set_fact: {sum: '{{ count + 1 }}'}
    - assert: {that: [sum is string, cached is undefined, from_mine]}
";
    let edited = include_str!("../../playbooks/restart.yml").to_owned() + added;
    let case = case(&[
        ("steps/playbooks/restart.yml", &edited),
        (
            "operator/roles/restart/tasks/main.yml",
            "- no.such.module:\n",
        ),
        (
            "operator/roles/mine/tasks/main.yml",
            "- set_fact: {from_mine: true}\n",
        ),
        (
            "operator/library/set_fact",
            "#!/bin/sh\n# WANT_JSON\nexit 1\n",
        ),
        ("operator/facts/node1", r#"{"cached": true}"#),
    ]);
    let mut cluster = TestCluster::with_inventory("node1 ansible_connection=local\n");
    let site = &mut cluster.cx.site;
    let request = &mut site.request;
    request.roles_path.push(case.path().join("operator/roles"));
    request.library.push(case.path().join("operator/library"));
    request.facts.cache = Some(case.path().join("operator/facts"));
    request.native = true;
    request.config = Arc::new([("ANSIBLE_SEMANTICS".to_owned(), Value::name("2.19"))].into());
    site.connect = Arc::new(LocalTransport::default());
    site.steps = StepFiles::new(Some(case.path().join("steps")));

    let step_file = cluster.cx.step_file("restart.yml");
    assert_eq!(
        step_file
            .run("node1", "no-such-part", IndexMap::new())
            .await,
        Ok(())
    );
}

#[tokio::test]
async fn an_operation_follows_the_release_that_its_playbook_requires() {
    let play =
        "- {hosts: all, gather_facts: false, tasks: [assert: {that: ansible_version.minor == 19}]}";
    let case = case(&[
        ("site.yml", play),
        ("meta/runtime.yml", "requires_ansible: '>=2.19'\n"),
    ]);
    let cluster = TestCluster::new();
    let playbook = case.path().join("site.yml");
    let request = tagged_playbook::request(&cluster.cx.site, playbook, "node1", IndexMap::new());

    let hosts = Arc::new(LocalTransport::default());
    let summary = runner::run(&request, hosts, Arc::new(RecordedEvents::default())).await;
    assert_eq!(summary.expect("it runs").exit_code, 0);
}

#[tokio::test]
async fn a_failure_that_no_log_hides_is_not_left_blank() {
    let play = "- {hosts: all, gather_facts: false, tasks: [{name: Download, fail: {msg: sesame}, no_log: true}]}";
    let case = case(&[("site.yml", play)]);
    let mut cluster = TestCluster::with_inventory("node1 ansible_connection=local\n");
    cluster.cx.site.connect = Arc::new(LocalTransport::default());
    let playbook = case.path().join("site.yml");
    let request = tagged_playbook::request(&cluster.cx.site, playbook, "node1", IndexMap::new());

    let played = tagged_playbook::play_installer(&cluster.cx, &request, "node1", "it").await;

    let why = played.expect_err("it fails").message;
    assert_eq!(why, "node1: 'Download': no_log hides the reason");
}
