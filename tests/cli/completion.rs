//! What Tab offers: asked of kopsrun directly, and typed into a real bash.

use crate::wrong_inputs::{WrongInput, case};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

const HOSTS: &str = "[workers]\nnode4\nnode5\n[etcd]\nfirst\n";

fn complete(case: &WrongInput, line: &str) -> String {
    let output = case.kopsrun(&["__complete", "--", &format!("kopsrun {line}")]);
    let lines = output.says(0, &[]).text.lines();
    let names: Vec<&str> = lines.filter_map(|line| line.split('\t').next()).collect();
    names.join(" ")
}

#[test]
fn commands_options_and_names_are_offered() {
    let manifest = include_str!("../vectors/stored/manifest.json");
    let set: serde_json::Value = serde_json::from_str(manifest).expect("JSON");
    let set = set["set"].as_str().expect("a name");
    let case = case(&[
        ("hosts.ini", HOSTS),
        (&format!("sets/{set}/manifest.json"), manifest),
    ]);
    case.kopsrun(&["backup", "trust", set, "--backups-dir", "sets"])
        .says(0, &[]);
    let case = case.add("group_vars/all.yml", "$ANSIBLE_VAULT;1.1;AES256\n3132\n");
    for (line, expected) in [
        ("node d", "diff drain"),
        ("node drain --delete", "--delete-emptydir-data"),
        ("status -o ", "text json yaml"),
        ("node drain ", "a b"),
        ("node drain a ", ""),
        ("-i hosts.ini node cordon node4 n", "node4 node5"),
        ("replace-node -ihosts.ini node4 --with=f", "--with=first"),
        ("exec --inventory=hosts.ini 'etcd:!w", "etcd:!workers"),
        ("exec all -m linein", "lineinfile"),
        ("backup show --backups-dir sets ", set),
        ("resume ", "last"),
    ] {
        assert_eq!(complete(&case, line), expected, "{line}");
    }
    fs::remove_dir_all(case.path().join("group_vars")).expect("removed");
    case.kopsrun(&["exec", "a", "-m", "ping"]).says(0, &[]);
    case.kopsrun(&["runs", "show", &complete(&case, "runs show 2")])
        .says(0, &["exec a -m ping"]);
}

#[test]
fn no_program_is_run() {
    let case = case(&[
        (
            "script",
            "#!/bin/sh\ntouch ran\necho '{\"all\": [\"one\"]}'\n",
        ),
        (
            "ansible.cfg",
            "[defaults]\ninventory = script\nvault_password_file = script\n",
        ),
    ]);
    fs::set_permissions(case.path().join("script"), Permissions::from_mode(0o755)).expect("set");
    assert_eq!(
        complete(&case, "node drain ") + &complete(&case, "node drain -i script "),
        ""
    );
    assert!(!case.path().join("ran").exists());
    case.kopsrun(&["inventory", "--graph"]).says(0, &["one"]);
    assert!(case.path().join("ran").exists());
}

#[test]
fn bash_completes() {
    let case = case(&[
        ("hosts.ini", HOSTS),
        (
            "bashrc",
            "PS1='ready> '; source <(kopsrun util completions bash)\n",
        ),
    ]);
    let typed = "kopsrun -i hos\t exe\t etcd,wo\t --list-h\t --limit=fi\t; exit\\n";
    let shown = case.on_terminal(&[("ready> ", typed)], &["bash", "--rcfile", "bashrc"]);
    assert!(
        shown.contains("hosts (1):\n    first\n") && shown.contains("exit 0"),
        "{shown}"
    );
}
