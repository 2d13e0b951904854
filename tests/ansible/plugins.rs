//! Python plugins, where there is nothing to compare: when their code runs, what is refused, and life without ansible-core.

use crate::oracle;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// Leaves a file behind when it is imported.
const TRACE: &str = "open('imported', 'w').close()\n";

fn playbook(tasks: &str, files: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    let site = format!("- hosts: localhost\n  gather_facts: false\n  tasks:\n{tasks}");
    for (name, text) in files.iter().chain([&("site.yml", site.as_str())]) {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().expect("below")).expect("made");
        fs::write(path, text).expect("written");
    }
    dir
}

/// The exit code, and all output. Only the programs in `path` are found.
fn kopsrun(dir: &TempDir, path: &Path, args: &str) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_kopsrun"))
        .args(args.split(' '))
        .current_dir(dir)
        .env_clear()
        .envs([("PATH", path), ("HOME", dir.path())])
        .stdin(Stdio::null())
        .output()
        .expect("kopsrun was built");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("no signal"), text)
}

fn with_ansible(dir: &TempDir, args: &str) -> (i32, String) {
    kopsrun(dir, &oracle::home().join("bin"), args)
}

#[test]
fn without_ansible_core_the_plugin_is_named_with_what_to_install() {
    for (kind, task, args) in [
        ("filter", "debug: msg={{ 1 | mine }}", ""),
        ("test", "debug: msg={{ 1 is mine }}", ""),
        ("lookup", "{debug: null, with_mine: []}", ""),
        ("action", "mine:", ""),
        ("inventory", "debug:", " -i hosts.yml"),
    ] {
        let file = format!("{kind}_plugins/mine.py");
        let files = [(file.as_str(), ""), ("hosts.yml", "plugin: mine\n")];
        let dir = playbook(&format!("    - {task}\n"), &files);
        let (_, text) = kopsrun(&dir, dir.path(), &format!("play site.yml{args}"));
        let named = text.contains(&format!("the {kind} plugin 'mine'"));
        assert!(named && text.contains("ansible-core==2.18"), "{text}");
        assert!(kind == "inventory" || !text.contains("PLAY"), "{text}");
    }
}

#[test]
fn code_runs_only_for_a_task_that_uses_it() {
    let collection = "collections/ansible_collections/my/things/plugins/modules/__init__.py";
    let files = [
        "filter_plugins/mine.py",
        "lookup_plugins/mine.py",
        "action_plugins/mine.py",
        "inventory_plugins/mine.py",
        "json.py",
    ];
    let mut files = files.map(|name| (name, TRACE)).to_vec();
    files.push(("hosts.yml", "plugin: mine\n"));
    let unused = playbook(
        "    - debug: msg={{ lookup('env', 'X') | upper }}\n",
        &files,
    );
    assert_eq!(with_ansible(&unused, "play site.yml").0, 0);
    assert!(
        !unused.path().join(".ansible/tmp").exists(),
        "ansible-core was started"
    );

    files.push(("callback_plugins/mine.py", TRACE));
    let tasks = "    - mine: a={{ 1 | mine }}\n      with_mine: []\n";
    let listed = playbook(tasks, &files);
    assert_eq!(with_ansible(&listed, "play site.yml --list-tasks").0, 0);

    files.push((collection, TRACE));
    let tasks =
        format!("{tasks}    - my.things.module:\n    - import_tasks: '{{{{ 1 | mine }}}}'\n");
    let linted = playbook(&tasks, &files);
    let (_, text) = with_ansible(&linted, "lint -i hosts.yml site.yml");
    assert!(text.contains("runs no plugins"), "{text}");
    for dir in [unused, listed, linted] {
        assert!(!dir.path().join("imported").exists());
    }
}

#[test]
fn what_an_action_cannot_have_is_refused_by_name() {
    let plugin = "from ansible.plugins.action import ActionBase\nimport time\n\
        class ActionModule(ActionBase):\n  def run(self, tmp=None, task_vars=None):\n    return eval(self._task.args['code'])\n";
    let tasks = r#"
    - {mine: {code: "self._connection.fetch_file('a', 'b')"}, ignore_errors: true}
    - {mine: {code: "dict(add_host={})"}, ignore_errors: true}
    - {mine: {code: "{}"}, async: 10, ignore_errors: true}
    - {mine: {code: "time.sleep(3600)"}, timeout: 1, ignore_errors: true}
    - {mine: {code: "dict(changed=True)"}}
"#;
    let dir = playbook(tasks, &[("action_plugins/mine.py", plugin)]);
    let (code, text) = with_ansible(&dir, "play site.yml");
    assert_eq!(code, 0, "{text}");
    for part in [
        "uses `_connection.fetch_file`, which kopsrun does not support",
        "uses `add_host` in its result",
        "does not support async",
        "expected time frame",
        "changed=1",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

/// The task is refused before the play starts, with and without ansible-core.
fn assert_names_collection(task: &str, collection: &str) {
    let dir = playbook(&format!("    - {task}\n"), &[]);
    let command = format!("ansible-galaxy collection install {collection}");
    for (code, text) in [
        with_ansible(&dir, "play site.yml"),
        kopsrun(&dir, dir.path(), "play site.yml"),
    ] {
        assert!(code != 0 && !text.contains("PLAY"), "{task}: {text}");
        assert!(text.contains(&command), "{task}: {text}");
    }
}

#[test]
fn the_missing_collection_of_a_module_is_named() {
    assert_names_collection("acme.cloud.server: {name: x}", "acme.cloud");
    for module in [
        "community.crypto.x509_certificate",
        "x509_certificate",
        "openssl_privatekey",
    ] {
        assert_names_collection(&format!("{module}: {{path: x}}"), "community.crypto");
    }
}
