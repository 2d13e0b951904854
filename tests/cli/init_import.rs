//! Files of other tools, as they really are.

use std::fs;
use std::process::Command;

/// The inventory, or the error.
fn import(tool: &str, text: &str) -> Result<String, String> {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("theirs.yml"), text).expect("written");
    let ran = Command::new(env!("CARGO_BIN_EXE_kopsrun"))
        .args(["init", "--from", tool, "theirs.yml", "--to", "ours.yml"])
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
}
