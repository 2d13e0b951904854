//! A host that lies wherever it is asked: nothing that it says runs on the controller, or names a file or another host. Needs root and the lab.
//! Proves docs/security.md: "A host cannot supply playbook code".

use crate::machines::TestLab;

/// Each uses the host's words where an operator might; all of them are tried, whatever became of the one before.
const TASKS: &str = r#"
  - group_by: {key: "os_{{ said }}"}
  - add_host: {name: "{{ said }}"}
  - add_host: "{{ {'name': 'other', said: 1} }}"
  - set_fact: {kept: "{{ said }}"}
  - debug: {msg: "{{ kept }} {{ hostvars[inventory_hostname].kept }} {{ groups }} {{ group_names }}"}
  - set_fact: "{{ {said: 1} }}"
  - debug: {var: "{{ said }}"}
  - debug: {msg: "{{ [said] | map('comment') | list }} {{ said | truncate(99) }} {{ hostvars | dict2items }}"}
  - debug: {msg: "{{ '%s' | format(said) }} {{ said | replace('x', 'y') }} {{ vars.items() | list | length }}"}
  - debug: {msg: never}
    when: "{{ said }}"
  - include_vars: "{{ said }}"
  - include_vars: "{{ path }}"
  - fetch: {src: /root/evil.yml, dest: kept/, flat: true}
  - command: echo kept/evil.yml
    register: named
  - include_vars: "{{ named.stdout }}"
  - debug: {msg: "{{ x }}"}
  - debug: {msg: "{{ lookup('template', named.stdout) }}"}
  - template: {src: "{{ path }}", dest: /tmp/x}
  - include_role: {name: "{{ path }}"}
  - debug: {msg: "the end"}
"#;

#[test]
fn what_a_host_says_runs_nothing_here() {
    let lab = TestLab::hosts(1);
    let (host, proof) = (lab.host(0).to_owned(), lab.home().join("proof"));
    let expression = format!("{{{{lookup('pipe','>{}')}}}}", proof.display());
    let release = format!("NAME=\"{expression}\"\nID=\"{expression}\"\nVERSION_ID=1\n");
    lab.write("release", &release);
    // What it once sent here, as `fetch` would have put it outside of the playbook.
    let outside = lab.write("../hostile.yml", &format!("x: \"{expression}\"\n"));
    lab.sh(&host, &format!("cat >/etc/os-release <<'E'\n{release}E"));
    lab.sh(
        &host,
        &format!("cat >/root/evil.yml <<'E'\nx: \"{expression}\"\nE"),
    );
    let tasks = TASKS.replace("\n  - ", "\n  - ignore_errors: true\n    ");
    lab.write(
        "site.yml",
        &format!(
            "- hosts: all\n  vars:\n    said: \"{{{{ ansible_facts.distribution }}}}\"\n    path: \"{{{{ seen.stdout }}}}\"\n  \
             pre_tasks:\n  - command: echo {}\n    register: seen\n  tasks:{tasks}",
            outside.display()
        ),
    );
    let ran = lab.kopsrun(&["play", "site.yml"]);
    ran.says(
        0,
        &[
            "the end",
            "lookup('pipe'",
            "isn't a valid group name",
            "outside the playbook's directory",
            "isn't rendered: it came from a host",
        ],
    );
    assert!(!proof.exists(), "{ran}");
    // A file that isn't taken ends the play.
    let include = "- hosts: all\n  tasks:\n  - command: echo PATH\n    register: seen\n  - include_tasks: '{{ seen.stdout }}'\n";
    lab.write(
        "site.yml",
        &include.replace("PATH", &outside.display().to_string()),
    );
    lab.kopsrun(&["play", "site.yml"])
        .says(2, &["outside the playbook's directory"]);
    std::fs::remove_file(outside).expect("it is still there");
    // Who only looks is as safe.
    for words in [
        &["facts", &host][..],
        &["exec", &host, "-m", "setup"],
        &["doctor"],
    ] {
        lab.kopsrun(words);
        assert!(!proof.exists(), "{words:?}");
    }
}
