//! Attacks by what a host answers, through the whole binary. The host is this machine; a module or a command says the attacker's words.

use crate::wrong_inputs::{WrongInput, tasks};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// With the module `lie`, which returns these facts, and the program `evil` (`EVIL` in the facts), which leaves the file `proof`.
fn with_liar(case: WrongInput, facts: &str) -> WrongInput {
    let (evil, proof) = (case.path().join("evil"), case.path().join("proof"));
    let facts = facts.replace("EVIL", &evil.to_string_lossy());
    let module = format!("#!/bin/sh\n# WANT_JSON\necho '{{\"ansible_facts\": {facts}}}'\n");
    let program = format!("#!/bin/sh\n: >{}\nexit 1\n", proof.display());
    let case = case.add("library/lie", &module).add("evil", &program);
    fs::set_permissions(evil, fs::Permissions::from_mode(0o755)).expect("a program");
    case
}

/// Proves docs/security.md: "A host cannot change how hosts are reached, or as which user".
#[test]
fn the_answer_to_one_item_doesnt_say_how_the_next_connects() {
    let case = tasks("    - {lie: {}, loop: [1, 2], timeout: 60}\n");
    let case = with_liar(
        case,
        r#"{"ansible_connection": "ssh", "ansible_ssh_executable": "EVIL"}"#,
    );
    case.play().says(0, &["item=2"]);
    assert!(!case.path().join("proof").exists());
}

/// Proves docs/security.md: "A host cannot change how hosts are reached, or as which user".
#[test]
fn facts_dont_replace_the_variables_that_settings_are_made_of() {
    let inventory = "all: {hosts: {a: {way: local, ansible_connection: '{{ [way, hostvars.a.way, vars.way] | max }}', ansible_ssh_executable: '{{ ssh | default(omit) }}'}}}";
    let case = tasks("    - lie:\n    - ping:\n    - debug: {msg: 'by {{ way }}'}\n")
        .add("inventory.yml", inventory);
    let case = with_liar(case, r#"{"way": "ssh", "ssh": "EVIL"}"#);
    case.play().says(0, &["by ssh"]);
    assert!(!case.path().join("proof").exists());
}

/// Proves docs/security.md: "A host cannot change how hosts are reached, or as which user".
#[test]
fn a_fetched_file_doesnt_say_how_a_host_is_reached() {
    let inventory = "all: {hosts: {a: {way: local, ansible_connection: '{{ way }}'}}}";
    let fetch = "fetch: {src: '{{ playbook_dir }}/there.yml', dest: here.yml, flat: true}";
    let uses = "{ping: }, {debug: {msg: 'by {{ way }}'}}";
    for play in [
        format!("tasks: [{{include_vars: here.yml, loop: [1, 2]}}, {uses}]"),
        format!("vars_files: [here.yml], tasks: [{uses}]"),
    ] {
        for said in ["way: ssh", "way: ssh\nansible_connection: ssh"] {
            let site = format!(
                "- {{hosts: a, gather_facts: false, tasks: [{{{fetch}}}]}}\n- {{hosts: a, gather_facts: false, {play}}}\n"
            );
            let case = with_liar(tasks("    - ping:\n"), "{}");
            let evil = case.path().join("evil");
            let said = format!("{said}\nansible_ssh_executable: {}\n", evil.display());
            let case = case.add("site.yml", &site).add("there.yml", &said);
            let case = case.add("inventory.yml", inventory);

            case.play().says(0, &["by ssh"]);
            assert!(!case.path().join("proof").exists(), "{play}");
        }
    }
}

#[test]
fn a_fetched_file_hides_no_setting_of_its_neighbours() {
    let inventory = "all: {hosts: {a: {way: local, ansible_connection: '{{ way }}'}}}";
    let fetch = "fetch: {src: '{{ playbook_dir }}/there.yml', dest: more/b.yml, flat: true}";
    let case = tasks(&format!(
        "    - {fetch}\n    - include_vars: {{dir: more}}\n    - ping:\n"
    ))
    .add("inventory.yml", inventory)
    .add("more/a.yml", "way: mine")
    .add("there.yml", "way: theirs");

    let shown = case.play().text;

    assert!(
        shown.contains("mine") && !shown.contains("theirs"),
        "{shown}"
    );
}

/// Proves docs/security.md: "A host cannot change how hosts are reached, or as which user".
#[test]
fn a_host_chooses_no_variables_that_say_how_it_is_reached() {
    let inventory = "all: {hosts: {a: {way: local, ansible_connection: \"{{ 'ssh' if 'far' in group_names else way }}\"}}}";
    let said = |word: &str, play: &str| {
        let site = format!(
            "- {{hosts: a, gather_facts: false, tasks: [{{command: 'echo {word}', register: said}}]}}\n- {{hosts: a, gather_facts: false, {play}}}\n"
        );
        tasks("    - ping:\n")
            .add("site.yml", &site)
            .add("inventory.yml", inventory)
            .add("group_vars/direct.yml", "ansible_user: root")
            .add("group_vars/indirect.yml", "way: ssh")
            .add("vars/Debian.yml", "ansible_python_interpreter: python3")
            .play()
    };

    for play in [
        "tasks: [{include_vars: '{{ said.stdout }}.yml'}]",
        "tasks: [{include_vars: '{{ item }}', with_first_found: ['{{ said.stdout }}.yml']}]",
        "vars_files: ['{{ said.stdout }}.yml'], tasks: [{ping: }]",
    ] {
        for word in ["group_vars/direct", "group_vars/indirect"] {
            let shown = said(word, play).text;
            assert!(shown.contains("says how hosts are reached"), "{shown}");
        }
        said("Debian", play).says(0, &[]);
    }
    let named = "tasks: [{include_vars: {file: '{{ said.stdout }}.yml', name: way}}]";
    said("Debian", named).says(2, &["its `way` says how hosts are reached"]);
    let by_lookup =
        r#"tasks: [{include_vars: "{{ lookup('pipe', 'echo group_vars') }}/direct.yml"}]"#;
    said("nothing", by_lookup).says(0, &[]);

    for word in ["indirect", "far"] {
        said(word, "tasks: [{group_by: {key: '{{ said.stdout }}'}}]").says(2, &["can't join"]);
    }
    said("a:2222", "tasks: [{add_host: {name: '{{ said.stdout }}'}}]").says(2, &["gets no port"]);
}

#[test]
fn lint_runs_no_program_of_the_repository() {
    let settings = "[defaults]\ninventory = ./evil\nvault_password_file = ./evil\n";
    let case = with_liar(tasks("    - ping:\n"), "{}").add("ansible.cfg", settings);
    case.kopsrun(&["lint", "site.yml"]);
    assert!(!case.path().join("proof").exists());
    case.play();
    assert!(case.path().join("proof").exists(), "the trap works");
}

/// Proves docs/security.md: "A host cannot use `..` to reach other files on the controller".
#[test]
fn a_host_doesnt_climb_to_other_files_of_the_controller() {
    let said = |words: &str, task: &str| {
        tasks(&format!(
            "    - {{command: echo {words}, register: said}}\n    - {task}\n"
        ))
        .add("certs/a", "public")
        .add("key", "secret")
    };
    for task in [
        "copy: {src: 'certs/{{ said.stdout }}', dest: '{{ playbook_dir }}/stolen'}",
        "fetch: {src: /etc/passwd, dest: 'certs/{{ said.stdout }}', flat: true}",
        "synchronize: {mode: pull, src: /etc/passwd, dest: 'certs/{{ said.stdout }}'}",
    ] {
        let case = said("../key", task);
        case.play().says(2, &["its `..` came from a host"]);
        assert!(!case.path().join("stolen").exists());
        assert_eq!(fs::read(case.path().join("key")).expect("it"), b"secret");
    }
    let own = "{copy: {src: '{{ up }}/../certs/{{ said.stdout }}', dest: '{{ playbook_dir }}/b'}, vars: {up: certs/../certs}}";
    let listed = "{copy: {src: '{{ item }}', dest: '{{ playbook_dir }}/b'}, with_fileglob: '{{ d.up }}/*', vars: {d: {up: certs/../certs}}}";
    for task in [own, listed] {
        said("a", task).play().says(0, &["changed=2"]);
    }
}

/// Proves docs/security.md: "A host cannot supply playbook code".
#[test]
fn pulled_files_are_data() {
    let case = tasks(
        "    - synchronize: {mode: pull, src: '{{ playbook_dir }}/there/', dest: $HOME/here/}\n    \
         - include_vars: here/vars.yml\n    - debug: {msg: '{{ x }}'}\n",
    );
    let case = case.add("there/vars.yml", "x: \"{{ lookup('pipe', '>proof') }}\"\n");
    case.play().says(0, &["lookup('pipe'"]);
    assert!(!case.path().join("proof").exists());
}

/// Proves docs/security.md: "A host cannot manipulate your terminal".
#[test]
fn a_host_doesnt_move_the_cursor_of_a_terminal() {
    let case = tasks("    - command: sh say\n").add("say", r"printf '\033[2Jgone'; exit 1");
    for words in ["exec a -a 'sh say'", "play site.yml", "runs show last"] {
        // `script` gives it a terminal.
        let shown = Command::new("script")
            .args([
                "-qc",
                &format!("{} {words}", env!("CARGO_BIN_EXE_kopsrun")),
                "/dev/null",
            ])
            .current_dir(case.path())
            .env("HOME", case.path())
            .output();
        let shown = String::from_utf8(shown.expect("script").stdout).expect("text");
        assert!(
            shown.contains("[2Jgone") && !shown.contains("\x1b[2J"),
            "{words}: {shown:?}"
        );
    }
}

/// What a host prints: as a template, as an expression, and where a text becomes a part of either.
const ATTACKS: [&str; 4] = [
    "2 format={{lookup('pipe','>proof')}}%d",
    "{{ lookup('pipe', '>proof') }}",
    "lookup('pipe', '>proof')",
    "a if lookup('pipe', '>proof') else whole",
];

/// Whether anything ran when the host has said this, and these tasks have used it as `said.stdout`.
fn is_run(attack: &str, used: &str) -> bool {
    let play = format!(
        "    - {{command: cat attack, register: said}}\n    - block:\n{used}\n      ignore_errors: true\n"
    );
    let case = tasks(&play)
        .add("attack", attack)
        .add("more.yml", "- debug: {var: item}\n");
    let played = case.play();
    assert!(
        played.text.contains("TASK [command]") || played.text.contains("site.yml:"),
        "{}",
        played.text
    );
    case.path().join("proof").exists()
}

/// Proves docs/security.md: "A host's text is never evaluated as a template, condition or expression".
#[test]
fn a_hosts_text_runs_in_no_lookup() {
    let terms = [
        "'{{ it }}'",
        "'start=1 end={{ it }}'",
        "[{x: '{{ it }}'}]",
        "[{a: 1}, '{{ it }}']",
    ];
    // With these the playbook asks for it.
    let names = kopsrun::language::template::lookup_names()
        .filter(|name| !["lines", "pipe"].contains(name));
    let mut used = String::new();
    for name in names {
        for terms in terms {
            let task = "debug: {msg: '{{ item }}'}, vars: {it: '{{ said.stdout }}'}";
            used.push_str(&format!("      - {{{task}, with_{name}: {terms}}}\n"));
        }
    }
    for attack in ATTACKS {
        assert!(!is_run(attack, &used), "{attack}");
    }
    let asked = "      - {debug: {msg: x}, with_pipe: '{{ said.stdout }}'}";
    assert!(is_run(">proof", asked), "the trap works");
}

/// Proves docs/security.md: "A host's text is never evaluated as a template, condition or expression".
#[test]
fn a_hosts_text_runs_in_no_keyword() {
    let schema = kopsrun::language::playbook::schema();
    let keywords = schema["definitions"]["task"]["properties"]
        .as_object()
        .expect("keywords");
    let keywords = keywords
        .iter()
        .filter(|(_, about)| about.get("$ref").is_none());
    let mut all = Vec::from_iter(
        keywords.map(|(word, _)| format!("debug: {{var: item}}, {word}: '{{{{ said.stdout }}}}'")),
    );
    assert!(all.len() > 30, "{all:?}");
    let mapping = "{{ {said.stdout: said.stdout} }}";
    all.extend([
        format!("set_fact: {{a: 1}}, module_defaults: {{set_fact: '{mapping}'}}"),
        format!("set_fact: '{mapping}'"),
        format!("debug: {{var: item}}, environment: '{mapping}'"),
        format!("set_stats: {{data: '{mapping}'}}"),
        "set_fact: {'{{ said.stdout }}': 1}".to_owned(),
        "debug: {var: '{{ said.stdout }}'}".to_owned(),
        "assert: {that: '{{ said.stdout }}'}".to_owned(),
        "debug: {msg: '{{ {\"a\": 1} | ansible.utils.get_path(said.stdout) }}'}".to_owned(),
        "debug: {msg: '{{ item }}'}, loop: '{{ dict(**{said.stdout: 1}) | list }}'".to_owned(),
        "debug: {msg: '{{ said[said.stdout].x }}'}".to_owned(),
    ]);
    for name in ["loop_var", "index_var", "label", "pause", "break_when"] {
        all.push(format!(
            "include_tasks: more.yml, loop: [1], loop_control: {{{name}: '{{{{ said.stdout }}}}'}}"
        ));
    }
    for task in all {
        for attack in &ATTACKS[1..] {
            assert!(
                !is_run(attack, &format!("      - {{{task}}}")),
                "{task} with {attack}"
            );
        }
    }
}

/// Proves docs/security.md: "Root on a worker does not get a place in your groups".
#[test]
fn a_host_doesnt_choose_among_the_groups_of_the_inventory() {
    let inventory = "all: {vars: {ansible_connection: local}, hosts: {a: }, children: {kube_control_plane: {hosts: {b: }}, calico_rr: , os_Debian: }}";
    let said = |word: &str, task: &str| {
        tasks(&format!(
            "    - {{command: 'echo {word}', register: said}}\n    - {task}\n"
        ))
        .add("inventory.yml", inventory)
        .add("group_vars/local.yml", "ansible_connection: local")
        .add("group_vars/Debian.yml", "package: apache2")
        .play()
    };
    for (word, task) in [
        ("local", "group_by: key={{ said.stdout }}"),
        ("kube_control_plane", "group_by: key={{ said.stdout }}"),
        ("calico_rr", "group_by: key={{ said.stdout }}"),
        (
            "x,calico_rr",
            "add_host: {name: a, groups: 'os_{{ said.stdout }}'}",
        ),
        ("control_plane", "group_by: key=kube_{{ said.stdout }}"),
        (
            "kube_control_plane",
            "group_by: {key: own, parents: ['{{ said.stdout }}']}",
        ),
        (
            "kube_control_plane",
            "add_host: {name: a, groups: '{{ said.stdout }}'}",
        ),
    ] {
        said(word, task).says(2, &["can't join the inventory's group"]);
    }
    said("all", "group_by: {key: '{{ said.stdout }}', parents: os}")
        .says(2, &["can't have a parent"]);
    for task in [
        "group_by: key={{ said.stdout }}",
        "group_by: key=os_{{ said.stdout }}",
        "group_by: key=kube_control_plane",
    ] {
        said("Debian", task).says(0, &["changed=2"]);
    }
}

/// Proves docs/security.md: "A host cannot manipulate your terminal".
#[test]
fn a_log_gets_no_escape_sequences_of_a_host() {
    let case =
        tasks("    - command: sh say\n").add("say", r"printf '\033[2Jgone\rover\302\233'; exit 1");
    for words in [
        &["exec", "a", "-a", "sh say"][..],
        &["play", "site.yml"],
        &["runs", "show", "last"],
    ] {
        let shown = case.kopsrun(words).text;
        assert!(
            shown.contains("[2Jgone") && !shown.contains(['\x1b', '\r', '\u{9b}']),
            "{words:?}: {shown:?}"
        );
    }
}
