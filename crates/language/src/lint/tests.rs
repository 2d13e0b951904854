use super::*;
use crate::playbook::testing;

fn found(files: &[(&str, &str)]) -> Vec<String> {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in files {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().expect("below it")).expect("made");
        std::fs::write(path, text).expect("written");
    }
    let loader = testing::loader(true);
    let found = lint_playbook(&loader, &dir.path().join("site.yml"));
    let findings = found.into_iter().map(|finding| {
        let place = finding.place.expect("a place");
        let file = place.file.strip_prefix(dir.path()).expect("below it");
        format!("{}:{} {}", file.display(), place.line, finding.rule.name)
    });
    findings.collect()
}

#[test]
fn each_rule_finds_what_it_is_for() {
    let site = r#"
- hosts: all
  vars:
    used: 1
    unused: 2
  tasks:
    - command: uptime {{ used }}
    - name: service by hand
      command: systemctl restart etcd
      changed_when: true
    - name: no shell is needed
      shell: echo hello
      changed_when: false
    - name: pipe
      shell: ls | wc -l
      changed_when: false
    - name: the bar of a filter is none
      shell: "cat {{ used | string }} > /dev/null"
      changed_when: false
    - name: whatever
      command: /bin/false
      changed_when: false
      ignore_errors: true
    - name: truth
      debug: {msg: x}
      when: used == true
    - name: user
      debug: {msg: x}
      become_user: etcd
    - name: secrets
      user: {name: "{{ item }}", password: x}
      loop: [a]
    - name: newest
      apt: {name: curl, state: latest}
    - name: file
      copy: {content: x, dest: /x}
      register: copied
    - name: follow
      debug: {msg: x}
      when: copied.changed
"#;
    assert_eq!(
        found(&[("site.yml", site)]),
        [
            "site.yml:5 unused-variable",
            "site.yml:7 name[missing]",
            "site.yml:7 no-changed-when",
            "site.yml:8 command-instead-of-module",
            "site.yml:11 command-instead-of-shell",
            "site.yml:14 risky-shell-pipe",
            "site.yml:20 ignore-errors",
            "site.yml:24 literal-compare",
            "site.yml:27 partial-become",
            "site.yml:30 no-log-password",
            "site.yml:33 package-latest",
            "site.yml:35 risky-file-permissions",
            "site.yml:38 no-handler",
        ]
    );
}

#[test]
fn what_is_included_by_name_is_looked_at_once_and_comments_silence() {
    let site = "- hosts: all\n  tasks:\n    - include_tasks: more.yml\n    - include_tasks: more.yml\n    \
                - include_role: {name: web}\n      name: role\n";
    let more = "- name: one\n  command: uptime\n- name: two\n  command: uptime # noqa: no-changed-when\n\
                - name: three # noqa\n  command: sed x\n";
    let files = [
        ("site.yml", site),
        ("more.yml", more),
        ("roles/web/tasks/main.yml", "- name: x\n  command: id\n"),
        ("roles/web/defaults/main.yml", "port: 80\nhidden: 1\n"),
        ("roles/web/templates/x.j2", "listen {{ port }}\n"),
    ];
    assert_eq!(
        found(&files),
        [
            "more.yml:1 no-changed-when",
            "roles/web/defaults/main.yml:2 unused-variable",
            "roles/web/tasks/main.yml:1 no-changed-when",
        ]
    );
}

#[test]
fn what_cannot_be_read_is_an_error_in_its_place() {
    let site = "- hosts: all\n  tasks:\n    - name: x\n      kopy: {}\n";
    assert_eq!(found(&[("site.yml", site)]), ["site.yml:4 syntax-check"]);
}
