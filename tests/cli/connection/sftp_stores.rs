//! Backup stores on a real sshd.

use super::sshd::{SshdConfig, TestSshd, run};
use crate::stores::{BackupController, SET, expect_output};
use serde_json::json;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

/// Returns a controller that has a set, and can log in to `sshd`.
fn prepare_controller(sshd: &TestSshd) -> BackupController {
    let here = BackupController::without_bucket();
    here.make(SET, 1, json!({}));
    symlink(sshd.path().join("home/.ssh"), here.home.path().join(".ssh")).unwrap();
    here
}

#[test]
fn a_server_outside_the_inventory_that_refuses_chmod_is_a_store() {
    let sshd = TestSshd::start(&SshdConfig {
        lines: "Subsystem sftp internal-sftp -P setstat,fsetstat",
        ..SshdConfig::default()
    });
    let here = prepare_controller(&sshd);
    let store = format!(
        "sftp://root@127.0.0.1:{}{}",
        sshd.port,
        sshd.path().display()
    );

    let copy = ["copy", SET, "--store", &store];
    here.says(&copy, 0, &[&format!("copied to {store}")]);
    let archive = sshd.path().join(SET).join("node1.tar");
    assert_eq!(
        archive.metadata().unwrap().permissions().mode() & 0o777,
        0o600
    );

    // The variables of the nodes are not the store's.
    let inventory =
        "all: {hosts: {node1: {}}, vars: {ansible_host: 127.0.0.1, ansible_connection: local}}";
    fs::write(here.home.path().join("inventory.yml"), inventory).unwrap();
    here.says(&copy, 0, &["already in"]);
}

#[test]
fn an_unmounted_disk_of_the_server_is_no_store() {
    let sshd = TestSshd::start(&SshdConfig {
        lines: "Subsystem sftp internal-sftp",
        mounts: "mkdir disk; mount -t tmpfs none disk; echo $$ >pid",
        ..SshdConfig::default()
    });
    let here = prepare_controller(&sshd);
    let disk = sshd.path().join("disk").display().to_string();
    let store = format!("sftp://root@127.0.0.1:{}{disk}", sshd.port);
    let copy = ["copy", SET, "--store", &store];
    here.says(&copy, 0, &["copied to"]);

    let pid = fs::read_to_string(sshd.path().join("pid")).unwrap();
    run("nsenter", &["-m", "-t", pid.trim(), "umount", "-l", &disk]);
    here.says(&copy, 2, &["NOT COPIED", "disk is not mounted"]);
    here.says(&["list", "--store", &store], 2, &["disk is not mounted"]);
}

#[test]
fn the_host_of_a_store_is_no_node() {
    let here = BackupController::without_bucket();
    let inventory = "[etcd]\nnode1\n[kube_control_plane]\nnode1\n[backup]\nnas9\n\
        [all:vars]\nansible_host=127.0.0.1\nansible_port=1\nkopsrun_stores=sftp://nas9/sets\n";
    fs::write(here.home.path().join("hosts"), inventory).unwrap();
    let kopsrun = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kopsrun"));
        here.prepare(command.args(line.split(' ')).args(["-i", "hosts"]));
        command
    };

    for line in [
        "doctor",
        "status",
        "certs list",
        "backup create --only certs --plain",
    ] {
        let output = kopsrun(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let mut other_lines = text.lines().filter(|line| !line.contains("sftp://nas9"));
        assert!(text.contains("node1"), "{line}: {text}");
        assert!(
            other_lines.all(|line| !line.contains("nas9")),
            "{line}: {text}"
        );
    }
    expect_output(&mut kopsrun("exec all --list-hosts"), 0, &["nas9"]);
}
