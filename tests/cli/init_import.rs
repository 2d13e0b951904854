//! Files of other tools, as they really are.

use std::fs;
use std::process::Command;

/// The inventory, or the error.
fn import(tool: &str, text: &str) -> Result<String, String> {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("theirs.yml"), text).expect("written");
    let ran = Command::new(env!("CARGO_BIN_EXE_kopsrun"))
        .args([
            "init",
            "--installer",
            tool,
            "theirs.yml",
            "--output-file",
            "ours.yml",
        ])
        .current_dir(&dir)
        .output()
        .expect("it starts");
    fs::read_to_string(dir.path().join("ours.yml"))
        .map_err(|_| String::from_utf8_lossy(&ran.stderr).into_owned())
}

#[test]
fn no_machine_is_lost_in_an_import() {
    let rke = "nodes: [{address: a, hostname_override: ''}]\nbastion_host: {address: 'fd00::1', port: 22, user: ''}";
    let made = import("rke", rke).expect("an inventory");
    assert!(
        made.contains("    a:\n") && made.contains("-J [fd00::1]:22"),
        "{made}"
    );
    let twins =
        "spec: {hosts: [{hostname: x, ssh: {address: a}}, {hostname: x, ssh: {address: b}}]}";
    let error = import("k0sctl", twins).expect_err("refused");
    assert!(error.contains("two machines are called x"), "{error}");
    let error = import("rke", "nodes: [{address: ''}]").expect_err("refused");
    assert!(error.contains("no machine with an SSH address"), "{error}");
}

/// Nothing listens at these addresses: the error shows which cluster was tried.
#[test]
fn the_cluster_of_a_kubeconfig_is_never_guessed() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::create_dir(dir.path().join(".kube")).expect("made");
    for (file, name, port) in [
        (".kube/config", "home", 1),
        ("a", "prod", 2),
        ("b", "test", 3),
    ] {
        let text = format!(
            "current-context: {name}\nclusters: [{{name: {name}, cluster: {{server: 'http://127.0.0.1:{port}'}}}}]\n\
             contexts: [{{name: {name}, context: {{cluster: {name}}}}}]\n"
        );
        fs::write(dir.path().join(file), text).expect("written");
    }
    let init = |files: &str, words: &[&str], expected: &[&str]| {
        let ran = Command::new(env!("CARGO_BIN_EXE_kopsrun"))
            .args(["init", "--installer", "kubeadm"])
            .args(words)
            .current_dir(&dir)
            .env_clear()
            .env("HOME", dir.path())
            .env("KUBECONFIG", files)
            .output()
            .expect("it starts");
        let said = String::from_utf8_lossy(&ran.stderr);
        assert!(expected.iter().all(|text| said.contains(text)), "{said}");
        assert!(!ran.status.success() && !dir.path().join("inventory.yml").exists());
    };
    init(
        "",
        &[],
        &["Reading the cluster of context home (http://127.0.0.1:1)"],
    );
    init(
        "a:gone:b",
        &[],
        &["has 2 contexts", "for http://127.0.0.1:3: --context test"],
    );
    init(
        "a:b",
        &["--context", "test"],
        &["Reading the cluster of context test"],
    );
    init("a", &["--context", "home"], &["no context home"]);
    init(
        "a",
        &["--kubeconfig", "b"],
        &["Reading the cluster of context test"],
    );
    init("gone", &[], &["no cluster was found", "--host"]);
}
