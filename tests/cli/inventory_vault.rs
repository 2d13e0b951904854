//! Inventories and vaults where kopsrun is stricter than Ansible, or where the differential tests don't see the output.

use crate::wrong_inputs::{CommandOutput, WrongInput, case, tasks};

fn run(case: &WrongInput, line: &str) -> CommandOutput {
    case.kopsrun(&line.split(' ').collect::<Vec<_>>())
}

fn with_vault(case: WrongInput, file: &str) -> WrongInput {
    let case = case.add("key", "sesame").add(file, "token: s3cret\n");
    run(&case, &format!("vault encrypt {file} --vault-id key")).says(0, &[]);
    case
}

#[test]
fn a_run_on_no_host_is_an_error() {
    let case = tasks("    - ping:\n").add("broken.ini", "[a\n");
    for inventory in ["missing.ini", "broken.ini"] {
        for command in ["exec all -m ping", "exec all --list-hosts", "play site.yml"] {
            run(&case, &format!("{command} -i {inventory}")).says(4, &["missing, broken or empty"]);
        }
        run(&case, &format!("ansible all -m ping -i {inventory}")).says(0, &[]);
    }
    run(&case, "exec ungrouped:&etcd -m ping").says(4, &["No hosts matched"]);
    run(&case, "exec localhost -m ping -i missing.ini").says(0, &["pong"]);
}

#[test]
fn kubesprays_inventory_directory_is_read_as_it_is() {
    let case = case(&[
        ("yaml/hosts.yml", "all: {hosts: {node1: {}}}\n"),
        (
            "yaml/artifacts/admin.conf",
            "apiVersion: v1\nkind: Config\n",
        ),
        ("yaml/credentials/kubeadm_certificate_key.creds", "0a1b\n"),
        ("sample/inventory.ini", "[etcd]\nnode1\n"),
    ]);
    run(&case, "exec all --list-hosts -i yaml").says(0, &["(1)", "node1"]);
    run(&case, "doctor -i sample").says(4, &["inventory.ini was skipped"]);
}

#[test]
fn a_play_on_localhost_may_run_no_task() {
    let play = "- {hosts: localhost, gather_facts: false, tasks: [{meta: end_play}]}";
    run(&case(&[("end.yml", play)]), "play end.yml -i missing.ini").says(0, &[]);
}

#[test]
fn no_host_drops_out_of_hostvars_in_silence() {
    for all in ["values()", "items()"] {
        let task = format!("    - debug: {{msg: '{{{{ hostvars.{all} | length }}}}'}}\n");
        let case = with_vault(tasks(&task), "host_vars/b.yml");
        run(&case, "play site.yml -l a").says(2, &["host_vars/b.yml"]);
    }
}

#[test]
fn a_fetched_file_is_not_read_as_host_vars() {
    let fetch = "    - fetch: {src: from_host, dest: host_vars/b.yml, flat: true}
    - debug: {msg: '{{ hostvars.b.v }}'}\n";
    let case = tasks(fetch).add("from_host", "v: \"{{ lookup('pipe', 'touch ran') }}\"");
    let case = case.add("host_vars/a.yml", "");
    run(&case, "play site.yml -l a").says(2, &["it came from a host"]);
    assert!(!case.path().join("ran").exists());
}

#[test]
fn an_empty_template_marker_is_an_error() {
    let text = r##""#jinja2:variable_start_string:''\nabc""##;
    let case = tasks(&format!("    - debug: {{msg: {text}}}\n"));
    let played = run(&case, "play site.yml");
    assert!(played.text.contains("can't be empty"), "{}", played.text);
}

#[test]
fn old_group_names_cause_one_warning() {
    let case = case(&[(
        "old.ini",
        "[kube-master]\na\n[kube-node]\nb\n[k8s-cluster]\nc\n",
    )]);
    let listed = run(&case, "inventory -i old.ini --hosts-of kube-node");
    listed.says(0, &["Invalid characters were found in group names"]);
    assert_eq!(listed.text.lines().count(), 3, "{}", listed.text);
}

#[test]
fn an_operation_needs_all_variables_before_it_starts() {
    let case = with_vault(case(&[]), "host_vars/b.yml");
    run(&case, "exec a -m ping").says(0, &["pong"]);
    run(&case, "node drain a --plan").says(4, &["no vault secrets", "host_vars/b.yml"]);
}

#[test]
fn a_format_is_not_taken_for_a_file() {
    let case = with_vault(case(&[]), "secrets.yml");
    let read = |name| std::fs::read_to_string(case.path().join(name)).expect("a file");
    for option in ["--output yaml", "--output=json", "--output text", "-o yaml"] {
        let line = format!("vault decrypt secrets.yml --vault-id key {option}");
        run(&case, &line).says(5, &["--output-file"]);
    }
    run(&case, "vault encrypt key --vault-id key --output yaml").says(5, &["--output-file"]);
    run(
        &case,
        "ansible-vault decrypt secrets.yml --vault-id key --output yaml",
    )
    .says(0, &[]);
    assert_eq!(read("yaml"), "token: s3cret\n");
    assert!(read("secrets.yml").starts_with("$ANSIBLE_VAULT"));
}

#[test]
fn include_vars_does_not_show_what_it_decrypts() {
    let case = with_vault(tasks("    - include_vars: secrets.yml\n"), "secrets.yml");
    let played = run(&case, "play site.yml --vault-id key -v");
    played.says(0, &["censored"]);
    assert!(!played.text.contains("s3cret"), "{}", played.text);
}
