//! How plays are listed, steered and ended, where the differential cases can't say it.

use std::process::Command;

/// The exit code and standard output of `kopsrun play` on the hosts `a` and `b`, on a controller without ansible-core.
fn run_play(playbook: &str, options: &[&str]) -> (Option<i32>, String) {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("site.yml"), playbook).expect("written");
    let output = Command::new(env!("CARGO_BIN_EXE_kopsrun"))
        .args(["play", "-i", "a,b", "site.yml"])
        .args(options)
        .current_dir(dir.path())
        .env_clear()
        .env("HOME", dir.path())
        .env("PATH", dir.path())
        .output()
        .expect("it starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.code(), text)
}

#[test]
fn listings_need_no_modules() {
    let list = |module: &str| {
        let playbook = format!("- hosts: all\n  tasks:\n    - {module}: {{name: x}}\n");
        run_play(&playbook, &["--list-tasks"])
    };
    for module in ["ufw", "docker_container", "community.general.ufw", "expect"] {
        let (code, text) = list(module);
        assert!(code == Some(0) && text.contains(module), "{module}: {text}");
    }
    assert_eq!(list("comand").0, Some(4));
}

// The lines are those of ansible-core 2.18.19.
#[test]
fn meta_tasks_say_what_they_do_with_vv() {
    let playbook = "
- hosts: all
  gather_facts: false
  tasks:
    - {meta: end_host, when: inventory_hostname == 'a'}
    - meta: flush_handlers
    - meta: end_play
";
    let (_, text) = run_play(playbook, &["-vv"]);
    let lines = text.lines().filter_map(|line| line.strip_prefix("META: "));
    assert_eq!(
        lines.collect::<Vec<_>>(),
        [
            "ending play for a",
            "end_host conditional evaluated to False, continuing execution for b",
            "triggered running handlers for b",
            "ending play"
        ]
    );
    assert!(!run_play(playbook, &["-v"]).1.contains("META"));
}

/// Ansible ends the play here too, but leaves `always` out on some hosts or on all.
#[test]
fn open_sections_run_before_too_many_failures_end_the_play() {
    for failure in [
        "include_tasks: absent.yml",
        "fail: {}, any_errors_fatal: true",
    ] {
        let playbook = format!(
            "
- hosts: all
  gather_facts: false
  max_fail_percentage: 0
  tasks:
    - block:
        - {{{failure}, when: inventory_hostname == 'a'}}
        - debug: msg=never
      rescue:
        - debug: msg=rollback
      always:
        - block: [fail: {{}}]
          rescue: [meta: noop]
        - debug: msg=uncordon
    - debug: msg=never
- hosts: localhost
  gather_facts: false
  tasks:
    - debug: msg=never
"
        );
        let (code, text) = run_play(&playbook, &[]);
        let counts = ["rollback", "uncordon", "never"].map(|word| text.matches(word).count());
        assert_eq!((code, counts), (Some(2), [2, 2, 0]), "{text}");
    }
}

// The exit code is that of ansible-core 2.18.19.
#[test]
fn open_sections_do_not_turn_too_many_failures_into_success() {
    for section in [
        "rescue: [meta: end_host]",
        "always: [meta: clear_host_errors]",
    ] {
        let playbook = format!(
            "
- hosts: all
  gather_facts: false
  max_fail_percentage: 0
  tasks:
    - block: [{{fail: {{}}, when: inventory_hostname == 'a', any_errors_fatal: true}}]
      {section}
    - debug: {{msg: went on}}
"
        );
        let (code, text) = run_play(&playbook, &[]);
        assert!(code == Some(2) && !text.contains("went on"), "{text}");
    }
}
