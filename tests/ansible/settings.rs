//! Every setting that `ansible-config list` names is honoured by kopsrun, named in a warning, or meaningless for a reason;
//! and `lookup('config')` answers for each as Ansible does.
#![allow(
    clippy::disallowed_methods,
    reason = "tests read the environment of the machine that they run on"
)]

use crate::oracle;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

const KOPSRUN: &str = env!("CARGO_BIN_EXE_kopsrun");

/// What isn't set by hand: ansible-core computes it.
const COMPUTED: [&str; 2] = ["CONFIG_FILE", "GALAXY_SERVERS"];

/// kopsrun chooses forks by the machine, and Ansible makes a new temporary directory for each run.
const OTHER_DEFAULTS: [&str; 2] = ["DEFAULT_FORKS", "DEFAULT_LOCAL_TMP"];

/// A program in a directory that is also its home, without the settings of this machine.
fn command(program: impl AsRef<Path>, dir: &Path) -> Command {
    let mut command = Command::new(program.as_ref());
    command
        .current_dir(dir)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", dir)
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::null());
    command
}

/// Standard output and standard error.
fn output(command: &mut Command) -> (String, String) {
    let done = command.output().expect("a program that can be started");
    let [out, err] =
        [done.stdout, done.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
    assert!(done.status.success(), "{out}{err}");
    (out, err)
}

fn all_settings(dir: &Path) -> BTreeMap<String, Json> {
    let mut list = command(oracle::program("ansible-config"), dir);
    let (text, _) = output(list.args(["list", "--format", "json"]));
    let mut settings: BTreeMap<String, Json> = serde_json::from_str(&text).expect("JSON");
    settings.retain(|name, _| !COMPUTED.contains(&name.as_str()));
    assert!(settings.len() > 200, "{} settings", settings.len());
    settings
}

fn entries<'a>(json: &'a Json, key: &str) -> impl Iterator<Item = &'a Json> {
    json[key].as_array().into_iter().flatten()
}

fn text<'a>(json: &'a Json, key: &str) -> &'a str {
    json[key].as_str().expect("text")
}

fn dump(dir: &Path, variables: &[&str]) -> Json {
    let mut dump = command(KOPSRUN, dir);
    dump.args(["config", "dump", "--only-changed", "--output", "json"]);
    dump.envs(variables.iter().map(|name| (name, "")));
    serde_json::from_str(&output(&mut dump).0).expect("JSON")
}

#[test]
fn every_setting_is_honoured_or_ignored_with_a_reason() {
    let dir = tempfile::tempdir().expect("a directory");
    let (dir, cfg) = (dir.path(), dir.path().join("ansible.cfg"));
    let settings = all_settings(dir);
    let key = |entry: &Json| format!("[{}] {}", text(entry, "section"), text(entry, "key"));
    let (mut keys, mut variables) = (Vec::new(), Vec::new());
    for (name, setting) in &settings {
        keys.extend(entries(setting, "ini").map(|entry| (name, key(entry))));
        variables
            .extend(entries(setting, "env").map(|entry| (name, text(entry, "name").to_owned())));
    }
    let write = |keys: &[&str], value: &str| {
        let lines = keys
            .iter()
            .map(|key| key.replace("] ", "]\n") + " = " + value + "\n");
        fs::write(&cfg, lines.collect::<String>()).expect("written");
    };

    // An empty value is of every type.
    let from_environment = dump(
        dir,
        &variables
            .iter()
            .map(|(_, name)| &**name)
            .collect::<Vec<_>>(),
    );
    write(&keys.iter().map(|(_, key)| &**key).collect::<Vec<_>>(), "");
    let from_file = dump(dir, &[]);
    for (dump, written) in [(&from_environment, &variables), (&from_file, &keys)] {
        for (name, written) in written {
            let is_honoured =
                entries(dump, "settings").any(|one| text(one, "name").eq_ignore_ascii_case(name));
            let ignored = entries(dump, "ignored").find(|one| text(one, "name") == written);
            let has_reason =
                ignored.is_some_and(|one| !text(one, "reason").contains("no such setting"));
            assert!(is_honoured != has_reason, "{name}, as {written}");
        }
    }

    // Those that change the meaning of a playbook are named by a run. `1` and `2` are true and false for a switch.
    let ignored: Vec<&str> = entries(&from_file, "ignored")
        .map(|one| text(one, "name"))
        .collect();
    fs::write(dir.join("site.yml"), "- hosts: localhost\n").expect("written");
    let mut named = BTreeSet::new();
    for value in ["1", "2"] {
        write(&ignored, value);
        let (_, warnings) =
            output(command(KOPSRUN, dir).args(["play", "--syntax-check", "site.yml"]));
        let dump = dump(dir, &[]);
        for one in entries(&dump, "ignored").filter(|one| one["changes_meaning"] == true) {
            assert!(warnings.contains(text(one, "name")), "{one}: {warnings}");
            named.insert(text(one, "name").to_owned());
        }
    }
    assert!(named.len() > 10, "{named:?}");
}

#[test]
fn the_lookup_gives_ansibles_default_of_every_setting() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let settings = all_settings(dir);
    let content = "{{ dict(names | zip(query('config', *names))) | to_json }}";
    let play = json!([{
        "hosts": "localhost",
        "gather_facts": false,
        "vars": { "names": settings.keys().collect::<Vec<_>>() },
        "tasks": [{ "copy": { "content": content, "dest": dir.join("values.json") } }],
    }]);
    fs::write(dir.join("site.yml"), play.to_string()).expect("written");
    let values = |command: &mut Command| -> Json {
        output(command.arg("site.yml"));
        let file = dir.join("values.json");
        let bytes = fs::read(&file).expect("the playbook wrote it");
        fs::remove_file(&file).expect("removed");
        serde_json::from_slice(&bytes).expect("JSON")
    };
    let theirs = values(&mut command(oracle::program("ansible-playbook"), dir));
    let ours = values(command(KOPSRUN, dir).arg("play"));
    let differing: Vec<String> = settings
        .keys()
        .filter(|name| !OTHER_DEFAULTS.contains(&name.as_str()) && ours[name] != theirs[name])
        .map(|name| format!("{name}: {}, not {}", ours[name], theirs[name]))
        .collect();
    assert!(differing.is_empty(), "{differing:#?}");
}
