//! `kopsrun util shadow` on recordings of the real Ansible. A file that is edited after the recording stands for a difference.
#![allow(
    clippy::disallowed_methods,
    reason = "tests read the environment of the machine that they run on"
)]

use crate::oracle;
use serde_json::{Value as Json, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

const INVENTORY: &str = "\
one ansible_connection=local
two ansible_connection=local
[all:vars]
ansible_python_interpreter={{ ansible_playbook_python }}
";

struct ShadowProject {
    dir: tempfile::TempDir,
}

impl ShadowProject {
    fn new(playbook: &str) -> Self {
        let project = Self {
            dir: tempfile::tempdir().expect("a directory"),
        };
        project.write("inventory.ini", INVENTORY);
        project.write("site.yml", playbook);
        project.write("motd.j2", "hello {{ inventory_hostname }}\n");
        fs::create_dir(project.path("out")).expect("a directory");
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("written");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("a file")
    }

    fn shadow(&self, args: &[&str]) -> Output {
        // Python filters run in the ansible-core that is on the path.
        let ansible = oracle::program("ansible-playbook");
        let bin = ansible.parent().expect("a directory").display();
        let path = std::env::var("PATH").unwrap_or_default();
        Command::new(env!("CARGO_BIN_EXE_kopsrun"))
            .args(["util", "shadow"])
            .args(args)
            .current_dir(self.dir.path())
            .env_clear()
            .env("PATH", format!("{bin}:{path}"))
            .env("HOME", self.dir.path())
            .env("LC_ALL", "C.UTF-8")
            .env("ANSIBLE_PIPELINING", "true")
            .stdin(Stdio::null())
            .output()
            .expect("it runs")
    }

    fn record(&self, options: &[&str]) -> Output {
        let ansible = oracle::program("ansible-playbook");
        let ansible = ansible.to_str().expect("UTF-8");
        let command = ["record", "run.jsonl", "--", ansible, "site.yml"];
        self.shadow(&[&command, options, &["-i", "inventory.ini"]].concat())
    }

    /// The exit code and the report.
    fn replay(&self, options: &[&str]) -> (Option<i32>, Json) {
        let (command, rest) = (
            ["replay", "run.jsonl", "site.yml"],
            ["-i", "inventory.ini", "-o", "json"],
        );
        let output = self.shadow(&[&command, options, &rest].concat());
        let report = serde_json::from_slice(&output.stdout);
        let report = report.unwrap_or_else(|_| panic!("{output:?}"));
        (output.status.code(), report)
    }

    fn replay_with_edit(&self, file: &str, old: &str, new: &str, options: &[&str]) -> Json {
        let original = self.read(file);
        assert!(original.contains(old), "{old}");
        self.write(file, &original.replace(old, new));
        let (code, report) = self.replay(options);
        self.write(file, &original);
        assert_eq!(code, Some(2), "{new}: {report:#}");
        report
    }

    fn assert_no_output_files(&self) {
        let files = fs::read_dir(self.path("out")).expect("a directory");
        let files: Vec<_> = files.collect();
        assert!(files.is_empty(), "{files:?}");
    }
}

fn assert_success(output: &Output) {
    assert!(output.status.success(), "{output:?}");
}

const SIDE_EFFECTS: &str = r#"
- hosts: all
  gather_subset: min
  tasks:
    - shell: echo x >> out/{{ inventory_hostname }}; wc -l < out/{{ inventory_hostname }}
      register: count
      until: count.stdout | int > 1
      delay: 0
      notify: restart
    - template: src=motd.j2 dest=out/{{ inventory_hostname }}.motd
    - local_action: command touch out/local
      run_once: true
    - fetch: src=motd.j2 dest=out/fetched/
      when: inventory_hostname == 'one'
    - debug:
        msg:
          - "{{ lookup('pipe', 'touch out/pipe; echo $$') }}"
          - "{{ lookup('password', 'out/password') }}"
          - "{{ ansible_facts.system }} {{ count.attempts }}"
    - set_fact: lucky={{ 1000000000 | random }}
    - block:
        - raw: touch out/raw{{ lucky }}; exit {{ item }}
          loop: [0, 1]
      rescue:
        - debug: msg={{ item }}
          loop: []
    - ping:
      vars: {ansible_connection: ssh, ansible_host: 127.0.0.1, ansible_port: 1}
      ignore_unreachable: true
  handlers:
    - name: restart
      raw: touch out/handler
"#;

/// Proves docs/security.md: "A recording of Ansible is data, and its replay touches nothing".
#[test]
fn a_replay_agrees_and_touches_nothing() {
    let project = ShadowProject::new(SIDE_EFFECTS);
    let cache = "[defaults]\ngathering = smart\nfact_caching = jsonfile\nfact_caching_connection = out\nfact_caching_prefix = facts-\n";
    project.write("ansible.cfg", cache);
    assert_success(&project.record(&[]));
    for name in "one one.motd local fetched pipe password handler facts-one".split(' ') {
        assert!(project.path("out").join(name).exists(), "{name}");
    }
    fs::remove_dir_all(project.path("out")).expect("removed");
    fs::create_dir(project.path("out")).expect("a directory");

    let (code, report) = project.replay(&[]);
    assert_eq!(code, Some(0), "{report:#}");
    let playbook = &report["playbooks"][0];
    assert_eq!(playbook["results"], 23, "{report:#}");
    assert_eq!(playbook["not_compared"][0]["place"], "site.yml:20");
    assert_eq!(playbook["not_compared"][1], Json::Null);

    let report = project.replay_with_edit("site.yml", "out/pipe", "out/other", &[]);
    let message = report["playbooks"][0]["differences"][0]["message"].to_string();
    assert!(message.contains("`pipe` was not recorded"), "{message}");
    let report = project.replay_with_edit("site.yml", "int > 1", "int > 0", &[]);
    assert_eq!(report["playbooks"][0]["differences"][0]["kind"], "retries");
    for (old, new) in [("127.0.0.1", "127.0.0.2"), ("port: 1", "port: 2")] {
        let report = project.replay_with_edit("site.yml", old, new, &[]);
        assert_eq!(report["playbooks"][0]["differences"][0]["kind"], "settings");
    }
    project.assert_no_output_files();
}

const CHECKED: &str = "
- hosts: all
  gather_facts: false
  tasks:
    - command: echo 3
      check_mode: false
      environment: {LEVEL: 1}
      register: said
      changed_when: said.stdout == '3'
      failed_when: said.rc != 0
      notify: restart
    - template: src=motd.j2 dest=out/motd mode=0644
    - debug: msg={{ item }}
      loop: [a, b]
      when: item != 'b'
    - fail:
      ignore_errors: true
  handlers:
    - name: restart
      debug: msg=restart
- hosts: all
  gather_facts: false
  tasks:
    - assert: {that: 1 < 2}
      no_log: true
    - set_fact:
        stamp: at {{ now() }}
        steady: {_ansible_key: first}
    - debug: msg={{ 'filtered' | unchanged }}
    - debug: msg={{ lookup('random_choice', 'only', option='given') }}
";

const FILTER: &str = "\
class FilterModule:
    def filters(self): return {'unchanged': lambda value: value}
";

#[test]
fn differences_from_a_check_run_are_found_with_their_line() {
    let project = ShadowProject::new(CHECKED);
    fs::create_dir(project.path("filter_plugins")).expect("a directory");
    project.write("filter_plugins/own.py", FILTER);
    project.write(
        "second.yml",
        "- {hosts: one, gather_facts: false, tasks: [debug: ]}",
    );
    assert_success(&project.record(&["second.yml", "--check"]));
    let (code, report) = project.replay(&["second.yml"]);
    assert_eq!(code, Some(0), "{report:#}");
    assert_eq!(report["playbooks"][1]["verdict"], "same");
    for (file, old, new, kind, line) in [
        ("site.yml", "echo 3", "echo 4", "arguments", 5),
        ("site.yml", "LEVEL: 1", "LEVEL: 2", "settings", 5),
        (
            "site.yml",
            "check_mode: false",
            "become: true",
            "settings",
            5,
        ),
        ("site.yml", "== '3'", "== 3", "outcome", 5),
        ("site.yml", "rc != 0", "rc == 0", "outcome", 5),
        ("site.yml", "mode=0644", "mode=0600", "arguments", 12),
        ("motd.j2", "hello", "Hello", "content", 12),
        ("site.yml", "!= 'b'", "!= 'a'", "outcome", 13),
        ("site.yml", "[a, b]", "[a]", "task", 13),
        ("site.yml", "[a, b]", "[a, b, c]", "task", 13),
        ("site.yml", "notify: restart", "notify: []", "task", 19),
        ("site.yml", "1 < 2", "1 > 2", "outcome", 24),
        ("site.yml", "key: first", "key: second", "arguments", 26),
        ("site.yml", "'filtered'", "'other'", "arguments", 29),
        ("site.yml", "'given'", "'other'", "outcome", 30),
    ] {
        let report = project.replay_with_edit(file, old, new, &["second.yml"]);
        let first = &report["playbooks"][0]["differences"][0];
        assert_eq!(
            json!([first["kind"], first["place"], first["hosts"]]),
            json!([kind, format!("site.yml:{line}"), ["one", "two"]]),
            "{new}: {report:#}"
        );
    }
    let report = project.replay_with_edit("second.yml", "one", "two", &["second.yml"]);
    let verdicts = [0, 1].map(|index| &report["playbooks"][index]["verdict"]);
    assert_eq!(verdicts, ["same", "differs"]);
    let report = project.replay_with_edit("site.yml", "- fail:", "- nothing:", &["second.yml"]);
    assert!(report["refusals"][0]["place"].is_string(), "{report:#}");
    assert_eq!(project.replay(&[]).0, Some(4), "other playbooks");

    let recording = project.read("run.jsonl");
    let lines: Vec<&str> = recording.lines().take(4).collect();
    project.write("run.jsonl", &lines.join("\n"));
    let (code, report) = project.replay(&["second.yml"]);
    assert_eq!(code, Some(2));
    assert_eq!(report["playbooks"][0]["verdict"], "undecided");
    project.write("run.jsonl", &lines[..2].join("\n"));
    project.write("site.yml", "- hosts: '{{ missing }}'");
    let (_, report) = project.replay(&["second.yml"]);
    assert_eq!(report["playbooks"][0]["verdict"], "undecided", "{report:#}");
    project.assert_no_output_files();
}

const SECRETS: &str = r#"
- hosts: one
  gather_facts: false
  tasks:
    - raw: echo {{ item }} {{ lookup('pipe', 'echo hidden-lookup') }}
      loop: [hidden-item]
      no_log: true
      register: secret
    - raw: echo open-argument; cat hostile.txt
      register: said
    - debug: msg={{ said.stdout }}
      when: secret is changed
"#;

/// Proves docs/security.md: "A recording of Ansible is data, and its replay touches nothing".
#[test]
fn secrets_stay_hidden_and_the_recording_is_data() {
    let project = ShadowProject::new(SECRETS);
    project.write("hostile.txt", "{{ lookup('file', 'missing') }}");
    assert_success(&project.record(&["-e", "token=hidden-extra"]));
    let recording = project.read("run.jsonl");
    assert!(recording.contains("open-argument") && !recording.contains("hidden-"));
    let meta = fs::metadata(project.path("run.jsonl")).expect("a file");
    assert_eq!(meta.permissions().mode() & 0o777, 0o600);
    assert_eq!(project.record(&[]).status.code(), Some(1));
    assert_eq!(project.read("run.jsonl"), recording);

    let (_, report) = project.replay(&[]);
    assert_eq!(report["playbooks"][0]["verdict"], "undecided", "{report:#}");
    let without_lookup = SECRETS.replace("lookup('pipe', 'echo hidden-lookup')", "1");
    project.write("site.yml", &without_lookup);
    let (code, report) = project.replay(&[]);
    assert_eq!(code, Some(0), "{report:#}");
    assert_eq!(report["playbooks"][0]["not_compared"][0]["kind"], "no_log");
    let report = project.replay_with_edit("site.yml", "{{ item }}", "{{ missing }}", &[]);
    assert_eq!(report["playbooks"][0]["verdict"], "differs", "{report:#}");
    let report = project.replay_with_edit("site.yml", "is changed", "is failed", &[]);
    assert_eq!(report["playbooks"][0]["verdict"], "undecided");

    project.write("site.yml", &SECRETS.replace("open-", "open-other-"));
    let shown = |options: &[&str]| {
        let command = ["replay", "run.jsonl", "site.yml", "-i", "inventory.ini"];
        let output = project.shadow(&[&command, options].concat());
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8")
    };
    for text in [shown(&["-vvv"]), shown(&["-o", "json"])] {
        assert!(
            text.contains("site.yml:9") && !text.contains("open-"),
            "{text}"
        );
    }
    let text = shown(&["--show-values"]);
    assert!(text.contains("open-argument") && text.contains("open-other-argument"));
    assert!(!text.contains("hidden-"), "{text}");
    assert!(text.contains("unchecked: 1)"), "{text}");

    let hostile = recording.replace("site.yml -i", "site.yml \\u001b[2J -i");
    let hostile = hostile.replace("\"host\": \"one", "\"host\": \"\\u001b[2Jone");
    project.write("run.jsonl", &hostile);
    let text = shown(&[]);
    assert!(text.contains("[2J") && !text.contains('\u{1b}'), "{text}");
}

#[test]
fn recording_keeps_the_callback_plugins_of_the_project() {
    let project = ShadowProject::new("- {hosts: one, gather_facts: false, tasks: [debug: ]}");
    project.write("ansible.cfg", "[defaults]\ncallback_plugins = out\n");
    let plugin = "from ansible.plugins.callback import CallbackBase\nclass CallbackModule(CallbackBase):\n    \
                  CALLBACK_VERSION = 2.0\n    def v2_playbook_on_stats(self, stats): print('own plugin')\n";
    project.write("out/own.py", plugin);
    let output = project.record(&[]);
    assert_success(&output);
    assert!(String::from_utf8_lossy(&output.stdout).contains("own plugin"));
}

#[test]
fn a_lookup_in_the_name_of_a_hidden_task_is_not_recorded() {
    let project = ShadowProject::new(
        "- hosts: one\n  gather_facts: false\n  tasks:\n    - {name: \"{{ lookup('pipe', 'cat token') }}\", debug: , no_log: true}\n",
    );
    project.write("token", "hidden-token");
    assert_success(&project.record(&[]));
    assert!(!project.read("run.jsonl").contains("hidden-token"));
}
